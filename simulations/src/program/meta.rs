//! The `meta` subcommand: checks that a seed produces the same history in any process and environment.
//!
//! Each seed runs in two processes. The second has different environment variables and another working directory. Hash
//! keys and addresses differ between processes anyway.

use std::process::Command;

use headcount_simulations::scenarios;
use headcount_simulations::trial::{Trial, Where};

use super::Failure;
use super::args::{MetaTask, Story, World};
use super::stdout::say;
use super::story::scenario;

pub(super) fn run(task: &MetaTask) -> Result<bool, Failure> {
    let only = task.scenario.as_deref().map(scenario).transpose()?;
    let worlds = task.world.map_or_else(|| vec![World::Core, World::Full], |world| vec![world]);
    let mut good = true;
    for world in worlds.into_iter().map(Where::from) {
        for scenario in only.map_or_else(|| scenarios::all().collect(), |only| vec![only]) {
            for seed in 0..task.seeds {
                good &= compare(scenario.name, seed, task.minutes, world)?;
            }
        }
    }
    say!("{}", if good { "every seed was deterministic" } else { "a seed produced two different histories" });
    Ok(good)
}

/// Runs a seed twice. Returns whether the traces match.
fn compare(scenario: &str, seed: u64, minutes: u64, world: Where) -> Result<bool, Failure> {
    let mut first = trace_command(scenario, seed, minutes, world)?;
    let mut second = trace_command(scenario, seed, minutes, world)?;
    second.env_clear().env("LANG", "tlh").env("TZ", "Asia/Kathmandu").env("RUST_LOG", "trace");
    second.current_dir(std::env::temp_dir());
    let (first, second) = (said(&mut first)?, said(&mut second)?);
    let same = first == second;
    say!("{world} {scenario} seed {seed}: {first} {}", if same { "twice" } else { "but the second run differed" });
    if !same {
        say!("  second run: {second}");
    }
    Ok(same)
}

/// The command that runs a seed in a child process of this executable.
fn trace_command(scenario: &str, seed: u64, minutes: u64, world: Where) -> Result<Command, Failure> {
    let program = std::env::current_exe().map_err(|error| format!("the path of this program is unknown: {error}"))?;
    let (seed, minutes, world) = (seed.to_string(), minutes.to_string(), world.to_string());
    let mut command = Command::new(program);
    command.args(["trace", "--scenario", scenario, "--seed", &seed, "--minutes", &minutes, "--world", &world]);
    Ok(command)
}

/// Runs a command and returns its standard output.
fn said(command: &mut Command) -> Result<String, Failure> {
    let output = command.output().map_err(|error| format!("a second process cannot be started: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Prints the trace's hash and size. Violations are ignored, but a panic is an error.
pub(super) fn print_trace(story: &Story) -> Result<bool, Failure> {
    let trial = Trial::of(&story.plan()?, story.world.into());
    let Some(history) = &trial.history else {
        let words = trial.broken().flat_map(|verdict| &verdict.broken).map(|breach| breach.words.as_str());
        return Err(words.collect::<Vec<_>>().join("; "));
    };
    let carried = &history.carried;
    say!("{:016x} {} frames {} datagrams", trial.trace_hash(), carried.frames, carried.datagrams);
    Ok(true)
}
