//! Test helpers that run whole nodes, Redis servers and their clients.
//!
//! The frozen tests in `runtime/tests/released/` use `process`, `redis_server` and `resp_client`,
//! so the names that they use cannot change.
//!
//! The body of an `async fn` is compiled in every suite that calls it, so the large ones here return
//! a boxed future instead.

#![allow(clippy::unwrap_used)] // a helper fails its test by panicking

pub mod linearizability;
pub mod nodes;
#[cfg(unix)]
pub mod process;
#[cfg(feature = "redis")]
pub mod redis_server;
pub mod resp_client;
pub mod simulated;
pub mod visits;
pub mod watchdog;
pub mod wire;
