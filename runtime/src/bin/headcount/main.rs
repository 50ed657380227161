//! The `headcount` CLI: runs a cluster node with a console, or a demo of a whole cluster.
//!
//! This file has only what all subcommands share: arguments, logging and exit codes. `0` means that a node left on
//! request or that all demo checks passed, `1` a failure, with one `error:` line on stderr, `2` a usage error, and
//! `130` an interruption before the node had left.
//!
//! # Layout
//! - `args`: flags
//! - `log`: logging to stderr; `log_writer`: its non-blocking writer
//! - `node`: `headcount node`, from startup to shutdown; `signals`: signal handling
//! - `backend`: the node that it runs, in a cluster or with a Redis backend
//! - `console`: commands on standard input and their replies
//! - `import`: `headcount import`, which copies a Redis database into a cluster (feature `redis`)
//! - `ask`: `headcount ask`, which sends commands to a running node
//! - `emit`: `headcount emit`, which sends a packet to sockets
//! - `demo`: `headcount demo`; `headcount keygen` is one line here

mod args;
mod ask;
mod console;
mod demo;
mod emit;
#[cfg(feature = "redis")]
mod import;
mod lines;
mod log;
mod node;
mod served;
mod signals;

use std::fmt::Display;
use std::io::Write as _;
use std::process::ExitCode;

use clap::Parser as _;
use headcount::ClusterKey;

use args::{Arguments, Task};
use lines::Lines;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let mut lines = match Lines::to(std::io::stderr()) {
        Ok(lines) => lines,
        Err(reason) => return failure(&format!("cannot start the logging thread: {reason}")),
    };
    if let Err(reason) = log::start(arguments.log.as_deref(), &arguments.task, &lines) {
        return usage(&reason);
    }
    // The node has its own thread. This one runs the console or the demo's players.
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(reason) => return failure(&format!("cannot start the tokio runtime: {reason}")),
    };
    let end = match arguments.task {
        Task::Node(task) => runtime.block_on(node::run(&task)),
        #[cfg(feature = "redis")]
        Task::Import(task) => runtime.block_on(import::run(&task)),
        #[cfg(not(feature = "redis"))]
        Task::Import(_) => Err(node::failure(node::WITHOUT_REDIS)),
        Task::Emit(task) => runtime.block_on(emit::run(task)),
        Task::Ask(task) => runtime.block_on(ask::run(task)),
        Task::Keygen => {
            println!("{}", ClusterKey::generate().to_base64());
            Ok(ExitCode::SUCCESS)
        }
        Task::Demo(task) => runtime.block_on(demo::run(&task)),
    };
    let code = end.unwrap_or_else(|reason| {
        // Use the log's writer, so that the error follows everything already logged.
        let _ = lines.write_all(format!("error: {reason}\n").as_bytes());
        ExitCode::FAILURE
    });
    lines.finish();
    code
}

/// Prints an error without panicking if stderr is closed, and returns the failure exit code.
fn failure(reason: &dyn Display) -> ExitCode {
    let _ = writeln!(std::io::stderr(), "error: {reason}");
    ExitCode::FAILURE
}

fn usage(reason: &dyn Display) -> ExitCode {
    failure(reason);
    ExitCode::from(2)
}
