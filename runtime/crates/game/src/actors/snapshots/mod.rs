//! Snapshots: saving an actor's state, and when a save counts as confirmed.

pub(super) mod allowance;
pub(super) mod confirmation;
#[doc(hidden)] // for the console
pub mod discarded;
pub(super) mod replies;
pub(super) mod snapshot;
pub(super) mod unknown_fields;
pub(super) mod versions;
