//! The containers that store the entries of the [CRDTs](crate::crdts), with their caches and counts.

pub(crate) mod counter_tombstones;
pub(crate) mod list;
pub(crate) mod register;
pub(crate) mod set;
mod summary;
