//! Client protocol: requests to a node from processes that are not cluster members.
//!
//! A client has one connection to one node and sends numbered requests, each with a name, a timeout
//! and a value. Each request gets one reply: a value or an error. The cluster's handshake decides
//! which clients are admitted. The module that owns a request's name, such as that of rooms,
//! executes it. The server side is in `runtime/src/server/admin/client_requests.rs`.
//!
//! # Layout
//! - `connection`: the connection, used by both sides; `envelope`: message headers
//! - `caller`: the client side, with failover to another node; `error`: the error type
//! - `budget`: the memory limit for a node's clients, including its Redis clients
//!
//! Invariant: a request is resent to another node only if the first cannot have received all of it.

#[doc(hidden)]
pub mod budget;
mod caller;
#[doc(hidden)]
pub mod connection;
#[doc(hidden)]
pub mod envelope;
mod error;

pub use self::caller::{FailoverPolicy, RpcClient};
pub use self::error::ClientError;

/// The maximum number of pending requests for each client.
pub const MAX_OPEN_REQUESTS: usize = 256;
