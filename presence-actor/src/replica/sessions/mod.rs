//! Sessions: the owners of ephemeral entries other than nodes.

pub(crate) mod client_sessions;
pub(crate) mod client_writes;
pub(crate) mod session_numbers;
mod tracked_sessions;
