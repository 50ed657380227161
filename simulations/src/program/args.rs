//! Command-line arguments.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::{Args, CommandFactory as _, Parser, Subcommand, ValueEnum};
use headcount_simulations::plan::Plan;
use headcount_simulations::trial::Where;

/// The allowed number of nodes in a generated plan.
const NODES: RangeInclusive<u64> = 2..=Plan::MOST_NODES as u64;

/// Plays simulated clusters, one per seed, and checks what headcount promises; replays and shrinks the plans of those
/// that fail
#[derive(Debug, Parser)]
#[command(name = "headcount-simulations", version, arg_required_else_help = true)]
pub(super) struct Arguments {
    #[command(subcommand)]
    pub(super) task: Task,
}

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Play one seed of a scenario
    Run(RunTask),
    /// Play many seeds
    Swarm(SwarmTask),
    /// Play a plan from a file, or a seed, once more
    Replay(ReplayTask),
    /// Find a smaller plan that breaks the same promise, and write it to a file
    Shrink(ShrinkTask),
    /// Play each seed in two processes, and check that both deliver the same bytes at the same times
    Meta(MetaTask),
    /// Measure what clusters of several sizes cost, and how the cost grows
    Scale(ScaleTask),
    /// List the scenarios
    List,
    /// Print the hash of everything that is delivered while a seed is played
    #[command(hide = true)]
    Trace(Story),
}

impl Task {
    /// Whether a visible subcommand has this name.
    pub(super) fn is_named(name: &str) -> bool {
        let arguments = Arguments::command();
        arguments.find_subcommand(name).is_some_and(|task| !task.is_hide_set())
    }
}

/// The arguments that select a generated plan.
#[derive(Debug, Clone, Args)]
pub(super) struct Story {
    /// The seed, which decides everything that is random
    #[arg(long, default_value_t = 0, value_parser = whole::<u64>(0..=u64::MAX))]
    pub(super) seed: u64,
    /// The name of a scenario; `list` shows them all [default: storm]
    #[arg(long)]
    pub(super) scenario: Option<String>,
    /// How many nodes, 2 or more; only a plan in a file may have 1 [default: as the scenario says]
    #[arg(long, value_parser = whole::<u32>(NODES))]
    pub(super) nodes: Option<u32>,
    /// For how many minutes of virtual time faults happen
    #[arg(long, default_value_t = 10, value_parser = whole::<u64>(1..=10_000))]
    pub(super) minutes: u64,
    /// `core` plays only the state machines of the nodes, which is fast; `full` plays whole nodes on a simulated
    /// network
    #[arg(long, value_enum, default_value_t = World::Core)]
    pub(super) world: World,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum World {
    Core,
    Full,
}

#[derive(Debug, Args)]
pub(super) struct RunTask {
    #[command(flatten)]
    pub(super) story: Story,
    #[command(flatten)]
    pub(super) output: Output,
}

#[derive(Debug, Clone, Args)]
pub(super) struct Output {
    /// Write a report to this file
    #[arg(long, value_name = "FILE.html")]
    pub(super) report: Option<PathBuf>,
    /// Write the plan to this file
    #[arg(long, value_name = "FILE.json")]
    pub(super) plan: Option<PathBuf>,
    /// Print the steps of the plan
    #[arg(long)]
    pub(super) print: bool,
    /// Print each answer and each message that clients got, with its time
    #[arg(long)]
    pub(super) answers: bool,
}

#[derive(Debug, Args)]
pub(super) struct SwarmTask {
    /// How many seeds
    #[arg(long, default_value_t = 1000, value_parser = whole::<u64>(1..=u64::MAX))]
    pub(super) seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 0, value_parser = whole::<u64>(0..=u64::MAX))]
    pub(super) from: u64,
    /// Play only this scenario [default: a storm for every other seed, and the other scenarios in turn]
    #[arg(long)]
    pub(super) scenario: Option<String>,
    /// How many nodes [default: as each scenario says]
    #[arg(long, value_parser = whole::<u32>(NODES))]
    pub(super) nodes: Option<u32>,
    /// For how many minutes of virtual time faults happen in each
    #[arg(long, default_value_t = 10, value_parser = whole::<u64>(1..=10_000))]
    pub(super) minutes: u64,
    /// `core` plays only the state machines of the nodes, which is fast; `full` plays whole nodes on a simulated
    /// network
    #[arg(long, value_enum, default_value_t = World::Core)]
    pub(super) world: World,
    /// How many seeds to play at the same time [default: the number of cores]
    #[arg(long, value_parser = whole::<u16>(1..=1024))]
    pub(super) jobs: Option<u16>,
    /// Stop at the first seed that breaks a promise
    #[arg(long)]
    pub(super) until_broken: bool,
    /// Play only the seeds that are noted because they once broke a promise
    #[arg(long, conflicts_with_all = ["seeds", "from", "scenario", "nodes", "minutes", "world"])]
    pub(super) regressions: bool,
}

#[derive(Debug, Args)]
pub(super) struct ReplayTask {
    /// The file of a plan [default: play the seed]
    #[arg(conflicts_with_all = ["seed", "scenario", "nodes", "minutes"])]
    pub(super) file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) story: Story,
    #[command(flatten)]
    pub(super) output: Output,
}

#[derive(Debug, Args)]
pub(super) struct ShrinkTask {
    /// The file of a plan [default: play the seed]
    #[arg(conflicts_with_all = ["seed", "scenario", "nodes", "minutes"])]
    pub(super) file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) story: Story,
    /// How many smaller plans to play at most
    #[arg(long, default_value_t = 400, value_parser = whole::<usize>(0..=u64::MAX))]
    pub(super) tries: usize,
    /// The file for the smallest plan
    #[arg(long, value_name = "FILE.json", default_value = "shrunk.json")]
    pub(super) output: PathBuf,
}

#[derive(Debug, Args)]
pub(super) struct MetaTask {
    /// How many seeds to play of each scenario
    #[arg(long, default_value_t = 1, value_parser = whole::<u64>(1..=u64::MAX))]
    pub(super) seeds: u64,
    /// Play only this scenario [default: all]
    #[arg(long)]
    pub(super) scenario: Option<String>,
    /// For how many minutes of virtual time faults happen in each
    #[arg(long, default_value_t = 1, value_parser = whole::<u64>(1..=10_000))]
    pub(super) minutes: u64,
    /// Play only in this world [default: both]
    #[arg(long, value_enum)]
    pub(super) world: Option<World>,
}

#[derive(Debug, Args)]
pub(super) struct ScaleTask {
    /// The numbers of nodes to measure, separated by commas; the time to measure grows faster than their square
    #[arg(long, value_delimiter = ',', default_values_t = [10, 30, 100, 300], value_parser = whole::<u32>(NODES))]
    pub(super) nodes: Vec<u32>,
    /// The file for the plots
    #[arg(long, value_name = "FILE.html", default_value = "scale.html")]
    pub(super) report: PathBuf,
}

/// A parser for an integer in this range. Its error message states the range.
fn whole<T: TryFrom<u64>>(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        number.and_then(|number| T::try_from(number).ok()).ok_or_else(|| match (range.start(), range.end()) {
            (least, &u64::MAX) => format!("a whole number is expected, {least} or more"),
            (least, most) => format!("a whole number is expected, from {least} to {most}"),
        })
    }
}

impl From<World> for Where {
    fn from(world: World) -> Self {
        match world {
            World::Core => Self::Core,
            World::Full => Self::Full,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flags_are_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn invalid_flags_are_rejected_with_an_error() {
        for line in [
            "run --seed x",
            "run --nodes 1",
            "swarm --world moon",
            "run --minutes 0",
            "swarm --regressions --seeds 3",
            "swarm --seeds 0",
            "meta --seeds 0",
            "replay x.json --seed 9 --scenario flood --nodes 3",
            "replay x.json --minutes 10",
            "shrink x.json --seed 0",
            "fly",
        ] {
            let error = Arguments::try_parse_from(format!("x {line}").split(' ')).unwrap_err().to_string();
            assert!(error.starts_with("error:"), "{line}: {error}");
        }
    }

    #[test]
    fn an_invalid_number_is_rejected_with_the_allowed_range() {
        for (line, expected) in [
            ("swarm --seeds abc", "'abc' for '--seeds <SEEDS>': a whole number is expected, 1 or more"),
            ("swarm --seeds 0", "'0' for '--seeds <SEEDS>': a whole number is expected, 1 or more"),
            ("run --seed 1.5", "'1.5' for '--seed <SEED>': a whole number is expected, 0 or more"),
            ("run --nodes 1", "'1' for '--nodes <NODES>': a whole number is expected, from 2 to 2000"),
        ] {
            let error = Arguments::try_parse_from(format!("x {line}").split(' ')).unwrap_err().to_string();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
