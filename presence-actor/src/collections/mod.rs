//! Compact byte strings and collections, which keep the memory for each entry small.

pub(crate) mod blob;
pub(crate) mod borrowed_bytes;
pub(crate) mod inline_vec;
pub(crate) mod segmented_map;
pub(crate) mod small_map;
pub(crate) mod work;
