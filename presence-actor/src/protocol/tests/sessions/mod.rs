//! Sessions and presence tracking.

mod client_sessions;
mod presence_queries;
mod tracking;
