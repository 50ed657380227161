//! The `meta` subcommand: checks that a seed produces the same history in any process and
//! environment.
//!
//! Each seed runs in two processes. The second has different environment variables and another
//! working directory. The random keys of hash maps, and memory addresses, differ between processes
//! anyway.

use std::process::Command;

use headcount_simulations::scenarios;
use headcount_simulations::trial::{Trial, WorldKind};

use super::ErrorMessage;
use super::args::{MetaArgs, PlanArgs, WorldArg};
use super::plans::find_scenario;
use super::stdout::outln;

pub(super) fn run(args: &MetaArgs) -> Result<bool, ErrorMessage> {
    let only = args.scenario.as_deref().map(find_scenario).transpose()?;
    let worlds = args
        .world
        .map_or_else(|| vec![WorldArg::Core, WorldArg::Full], |world| vec![world]);
    let mut passed = true;
    for world in worlds.into_iter().map(WorldKind::from) {
        for scenario in only.map_or_else(|| scenarios::ALL.iter().collect(), |only| vec![only]) {
            for seed in args.seeds.clone() {
                passed &= compare(scenario.name, seed, args.minutes, world)?;
            }
        }
    }
    outln!(
        "{}",
        if passed {
            "every seed was deterministic"
        } else {
            "a seed produced two different histories"
        }
    );
    Ok(passed)
}

/// Runs a seed twice. Returns whether the traces match.
fn compare(
    scenario: &str,
    seed: u64,
    minutes: u64,
    world: WorldKind,
) -> Result<bool, ErrorMessage> {
    let mut first = trace_command(scenario, seed, minutes, world)?;
    let mut second = trace_command(scenario, seed, minutes, world)?;
    second
        .env_clear()
        .env("LANG", "tlh")
        .env("TZ", "Asia/Kathmandu")
        .env("RUST_LOG", "trace");
    second.current_dir(std::env::temp_dir());
    let (first, second) = (stdout_of(&mut first)?, stdout_of(&mut second)?);
    let same = first == second;
    outln!(
        "{world} {scenario} seed {seed}: {first} {}",
        if same {
            "twice"
        } else {
            "but the second run differed"
        }
    );
    if !same {
        outln!("  second run: {second}");
    }
    Ok(same)
}

/// The command that runs a seed in a child process of this executable.
fn trace_command(
    scenario: &str,
    seed: u64,
    minutes: u64,
    world: WorldKind,
) -> Result<Command, ErrorMessage> {
    let program = std::env::current_exe()
        .map_err(|error| format!("the path of this program is unknown: {error}"))?;
    let (seed, minutes, world) = (seed.to_string(), minutes.to_string(), world.to_string());
    let mut command = Command::new(program);
    command.args([
        "trace",
        "--scenario",
        scenario,
        "--seed",
        &seed,
        "--minutes",
        &minutes,
        "--world",
        &world,
    ]);
    Ok(command)
}

/// Runs a command and returns its standard output.
fn stdout_of(command: &mut Command) -> Result<String, ErrorMessage> {
    let output = command
        .output()
        .map_err(|error| format!("a second process cannot be started: {error}"))?;
    if !output.status.success() {
        return Err(format!(
            "{command:?}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        ));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Prints the trace's hash and size. Violations are ignored, but a panic is an error.
pub(super) fn print_trace(args: &PlanArgs) -> Result<bool, ErrorMessage> {
    let trial = Trial::of(&args.plan()?, args.world.into());
    let Some(history) = &trial.history else {
        let messages = trial
            .broken()
            .flat_map(|verdict| &verdict.broken)
            .map(|violation| violation.words.as_str());
        return Err(messages.collect::<Vec<_>>().join("; "));
    };
    let traffic = &history.traffic;
    outln!(
        "{:016x} {} frames {} datagrams",
        trial.trace_hash(),
        traffic.frames,
        traffic.datagrams
    );
    Ok(true)
}
