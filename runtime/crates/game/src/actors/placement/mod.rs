//! Placement: the shared records that decide which node runs an actor.

pub(super) mod cold_start;
#[doc(hidden)] // for the node
pub mod conflicts;
pub(super) mod epochs;
#[doc(hidden)] // for the console
pub mod host_status;
pub(crate) mod kind;
pub(super) mod placement_record;
