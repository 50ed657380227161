//! Sessions and presence tracking.

mod client_sessions;
mod presence_inspect;
mod presence_queries;
mod reconnect_windows;
mod returning_nodes;
mod seats;
mod tracking;
