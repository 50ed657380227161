//! The CLI, with one file for each subcommand.
//!
//! - `args`: the arguments; `plans`: selecting, loading and saving plans, and the commands that
//!   replay them
//! - `run_and_replay`: `run` and `replay`; `swarm`; `shrink`; `meta`; `list`; `scale`; `catch_up`
//! - `stdout`: output

mod args;
mod catch_up;
mod list;
mod meta;
mod plans;
mod run_and_replay;
mod scale;
mod shrink;
mod stdout;
mod swarm;

use std::process::ExitCode;

use clap::Parser as _;

use args::{Cli, CliCommand};

/// The message of an error that ended a subcommand. It says what to do.
type ErrorMessage = String;

/// The exit code after Ctrl-C, by shell convention.
const EXIT_INTERRUPTED: u8 = 130;

/// The outcome of a subcommand that did not end in an error.
enum ExitStatus {
    Passed,
    Failed,
    /// Interrupted by Ctrl-C. The command to resume has been printed.
    Interrupted,
}

impl From<bool> for ExitStatus {
    fn from(passed: bool) -> Self {
        if passed { Self::Passed } else { Self::Failed }
    }
}

/// Runs the CLI.
pub(crate) fn run() -> ExitCode {
    let result = match Cli::parse().subcommand {
        CliCommand::Script(script) => return script.run(),
        CliCommand::Run(args) => run_and_replay::run(&args).map(ExitStatus::from),
        CliCommand::Replay(args) => run_and_replay::replay(&args).map(ExitStatus::from),
        CliCommand::Swarm(args) => swarm::run(&args),
        CliCommand::Shrink(args) => shrink::run(&args).map(ExitStatus::from),
        CliCommand::Meta(args) => meta::run(&args).map(ExitStatus::from),
        CliCommand::Scale(args) => scale::run(&args).map(ExitStatus::from),
        CliCommand::Trace(plan_args) => meta::print_trace(&plan_args).map(ExitStatus::from),
        CliCommand::CatchUp(args) => {
            catch_up::run(&args);
            Ok(ExitStatus::Passed)
        }
        CliCommand::List => {
            list::print();
            Ok(ExitStatus::Passed)
        }
    };
    match result {
        Ok(ExitStatus::Passed) => ExitCode::SUCCESS,
        Ok(ExitStatus::Failed) => ExitCode::FAILURE,
        Ok(ExitStatus::Interrupted) => ExitCode::from(EXIT_INTERRUPTED),
        Err(message) => {
            stdout::print_error(&message);
            ExitCode::from(2)
        }
    }
}
