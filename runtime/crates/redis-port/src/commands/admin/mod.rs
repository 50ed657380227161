//! Commands on connections and on the server.

pub(super) mod client;
pub(super) mod config;
pub(super) mod connection;
pub(super) mod introspection;
pub(super) mod sentinel;
pub(super) mod server;
pub(super) mod wait;
