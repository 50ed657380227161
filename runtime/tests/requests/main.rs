//! Requests between real nodes on loopback.
//!
//! - `asking`: values, order, causality, many at once
//! - `errors`: each reason for which there is no reply
//! - `losing`: nodes that end, deadlines, requests that are given up
//! - `topics`: that users of topics see nothing of requests
//! - `nodes`: what the others need

// All of this is test code, its helpers too.
#![allow(clippy::unwrap_used)]

mod asking;
mod errors;
mod losing;
mod nodes;
mod topics;
#[path = "../wait/mod.rs"]
mod wait;
