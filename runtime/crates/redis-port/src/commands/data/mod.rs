//! Commands on keys, strings, hashes, lists and sets.

pub(super) mod bitmaps;
pub(crate) mod counters;
pub(super) mod expiry;
pub(super) mod floats;
pub(super) mod hashes;
pub(super) mod keys;
pub(super) mod lists;
pub(super) mod multi_key;
pub(super) mod pops;
pub(super) mod primary_pops;
pub(super) mod scan;
pub(super) mod sets;
pub(super) mod strings;
