//! The simulator that users run: production nodes and their own servers, on a simulated network.

pub(crate) mod exploration;
pub mod full;
pub mod isolation;
pub mod net;
#[cfg(feature = "script")]
pub mod script;
pub mod signal;
