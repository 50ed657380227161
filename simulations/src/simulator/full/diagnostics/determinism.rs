//! The check that a run depends only on its seed.
//!
//! A second run in the same process misses what is constant there, such as hash seeds that are
//! derived from addresses. So a test also runs itself in a second process, which prints the trace of
//! its first checked run and exits.

use std::cell::Cell;
use std::fmt::Write as _;
use std::io::Write as _;
use std::process::Command;
use std::{env, io};

use super::failure::test_name;
use super::trace::Trace;
use crate::shared::entropy;

/// Set in the second process.
const SECOND_PROCESS_VARIABLE: &str = "HEADCOUNT_SIMULATION_PRINT_TRACE";

/// How many events before a difference are shown.
const CONTEXT_EVENTS: usize = 5;

pub(crate) const USUAL_CAUSES: &str = "
  iteration over maps of hashbrown, foldhash or ahash, or an order by memory address
  random numbers from rand 0.8, fastrand, Uuid::now_v7, or a generator in a static
  threads, actix Arbiters, rayon: the operating system schedules them; use spawn_blocking
  std::time::Instant or SystemTime in the scenario or on another thread, where they are real
  sockets, files and processes of the real machine
  statics that an earlier run has changed";

thread_local! {
    static HAS_USED_SECOND_PROCESS: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn is_second_process() -> bool {
    env::var_os(SECOND_PROCESS_VARIABLE).is_some()
}

pub(crate) fn print_trace_and_exit(seed: u64, trace: &Trace) -> ! {
    // The test harness captures `println!`. If this fails, the first process has ended.
    let _ = writeln!(io::stdout(), "{}{}", heading(seed), lines(trace).join("\n"));
    std::process::exit(0)
}

/// Compares two runs with each other, and the first checked run of a test with another process.
///
/// # Errors
/// The first difference, the events before it and the usual causes. If a hook is not in effect, correct
/// code may differ too, so the difference is only printed.
pub(crate) fn check(seed: u64, first: &Trace, second: &Trace) -> Result<(), String> {
    match (
        compare_runs(seed, first, second),
        entropy::uncontrolled().warning(),
    ) {
        (Err(difference), Some(warning)) => {
            eprintln!("{difference}\n{warning}");
            Ok(())
        }
        (result, _) => result,
    }
}

fn compare_runs(seed: u64, first: &Trace, second: &Trace) -> Result<(), String> {
    if first.hash() != second.hash() {
        return compare(
            &format!("two runs of seed {seed} differ"),
            &lines(first),
            &lines(second),
        );
    }
    let Some(test) = test_name().filter(|_| !HAS_USED_SECOND_PROCESS.replace(true)) else {
        return Ok(());
    };
    let Some(other) = trace_of_second_process(&test, seed) else {
        eprintln!(
            "determinism was not checked across processes: a second run of {test} did not reach seed {seed}"
        );
        return Ok(());
    };
    compare(
        &format!("two runs of seed {seed} differ, but only in two processes"),
        &lines(first),
        &other,
    )
}

fn trace_of_second_process(test: &str, seed: u64) -> Option<Vec<String>> {
    let mut command = Command::new(env::current_exe().ok()?);
    command
        .args([test, "--exact", "--include-ignored"])
        .env(SECOND_PROCESS_VARIABLE, "1");
    let output = command.output().ok()?.stdout;
    let output = String::from_utf8_lossy(&output);
    let (_, trace) = output.split_once(&heading(seed))?;
    Some(
        trace
            .lines()
            .filter(|it| !it.is_empty())
            .map(str::to_owned)
            .collect(),
    )
}

fn heading(seed: u64) -> String {
    format!("the trace of seed {seed}:\n")
}

fn lines(trace: &Trace) -> Vec<String> {
    trace.events().iter().map(ToString::to_string).collect()
}

fn compare(summary: &str, first: &[String], second: &[String]) -> Result<(), String> {
    let mut indexes = 0..first.len().max(second.len());
    let Some(index) = indexes.find(|it| first.get(*it) != second.get(*it)) else {
        return Ok(());
    };
    let mut message = format!("{summary}.\nAfter {index} identical events, ending with");
    // Writing to a string cannot fail.
    for event in &first[index.saturating_sub(CONTEXT_EVENTS)..index] {
        let _ = write!(message, "\n    {event}");
    }
    for (run, events) in [("first", first), ("second", second)] {
        let event = events.get(index).map_or("no further event", String::as_str);
        let _ = write!(message, "\n  the {run} run has\n    {event}");
    }
    Err(format!(
        "{message}\nThe sender of the first difference did something that the seed does not determine. \
         Check it for:{USUAL_CAUSES}"
    ))
}
