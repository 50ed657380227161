//! Placement: the shared records that decide which node runs an actor.

mod claims;
pub(super) mod cold_start;
#[doc(hidden)] // for the node
pub mod conflicts;
pub(crate) mod crash_records;
pub(super) mod epochs;
#[doc(hidden)] // for the console
pub mod host_status;
pub(crate) mod kind;
mod listings;
pub(super) mod placement_record;
pub(super) mod stored_snapshots;
