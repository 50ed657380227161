//! Compaction of the entries that departed origins have left behind.

mod folding;
mod gone_origins;
pub(crate) mod lost_origins;
