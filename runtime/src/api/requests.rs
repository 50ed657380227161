//! Requests: calls to one other node, or to all of them.
//!
//! [`Requests`] serves a name on this node, and calls the handlers of other nodes.

#[doc(inline)]
pub use headcount_rpc::{Asked, Replies, RequestError, Requests, ServeError, Serving};
