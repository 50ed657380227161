//! End-to-end tests of the CLI: real processes on loopback, commands on standard input, replies on
//! standard output.
//!
//! No test relies on a fixed delay: each polls for its condition and checks every intermediate
//! reply for forbidden states. A failing test prints the logs of all its processes.

#![allow(clippy::disallowed_methods)] // it waits for real processes, in real time
#![cfg(unix)]
// The helpers are test code too.
#![allow(clippy::unwrap_used)]

mod cli;
#[cfg(all(feature = "http", feature = "resp"))]
mod deploys;
mod harness;
mod hosting;
#[cfg(all(feature = "http", feature = "resp", target_os = "linux"))]
mod linearizable;
mod membership;
mod memory;
mod monitoring;
#[cfg(target_os = "linux")]
mod namespaces;
mod operations;
#[cfg(all(feature = "http", feature = "resp"))]
mod redis_cluster;

use cluster_harness::{ports, wait};
use runtime_harness::process;
#[cfg(feature = "redis")]
use runtime_harness::redis_server;
#[cfg(feature = "resp")]
use runtime_harness::wire;
