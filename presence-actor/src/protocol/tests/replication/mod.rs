//! Replication between nodes, from startup to garbage collection.

mod cluster_size;
mod comparison;
mod confirmations;
mod conflicting_claims;
pub(super) mod convergence;
mod forgetting;
mod malformed_frames;
mod slices;
pub(super) mod slow_network;
pub(super) mod small_batches;
mod tools;
