//! The cases, by type of data or feature.

mod blocking_pops;
mod counters;
mod hashes;
mod keys;
mod limits;
mod lists;
mod ownership;
mod parsed_commands;
mod service;
mod sets;
mod strings;
mod topics;
mod tracking;
mod types;
