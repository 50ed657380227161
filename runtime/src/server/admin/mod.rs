//! Administration: the operator console, and the service that executes the requests of remote
//! consoles and emitters.

pub(crate) mod client_requests;
#[doc(hidden)] // for the CLI
pub mod console;
