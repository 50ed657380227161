//! Administration: the operator console, and the service that executes the requests of remote
//! consoles and emitters.

#[doc(hidden)] // for the CLI
pub mod console;
pub(crate) mod service;
