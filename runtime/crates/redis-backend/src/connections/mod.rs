//! Connections to Redis: discovery, setup, reconnection and replies.

pub(crate) mod bulk;
pub(crate) mod command_connection;
pub(crate) mod connect;
pub(crate) mod endpoint;
pub(crate) mod permissions;
pub(crate) mod reply;
pub(crate) mod sentinel;
pub(crate) mod server_checks;
pub(crate) mod tls;
pub(crate) mod url;
