//! Replication between nodes, from startup to garbage collection.

mod backpressure;
pub(super) mod catching_up;
mod clock_jumps;
mod cluster_size;
mod comparison;
mod confirmations;
mod conflicting_claims;
pub(super) mod convergence;
mod forgetting;
mod lost_nodes;
mod malformed_frames;
mod overdue_peers;
mod reincarnation;
mod slices;
pub(super) mod slow_network;
pub(super) mod small_batches;
pub(super) mod snapshots;
mod startup;
pub(super) mod thin_network;
mod tools;
