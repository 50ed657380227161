//! The `headcount-simulations` CLI: runs, checks and shrinks plans, and writes reports.
//!
//! Exit codes: 0 if all guarantees held, 1 if one was violated, 2 for invalid usage or another
//! error, 130 if Ctrl-C interrupted a swarm, and 141 if standard output was closed early.

mod cli;

use std::process::ExitCode;

fn main() -> ExitCode {
    cli::run()
}
