//! Servers for processes that are not cluster members: operators and HTTP clients.

pub(crate) mod admin;
#[cfg(feature = "http")]
pub(crate) mod http;
