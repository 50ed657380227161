//! `headcount demo`: runs a cluster in one process, crashes a node halfway through, and verifies
//! the data at the end.
//!
//! The nodes are real: each has its own thread, loopback sockets and seed list, and they
//! communicate only through those sockets. The demo records what its players did, and finally
//! compares that with every node's state. The exit code is 0 only if all match.
//!
//! - `scenario`: the sequence of steps
//! - `runner`: running the players until a time or a condition
//! - `cluster`: the nodes; `chat_counts`: the chat messages that each receives
//! - `players`: the simulated players; `totals`: the expected counter totals
//! - `latency_probe`: replication latency
//! - `display`: a table on a terminal, and plain lines otherwise
//! - `checks`: the final checks and the summary

#![allow(clippy::disallowed_methods)] // the demo measures real time and its players are random

mod chat_counts;
mod checks;
mod cluster;
mod display;
mod latency_probe;
mod players;
mod runner;
mod scenario;
mod totals;

use std::fmt::Display;
use std::process::ExitCode;

use crate::args::DemoArgs;

/// Runs the demo.
///
/// # Errors
/// If the demo could not run to completion. A failed check is reported through the exit code
/// instead.
pub(crate) async fn run(args: &DemoArgs) -> Result<ExitCode, Box<dyn Display>> {
    let demo = runner::Demo::new(args).await.map_err(boxed)?;
    let summary = scenario::run(demo, args).await.map_err(boxed)?;
    Ok(if summary.has_passed() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn boxed(failure: DemoError) -> Box<dyn Display> {
    Box::new(failure)
}

/// Why the demo could not run to completion.
#[derive(Debug, thiserror::Error)]
enum DemoError {
    #[error("node {name} did not start: {reason}")]
    Start {
        name: String,
        reason: headcount::NodeError,
    },
    #[error("a command failed: {0}")]
    Command(#[from] headcount::Error),
    #[error("the demo timed out after {seconds} s waiting until {what}")]
    TimedOut { what: String, seconds: u64 },
}
