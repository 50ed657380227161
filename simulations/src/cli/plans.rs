//! Selecting, loading and saving plans, and formatting the commands that replay them.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use headcount_cluster::platform::text;
use headcount_simulations::plan::Plan;
use headcount_simulations::scenarios::{self, Scenario};
use headcount_simulations::trial::WorldKind;
use serde_json::error::Category;
use strsim::jaro_winkler;

use super::ErrorMessage;
use super::args::{CliCommand, PlanArgs};

/// The similarity above which a name is suggested as a correction. Identical names score 1.
const MIN_SIMILARITY: f64 = 0.75;

/// The node limit of the full world, whose cost is quadratic in the number of nodes.
const MAX_FULL_NODES: usize = 20;

impl PlanArgs {
    /// Generates the seed's plan.
    pub(super) fn plan(&self) -> Result<Plan, ErrorMessage> {
        let scenario = find_scenario(self.scenario.as_deref().unwrap_or("storm"))?;
        let nodes = self.nodes.map_or(scenario.nodes, |nodes| nodes as usize);
        check_nodes(nodes, self.world.into())?;
        Ok(scenario.plan(self.seed, nodes, Duration::from_mins(self.minutes)))
    }

    /// Loads the plan in `file`, or else generates the seed's plan. Also returns the command that
    /// replays it.
    pub(super) fn load_or_generate(
        &self,
        file: Option<&Path>,
    ) -> Result<(Plan, String), ErrorMessage> {
        let Some(file) = file else {
            let plan = self.plan()?;
            let command = replay_command(&plan, self.minutes, self.world.into());
            return Ok((plan, command));
        };
        let plan = read_plan(file)?;
        check_nodes(plan.nodes, self.world.into())?;
        Ok((
            plan,
            format!(
                "{} replay {} --world {}",
                executable_name(),
                file.display(),
                WorldKind::from(self.world)
            ),
        ))
    }
}

/// Reads and validates a plan file.
fn read_plan(file: &Path) -> Result<Plan, ErrorMessage> {
    let path = file.display();
    let json = text::read(file).map_err(|error| read_error(file, &error))?;
    let plan: Plan = serde_json::from_str(&json).map_err(|error| {
        let what = match error.classify() {
            Category::Data => "not a valid plan",
            Category::Syntax | Category::Eof | Category::Io => "not valid JSON",
        };
        format!(
            "{path} is {what}: {error}; `run --plan FILE.json` and `shrink` write plans. To write \
                 faults by hand, use `script`"
        )
    })?;
    let result = find_scenario(&plan.scenario).and_then(|_| plan.check());
    result.map_err(|reason| format!("{path} is not a valid plan: {reason}"))?;
    Ok(plan)
}

/// The error for an unreadable plan file. A numeric name was probably meant as a seed.
fn read_error(file: &Path, error: &io::Error) -> ErrorMessage {
    let path = file.display();
    match file.to_str().and_then(|name| name.parse::<u64>().ok()) {
        Some(seed) => {
            format!(
                "{path} cannot be read: {error}; this argument is a plan file, so pass a seed as \
                 `--seed {seed}`"
            )
        }
        None => format!("{path} cannot be read: {error}"),
    }
}

/// Finds a scenario by name.
pub(super) fn find_scenario(name: &str) -> Result<&'static Scenario, ErrorMessage> {
    scenarios::by_name(name).ok_or_else(|| {
        if CliCommand::exists(name) {
            return format!(
                "there is no scenario {name:?}; it is a subcommand: {} {name}",
                executable_name()
            );
        }
        let names: Vec<&str> = scenarios::ALL
            .iter()
            .map(|scenario| scenario.name)
            .collect();
        let nearest = names
            .iter()
            .max_by(|a, b| jaro_winkler(name, a).total_cmp(&jaro_winkler(name, b)));
        let nearest = nearest.filter(|nearest| jaro_winkler(name, nearest) > MIN_SIMILARITY);
        let suggestion = nearest.map_or_else(
            || ".".to_owned(),
            |nearest| format!("; did you mean {nearest:?}?"),
        );
        format!(
            "there is no scenario {name:?}{suggestion} The scenarios are {}",
            names.join(", ")
        )
    })
}

pub(super) fn check_nodes(nodes: usize, world: WorldKind) -> Result<(), ErrorMessage> {
    match world {
        WorldKind::Full if nodes > MAX_FULL_NODES => Err(format!(
            "the full world supports at most {MAX_FULL_NODES} nodes, not {nodes}; use fewer with \
             --nodes, or --world core"
        )),
        WorldKind::Full | WorldKind::Core => Ok(()),
    }
}

/// The command that replays a seed's plan.
pub(super) fn replay_command(plan: &Plan, minutes: u64, world: WorldKind) -> String {
    let Plan {
        scenario,
        seed,
        nodes,
        ..
    } = plan;
    let executable = executable_name();
    format!(
        "{executable} replay --scenario {scenario} --seed {seed} --nodes {nodes} --minutes \
         {minutes} --world {world}"
    )
}

/// The name by which this executable was invoked, so that printed commands can be copied.
pub(super) fn executable_name() -> String {
    std::env::args()
        .next()
        .unwrap_or_else(|| "headcount-simulations".to_owned())
}

/// The commit from which the CLI was built, as recorded by `build.rs`.
pub(super) const COMMIT: &str = env!("HEADCOUNT_COMMIT");

/// Writes a plan to a file.
pub(super) fn save_plan(plan: &Plan, file: &Path) -> Result<(), ErrorMessage> {
    let text = serde_json::to_string_pretty(plan)
        .map_err(|error| format!("the plan cannot be written as JSON: {error}"))?;
    write_file(file, &text)
}

/// Checks that a file is writable, before its contents are computed. Existing contents are
/// preserved.
pub(super) fn check_writable(file: &Path) -> Result<(), ErrorMessage> {
    let opened = fs::OpenOptions::new().append(true).create(true).open(file);
    opened
        .map(drop)
        .map_err(|error| format!("{} cannot be written: {error}", file.display()))
}

/// Writes a file.
pub(super) fn write_file(file: &Path, text: &str) -> Result<(), ErrorMessage> {
    fs::write(file, text).map_err(|error| format!("{} cannot be written: {error}", file.display()))
}
