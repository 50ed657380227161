//! Servers for processes that are not cluster members: Redis clients, operators and HTTP clients.

pub(crate) mod admin;
#[cfg(feature = "http")]
pub(crate) mod http;
#[cfg(feature = "resp")]
pub(crate) mod resp;
#[cfg(any(feature = "http", feature = "resp"))]
mod tcp;
pub mod tokenizer;
