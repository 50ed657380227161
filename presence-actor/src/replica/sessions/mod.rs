//! Sessions: the owners of ephemeral entries other than nodes.

pub(crate) mod client_sessions;
pub(crate) mod client_writes;
mod offline_marks;
pub(crate) mod reconnect_windows;
pub(crate) mod session_numbers;
mod tracked_sessions;
