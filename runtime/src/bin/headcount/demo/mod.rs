//! `headcount demo`: runs a cluster of node processes through a partition and a crash.
//!
//! The demo is a client of each node's console. Every value that it prints was read from a node,
//! and every claim is checked against those values. It waits for conditions, so a slow machine only
//! makes it longer. The exit code is 0 only if all checks pass. The nodes are connected by
//! [`headcount::relays`], which can partition them.
//!
//! - `process`: one node process and its console
//! - `cluster`: all nodes, and waiting until they show what is expected
//! - `checks`: what a client can observe, and its comparison with the expected state
//! - `narrator`: the output and its pace
//! - `scenario`: the steps

mod checks;
mod cluster;
mod narrator;
mod process;
mod scenario;

use std::io;
use std::process::ExitCode;
use std::time::Duration;

use crate::args::DemoArgs;
use crate::console::Output;
use crate::node::{CliError, EXIT_INTERRUPTED, failure};
use crate::signals::Signals;
use narrator::Narrator;
use process::Launcher;

/// The timeout of every wait. On an idle machine, the longest takes a few seconds.
const WAIT_TIMEOUT: Duration = Duration::from_mins(2);

/// Runs the demo. Its nodes log at `log_level`.
///
/// # Errors
/// If a check fails, or a node does not start or respond.
pub(crate) async fn run(args: &DemoArgs, log_level: Option<&str>) -> Result<ExitCode, CliError> {
    let mut signals =
        Signals::new().map_err(|e| failure(format!("cannot listen for signals: {e}")))?;
    let program = args.program.clone().map_or_else(std::env::current_exe, Ok);
    let launcher = Launcher {
        program: program.map_err(|e| failure(DemoError::Spawn(e)))?,
        log_level: log_level.unwrap_or("error").to_owned(),
    };
    let output = Output::start();
    let narrator = Narrator::new(output.clone(), Duration::from_secs(args.seconds.into()));
    // However the scenario ends, dropping it kills its nodes.
    let result = tokio::select! {
        biased;
        _ = signals.next() => return Ok(ExitCode::from(EXIT_INTERRUPTED)),
        result = Box::pin(scenario::run(&launcher, args.nodes.into(), &narrator)) => result,
    };
    tokio::select! {
        biased;
        _ = output.flush() => result.map(|()| ExitCode::SUCCESS).map_err(failure),
        _ = signals.next() => Ok(ExitCode::from(EXIT_INTERRUPTED)),
    }
}

/// Why the demo failed.
#[derive(Debug, thiserror::Error)]
enum DemoError {
    #[error("the demo cannot open a port on 127.0.0.1: {0}")]
    Bind(io::Error),
    #[error("the demo cannot start a node process: {0}")]
    Spawn(io::Error),
    #[error("node {node} exited unexpectedly; `--log info` shows the nodes' logs")]
    Exited { node: char },
    #[error("node {node} did not respond within {WAIT_TIMEOUT:?}; `--log info` shows its log")]
    Unresponsive { node: char },
    #[error("node {node} replied to `{command}` with {reply:?}")]
    UnexpectedReply {
        node: char,
        command: String,
        reply: String,
    },
    #[error("a check failed: {0}")]
    CheckFailed(String),
}
