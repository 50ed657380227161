//! The CRDTs: registers, counters, sets and lists.

pub(crate) mod counter_tombstones;
pub(crate) mod list;
pub(crate) mod register;
pub(crate) mod set;
mod summary;
