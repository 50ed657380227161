//! The CLI, with one file for each subcommand.
//!
//! - `args`: the arguments; `plans`: selecting, loading and saving plans, and the commands that replay them
//! - `play`: `run` and `replay`; `swarm`; `shrink`; `meta`; `list`; `scale`
//! - `stdout`: output

mod args;
mod list;
mod meta;
mod play;
mod scale;
mod shrink;
mod stdout;
mod story;
mod swarm;

use std::process::ExitCode;

use clap::Parser as _;

use args::{Arguments, Task};

/// The message of an error that ended a subcommand. It says what to do.
type Failure = String;

/// The exit code after Ctrl-C, by shell convention.
const STOPPED: u8 = 130;

/// The outcome of a subcommand that did not end in an error.
enum End {
    Kept,
    Broken,
    /// Interrupted by Ctrl-C. The command to resume has been printed.
    Interrupted,
}

impl From<bool> for End {
    fn from(good: bool) -> Self {
        if good { Self::Kept } else { Self::Broken }
    }
}

/// Runs the CLI.
pub(crate) fn run() -> ExitCode {
    let result = match Arguments::parse().task {
        Task::Run(task) => play::run(&task).map(End::from),
        Task::Replay(task) => play::replay(&task).map(End::from),
        Task::Swarm(task) => swarm::run(&task),
        Task::Shrink(task) => shrink::run(&task).map(End::from),
        Task::Meta(task) => meta::run(&task).map(End::from),
        Task::Scale(task) => scale::run(&task).map(End::from),
        Task::Trace(story) => meta::print_trace(&story).map(End::from),
        Task::List => {
            list::print();
            Ok(End::Kept)
        }
    };
    match result {
        Ok(End::Kept) => ExitCode::SUCCESS,
        Ok(End::Broken) => ExitCode::FAILURE,
        Ok(End::Interrupted) => ExitCode::from(STOPPED),
        Err(words) => {
            stdout::complain(&words);
            ExitCode::from(2)
        }
    }
}
