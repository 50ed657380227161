//! Data files with keys of all kinds, and the logs of `majority`.

mod battle;
mod consensus;
mod data_types;
mod features;
mod scored_match;
