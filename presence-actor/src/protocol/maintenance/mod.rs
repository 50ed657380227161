//! Periodic work: gossip rounds, expiry and garbage collection.

pub(super) mod expiry;
mod isolation;
mod mark_sweep;
pub(super) mod surviving_writes;
pub(super) mod timers;
