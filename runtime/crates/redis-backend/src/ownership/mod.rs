//! Ownership of ephemeral entries: the leases of nodes, and the membership that follows from them.

mod ended_sessions;
pub(crate) mod lease;
pub(crate) mod members;
pub(crate) mod membership;
pub(crate) mod owned_cache;
pub(crate) mod removal_guard;
