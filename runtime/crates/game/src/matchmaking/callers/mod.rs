//! The callers' side: tickets on the nodes of their players, and each player's status.

pub(super) mod cancellation;
pub(super) mod client;
pub(super) mod detached;
pub(super) mod exclusive;
pub(crate) mod status;
pub(super) mod submission;
