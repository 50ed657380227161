//! Requests between real nodes on loopback.
//!
//! - `asking`: values, ordering, causality and concurrency
//! - `errors`: each immediate error
//! - `losing`: crashed nodes, deadlines and cancellation
//! - `topics`: requests are invisible to pub/sub
//! - `nodes`: shared helpers

// The helpers are test code too.
#![allow(clippy::unwrap_used)]

mod asking;
mod errors;
mod losing;
mod nodes;
mod topics;
#[path = "../wait/mod.rs"]
mod wait;
