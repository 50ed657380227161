//! Checkers of replicated data: convergence, order and durability.

pub(super) mod catching_up;
pub(super) mod causality;
pub(super) mod convergence;
pub(super) mod durability;
pub(super) mod joining;
pub(super) mod monotonicity;
pub(super) mod serial_witness;
pub(super) mod snapshot_loads;
pub(super) mod staleness;
pub(super) mod thin_join;
pub(super) mod type_changes;
mod write_survival;
