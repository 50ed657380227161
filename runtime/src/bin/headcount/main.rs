//! The `headcount` CLI: runs a cluster node with a console, or a demo of a whole cluster.
//!
//! This file has only what all subcommands share: arguments, logging and exit codes. The exit code
//! is `0` if a node left on request or all demo checks passed, `1` after a failure (with one
//! `error:` line on stderr), `2` after a usage error, and `130` if the process was interrupted
//! before the node had left.
//!
//! # Layout
//! What the subcommands share:
//! - `args`: flags
//! - `signals`: signal handling
//! - `console/`: commands on standard input, their replies, and the prompt
//! - `log/`: logging to stderr
//!
//! The subcommands, except for `headcount keygen`, which is implemented in this file:
//! - `node/`: runs a node
//! - `demo/`: runs a cluster of such nodes through a partition and a crash
//! - `ask`, `emit`, `doctor`: clients of a running node
//! - `transfer/`: backup, restore, import and export

mod args;
mod ask;
mod console;
mod demo;
mod doctor;
mod emit;
mod log;
mod node;
mod signals;
mod transfer;

use std::fmt::Display;
use std::io::Write as _;
use std::process::ExitCode;

use clap::Parser as _;
use headcount::config::ClusterKey;
use headcount::config::hide_passwords;

use args::{Cli, CliCommand};
use console::AbovePrompt;
use log::LogWriter;
use transfer::backup;
#[cfg(feature = "redis")]
use transfer::{export, import};

fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            let message = error.to_string();
            let shown = without_passwords(&message);
            if shown == message || !error.use_stderr() {
                error.exit();
            }
            return usage_error(&shown.trim_start_matches("error: ").trim_end());
        }
    };
    let mut log_writer = match LogWriter::spawn(AbovePrompt::new(std::io::stderr())) {
        Ok(log_writer) => log_writer,
        Err(reason) => return failure(&format!("cannot start the logging thread: {reason}")),
    };
    if let Err(reason) = log::start(cli.log.as_deref(), &cli.command, &log_writer) {
        return usage_error(&reason);
    }
    // The node has its own thread. This one runs the console, or the demo's clients and relays.
    let runtime = match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(reason) => return failure(&format!("cannot start the tokio runtime: {reason}")),
    };
    let result = match cli.command {
        CliCommand::Node(subcommand) => runtime.block_on(node::run(&subcommand)),
        #[cfg(feature = "redis")]
        CliCommand::Import(subcommand) => runtime.block_on(import::run(&subcommand)),
        #[cfg(feature = "redis")]
        CliCommand::Export(subcommand) => runtime.block_on(export::run(&subcommand)),
        #[cfg(not(feature = "redis"))]
        CliCommand::Import(_) | CliCommand::Export(_) => Err(node::failure(node::WITHOUT_REDIS)),
        CliCommand::Backup(subcommand) => runtime.block_on(backup::backup(&subcommand)),
        CliCommand::Restore(subcommand) => runtime.block_on(backup::restore(&subcommand)),
        CliCommand::Doctor(subcommand) => runtime.block_on(doctor::run(subcommand)),
        CliCommand::Emit(subcommand) => runtime.block_on(emit::run(subcommand)),
        CliCommand::Ask(subcommand) => runtime.block_on(ask::run(subcommand)),
        CliCommand::Simulate { .. } => {
            return usage_error(
                &"the simulator is a program of its own: run `cargo simulate FILE` in a checkout of \
                  headcount, or `headcount-simulations script FILE`",
            );
        }
        CliCommand::Keygen => {
            println!("{}", ClusterKey::generate().to_base64());
            Ok(ExitCode::SUCCESS)
        }
        CliCommand::Demo(subcommand) => {
            runtime.block_on(demo::run(&subcommand, cli.log.as_deref()))
        }
    };
    let code = result.unwrap_or_else(|reason| {
        let reason = without_passwords(&reason.to_string());
        // Use the log's writer, so that the error follows everything already logged.
        let _ = log_writer.write_all(format!("error: {reason}\n").as_bytes());
        ExitCode::FAILURE
    });
    log_writer.finish();
    code
}

/// Redacts the arguments that an error repeats, such as a Redis URL in place of a node's address.
fn without_passwords(message: &str) -> String {
    std::env::args_os().fold(message.to_owned(), |message, argument| {
        let argument = argument.to_string_lossy();
        let flag = argument
            .strip_prefix("--")
            .and_then(|it| it.split_once('='));
        let value = flag.map_or(&*argument, |(_, value)| value);
        // A list of addresses is repeated in parts.
        (std::iter::once(value).chain(value.split(','))).fold(message, |message, it| {
            message.replace(it, &hide_passwords(it))
        })
    })
}

/// Prints an error without panicking if stderr is closed, and returns the failure exit code.
fn failure(reason: &dyn Display) -> ExitCode {
    let _ = writeln!(std::io::stderr(), "error: {reason}");
    ExitCode::FAILURE
}

fn usage_error(reason: &dyn Display) -> ExitCode {
    let _ = failure(reason);
    ExitCode::from(2)
}
