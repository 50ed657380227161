//! Clients: processes that ask a node for something without being one.
//!
//! A client has one connection to one node, and sends it numbered requests: a name, a deadline and a value. Each has
//! one reply, a value or the reason why there is none. Which clients are let in is decided by the cluster's handshake;
//! what a request does is the business of the part that its name belongs to, such as [`rooms`](crate::rooms).
//! The node's side stands in `start/clients.rs`.
//!
//! # Layout
//! - `conversation`: one end of a connection, the same for both sides; `envelope`: what travels before a value
//! - `caller`: the client's side, which goes on at another node when its node dies; `error`: why a request has no reply
//!
//! Invariant: a request is sent to a second node only when the first cannot have got all of it.

mod caller;
pub(crate) mod conversation;
pub(crate) mod envelope;
mod error;

pub(crate) use self::caller::{Caller, Then};
pub use self::error::ClientError;

/// Requests of one client that may wait for their replies.
pub(crate) const MAX_OPEN_REQUESTS: usize = 256;
