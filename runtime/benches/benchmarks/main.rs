//! All benchmarks, in one executable, because each executable takes minutes to link with fat LTO.
//!
//! `cargo bench -p headcount --all-features -- NAME [ARGS]` runs one benchmark, whose module
//! describes its arguments. Without a name, all run in turn. Each has a process of its own and
//! builds its own tokio runtime, so that none inherits the heap or the threads of another.
//!
//! Nothing is measured without `--bench`, which `cargo bench` passes and `cargo test` does not.

#![allow(clippy::disallowed_methods)] // it measures real time

mod actors;
mod backends;
mod capacity;
mod clients;
mod cluster;
mod compare;
mod harness;
mod history;
mod isolation;
mod million;
mod players;
mod queries;
mod resp;
mod rooms;
mod rosters;
mod tick;

use std::process::ExitCode;
use std::time::Instant;

use cluster_harness::{ports, wait};
use runtime_harness::{redis_server, watchdog, wire};

use harness::measure::{BENCH_FLAG, subprocess};

/// A benchmark's entry point. It takes the arguments that follow its name.
type Run = fn(&[String]);

const BENCHMARKS: [(&str, Run); 21] = [
    ("actors", actors::run),
    ("atomic", cluster::atomic::run),
    ("backends", backends::run),
    ("capacity", capacity::run),
    ("clients", clients::run),
    ("cluster-size", cluster::cluster_size::run),
    ("compare", compare::run),
    ("deploy", |_| cluster::deploy::run()),
    ("disk", cluster::disk::run),
    ("failover", cluster::failover::run),
    ("history", history::run),
    ("isolation", isolation::run),
    ("million", million::run),
    ("players", players::run),
    ("presence", |_| cluster::presence::run()),
    ("queries", |_| queries::run()),
    ("requests", |_| cluster::requests::run()),
    ("resp", resp::run),
    ("rooms", |_| rooms::run()),
    ("rosters", rosters::run),
    ("tick", |_| tick::run().expect("a complete run")),
];

/// The arguments with which a full run repeats a benchmark, after running it without any.
const VARIANTS: [(&str, &str); 9] = [
    ("actors", "snapshots"),
    ("actors", "alarms"),
    ("disk", "load"),
    ("disk", "written"),
    ("players", "quiet"),
    ("resp", "steady"),
    ("resp", "acl"),
    ("resp", "transfer"),
    ("resp", "majority"),
];

fn main() -> ExitCode {
    let mut args: Vec<String> = std::env::args().skip(1).collect();
    if !args.iter().any(|arg| arg == BENCH_FLAG) {
        eprintln!("nothing is measured without `{BENCH_FLAG}`; run `cargo bench`");
        return ExitCode::SUCCESS;
    }
    args.retain(|arg| arg != BENCH_FLAG);
    let Some((name, args)) = args.split_first() else {
        return run_all();
    };
    let Some((_, run)) = BENCHMARKS.into_iter().find(|(known, _)| known == name) else {
        let names = BENCHMARKS.map(|(name, _)| name).join(", ");
        eprintln!("there is no benchmark `{name}`; pass no name to run all, or one of: {names}");
        return ExitCode::from(2);
    };
    run(args);
    ExitCode::SUCCESS
}

/// Runs every benchmark and variant, and continues after a failure.
fn run_all() -> ExitCode {
    let mut failed = Vec::new();
    for (name, _) in BENCHMARKS {
        failed.extend(run_child(name, None).err());
        for (_, variant) in VARIANTS.into_iter().filter(|(of, _)| *of == name) {
            failed.extend(run_child(name, Some(variant)).err());
        }
    }
    if failed.is_empty() {
        return ExitCode::SUCCESS;
    }
    eprintln!("failed benchmarks: {}", failed.join(", "));
    ExitCode::FAILURE
}

/// Runs a benchmark in a child process, below a heading. The error names it and says how it ended.
fn run_child(name: &str, variant: Option<&str>) -> Result<(), String> {
    let title = variant.map_or_else(|| name.to_owned(), |variant| format!("{name} {variant}"));
    println!("== {title}");
    let started = Instant::now();
    let failure = match subprocess(name).args(variant).status() {
        Ok(status) if status.success() => None,
        Ok(status) => Some(status.to_string()),
        Err(error) => Some(error.to_string()),
    };
    let outcome = if failure.is_some() { "FAILED" } else { "ended" };
    println!("({outcome} after {} s)\n", started.elapsed().as_secs());
    failure.map_or(Ok(()), |reason| Err(format!("{title} ({reason})")))
}
