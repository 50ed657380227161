//! Data commands, by the type of their key.

mod atomic;
mod award_records;
mod counters;
mod dumps;
mod edit;
mod flush;
mod hashes;
mod history;
mod keys;
mod lists;
pub(crate) mod rewrite;
mod sets;
mod sorted_sets;
pub(crate) mod streams;
mod strings;
