//! Requests between real nodes on loopback.
//!
//! - `replies`: values, ordering, causality and concurrency
//! - `errors`: each immediate error
//! - `no_reply`: crashed nodes, deadlines and cancellation
//! - `topics`: requests are invisible to pub/sub

// The helpers are test code too.
#![allow(clippy::unwrap_used)]

mod errors;
mod no_reply;
mod receivers;
mod replies;
mod topics;

use cluster_harness::wait;
use runtime_harness::nodes;
