//! Command-line arguments.

use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;

use clap::{Args, CommandFactory as _, Parser, Subcommand, ValueEnum};
use headcount_simulations::plan::Plan;
use headcount_simulations::script::{ScriptCommand, seed_range};
use headcount_simulations::trial::WorldKind;

/// The allowed number of nodes in a generated plan.
const NODE_RANGE: RangeInclusive<u64> = 2..=Plan::MOST_NODES as u64;

/// Simulates one cluster per seed and checks headcount's guarantees; replays and shrinks the plans
/// that fail
#[derive(Debug, Parser)]
#[command(name = "headcount-simulations", version, arg_required_else_help = true)]
pub(super) struct Cli {
    #[command(subcommand)]
    pub(super) subcommand: CliCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum CliCommand {
    /// Run a script of console commands, faults and expectations
    Script(ScriptCommand),
    /// Run one seed of a scenario
    Run(RunArgs),
    /// Run many seeds
    Swarm(SwarmArgs),
    /// Replay a plan file or a seed
    Replay(ReplayArgs),
    /// Find a smaller plan that violates the same guarantee, and write it to a file
    Shrink(ShrinkArgs),
    /// Run each seed in two processes, and check that both deliver the same bytes at the same times
    Meta(MetaArgs),
    /// Measure traffic and latency at several cluster sizes, and how they grow
    Scale(ScaleArgs),
    /// Measure how fast a node catches up after an outage, against the limit of its bandwidth
    CatchUp(CatchUpArgs),
    /// List the scenarios
    List,
    /// Print the hash of everything that is delivered while a seed runs
    #[command(hide = true)]
    Trace(PlanArgs),
}

impl CliCommand {
    /// Whether a visible subcommand has this name.
    pub(super) fn exists(name: &str) -> bool {
        let arguments = Cli::command();
        arguments
            .find_subcommand(name)
            .is_some_and(|subcommand| !subcommand.is_hide_set())
    }
}

/// The arguments that select a generated plan.
#[derive(Debug, Clone, Args)]
pub(super) struct PlanArgs {
    /// The seed, which determines every random choice
    #[arg(long, default_value_t = 0, value_parser = integer_in::<u64>(0..=u64::MAX))]
    pub(super) seed: u64,
    /// The name of a scenario; `list` shows them all [default: storm]
    #[arg(long)]
    pub(super) scenario: Option<String>,
    /// The number of nodes, 2 or more; only a plan file may have 1 [default: set by the scenario]
    #[arg(long, value_parser = integer_in::<u32>(NODE_RANGE))]
    pub(super) nodes: Option<u32>,
    /// Minutes of virtual time during which faults are injected
    #[arg(long, default_value_t = 10, value_parser = integer_in::<u64>(1..=10_000))]
    pub(super) minutes: u64,
    /// `core` runs only the state machines of the nodes, which is fast; `full` runs complete nodes
    /// on a simulated network
    #[arg(long, value_enum, default_value_t = WorldArg::Core)]
    pub(super) world: WorldArg,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum WorldArg {
    Core,
    Full,
}

#[derive(Debug, Args)]
pub(super) struct RunArgs {
    #[command(flatten)]
    pub(super) selection: PlanArgs,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub(super) struct OutputArgs {
    /// Write a report to this file
    #[arg(long, value_name = "FILE.html")]
    pub(super) report: Option<PathBuf>,
    /// Write the plan to this file
    #[arg(long, value_name = "FILE.json")]
    pub(super) plan: Option<PathBuf>,
    /// Print the steps of the plan
    #[arg(long)]
    pub(super) print: bool,
    /// Print every reply and message that clients received, with its time
    #[arg(long)]
    pub(super) answers: bool,
}

#[derive(Debug, Args)]
pub(super) struct SwarmArgs {
    /// The number of seeds, or a range such as 1..3, whose end is exclusive
    #[arg(long, default_value = "1000", value_parser = seed_range)]
    pub(super) seeds: Range<u64>,
    /// The first seed. It is added to those of a range
    #[arg(long, default_value_t = 0, value_parser = integer_in::<u64>(0..=u64::MAX))]
    pub(super) from: u64,
    /// Run only this scenario [default: a storm for three of eight seeds, and the other scenarios
    /// in turn]
    #[arg(long)]
    pub(super) scenario: Option<String>,
    /// The number of nodes [default: set by each scenario]
    #[arg(long, value_parser = integer_in::<u32>(NODE_RANGE))]
    pub(super) nodes: Option<u32>,
    /// Minutes of virtual time during which faults are injected, per seed
    #[arg(long, default_value_t = 10, value_parser = integer_in::<u64>(1..=10_000))]
    pub(super) minutes: u64,
    /// `core` runs only the state machines of the nodes, which is fast; `full` runs complete nodes
    /// on a simulated network
    #[arg(long, value_enum, default_value_t = WorldArg::Core)]
    pub(super) world: WorldArg,
    /// The number of seeds to run in parallel [default: the number of cores]
    #[arg(long, value_parser = integer_in::<u16>(1..=1024))]
    pub(super) jobs: Option<u16>,
    /// Stop at the first seed that violates a guarantee
    #[arg(long)]
    pub(super) until_broken: bool,
    /// Run only the regression seeds, each of which once violated a guarantee
    #[arg(long, conflicts_with_all = ["seeds", "from", "scenario", "nodes", "minutes", "world"])]
    pub(super) regressions: bool,
}

#[derive(Debug, Args)]
pub(super) struct ReplayArgs {
    /// A plan file [default: generate the plan from the seed]
    #[arg(conflicts_with_all = ["seed", "scenario", "nodes", "minutes"])]
    pub(super) file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) selection: PlanArgs,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

#[derive(Debug, Args)]
pub(super) struct ShrinkArgs {
    /// A plan file [default: generate the plan from the seed]
    #[arg(conflicts_with_all = ["seed", "scenario", "nodes", "minutes"])]
    pub(super) file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) selection: PlanArgs,
    /// The maximum number of smaller plans to try
    #[arg(long, default_value_t = 400, value_parser = integer_in::<usize>(0..=u64::MAX))]
    pub(super) tries: usize,
    /// The file for the smallest plan
    #[arg(long, value_name = "FILE.json", default_value = "shrunk.json")]
    pub(super) output: PathBuf,
}

#[derive(Debug, Args)]
pub(super) struct MetaArgs {
    /// The number of seeds per scenario, or a range such as 1..3
    #[arg(long, default_value = "1", value_parser = seed_range)]
    pub(super) seeds: Range<u64>,
    /// Run only this scenario [default: all]
    #[arg(long)]
    pub(super) scenario: Option<String>,
    /// Minutes of virtual time during which faults are injected, per seed
    #[arg(long, default_value_t = 1, value_parser = integer_in::<u64>(1..=10_000))]
    pub(super) minutes: u64,
    /// Run only in this world [default: both]
    #[arg(long, value_enum)]
    pub(super) world: Option<WorldArg>,
}

#[derive(Debug, Args)]
pub(super) struct ScaleArgs {
    /// The numbers of nodes to measure, separated by commas; the run time grows faster than their
    /// square
    #[arg(long, value_delimiter = ',', default_values_t = [10, 30, 100, 300], value_parser = integer_in::<u32>(NODE_RANGE))]
    pub(super) nodes: Vec<u32>,
    /// The file for the plots
    #[arg(long, value_name = "FILE.html", default_value = "scale.html")]
    pub(super) report: PathBuf,
}

#[derive(Debug, Args)]
pub(super) struct CatchUpArgs {
    /// The node's bandwidths in Mbit/s, separated by commas
    #[arg(long, value_delimiter = ',', default_values_t = [8, 100], value_parser = integer_in::<u64>(1..=200))]
    pub(super) mbit: Vec<u64>,
    /// The percentages of the bandwidth that the writes need, separated by commas
    #[arg(long, value_delimiter = ',', default_values_t = [50, 70], value_parser = integer_in::<u64>(1..=85))]
    pub(super) share: Vec<u64>,
    /// The seed, which determines every random choice
    #[arg(long, default_value_t = 0, value_parser = integer_in::<u64>(0..=u64::MAX))]
    pub(super) seed: u64,
}

/// A parser for an integer in this range. Its error message states the range.
fn integer_in<T: TryFrom<u64>>(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        number
            .and_then(|number| T::try_from(number).ok())
            .ok_or_else(|| match (range.start(), range.end()) {
                (min, &u64::MAX) => format!("expected an integer, {min} or more"),
                (min, max) => format!("expected an integer from {min} to {max}"),
            })
    }
}

impl From<WorldArg> for WorldKind {
    fn from(world: WorldArg) -> Self {
        match world {
            WorldArg::Core => Self::Core,
            WorldArg::Full => Self::Full,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flags_are_consistent() {
        Cli::command().debug_assert();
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
            let error = Cli::try_parse_from(format!("x {line}").split(' '))
                .unwrap_err()
                .to_string();
            assert!(error.starts_with("error:"), "{line}: {error}");
        }
    }

    #[test]
    fn an_invalid_number_is_rejected_with_the_allowed_range() {
        for (line, expected) in [
            (
                "swarm --seeds abc",
                "'abc' for '--seeds <SEEDS>': expected an integer, 1 or more",
            ),
            (
                "swarm --seeds 0",
                "'0' for '--seeds <SEEDS>': expected an integer, 1 or more",
            ),
            (
                "run --seed 1.5",
                "'1.5' for '--seed <SEED>': expected an integer, 0 or more",
            ),
            (
                "run --nodes 1",
                "'1' for '--nodes <NODES>': expected an integer from 2 to 2000",
            ),
        ] {
            let error = Cli::try_parse_from(format!("x {line}").split(' '))
                .unwrap_err()
                .to_string();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
