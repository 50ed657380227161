//! Comparison and merging of two replicas.

pub(super) mod conflicting_claims;
mod digests;
mod expired_keys;
pub(crate) mod merge;
mod merge_sweep;
mod renewed_keys;
mod versions;
