//! Sessions and presence tracking.

mod client_sessions;
mod presence_inspect;
mod presence_queries;
mod returning_nodes;
mod tracking;
