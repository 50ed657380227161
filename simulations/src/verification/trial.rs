//! Trials: running one plan and checking its history.
//!
//! Each trial has its own thread (see [`run_isolated`]). A panic on that thread, whether from an
//! invariant in a core or from a node's task, is reported like any other violation. Violations are
//! identified by their guarantee, so shrinking can test whether a smaller plan violates the same
//! one.

use std::fmt;

use headcount::config::ClusterKey;
use serde::{Deserialize, Serialize};

use crate::shared::knobs::base_name;
use crate::shared::plan::{Fault, Plan};
use crate::shared::{bandwidth, knobs};
use crate::simulator::full::Simulation;
use crate::simulator::isolation::run_isolated;
use crate::verification::checkers::{self, Verdict, Violation};
use crate::verification::core::CoreWorld;
use crate::verification::history::History;
use crate::verification::{play, scenarios};

/// The world in which a plan runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorldKind {
    /// The world of pure state machines, which is fast and scales to many nodes.
    #[default]
    Core,
    /// The world of complete nodes.
    Full,
}

/// The result of running and checking a plan.
#[derive(Debug)]
pub struct Trial {
    /// The plan.
    pub plan: Plan,
    /// The world in which it ran.
    pub world: WorldKind,
    /// The recorded history, or `None` if the run panicked.
    pub history: Option<History>,
    /// The checkers' results. After a panic there is a single result, which describes the panic.
    pub verdicts: Vec<Verdict>,
}

/// The name of the guarantee that a panic violates.
const NO_PANIC: &str = "no panic";

impl Trial {
    /// Runs a plan and checks its history.
    pub fn of(plan: &Plan, world: WorldKind) -> Self {
        let (history, verdicts) = match run_and_check(plan, world) {
            Ok((history, verdicts)) => (Some(history), verdicts),
            Err(message) => (None, vec![panic_result(message)]),
        };
        Self {
            plan: plan.clone(),
            world,
            history,
            verdicts,
        }
    }

    /// The results of the guarantees that were violated.
    pub fn broken(&self) -> impl Iterator<Item = &Verdict> {
        self.verdicts.iter().filter(|verdict| !verdict.is_kept())
    }

    /// Whether all guarantees held.
    pub fn is_good(&self) -> bool {
        self.broken().next().is_none()
    }

    /// Whether the named guarantee was violated.
    pub fn breaks(&self, guarantee: &str) -> bool {
        self.broken().any(|verdict| verdict.promise == guarantee)
    }

    /// The internal limits that were shrunk, as `name=value`.
    pub fn knobs(&self) -> Vec<String> {
        knobs::for_plan(&self.plan)
            .iter()
            .map(|(knob, value)| format!("{knob:?}={value}"))
            .collect()
    }

    /// The hash of the trace, or 0 if the run panicked.
    pub fn trace_hash(&self) -> u64 {
        self.history
            .as_ref()
            .map_or(0, |history| history.trace_hash)
    }
}

/// Returns the history and the checkers' results, or the panic message.
fn run_and_check(plan: &Plan, world: WorldKind) -> Result<(History, Vec<Verdict>), String> {
    let plan = plan.clone();
    run_isolated(plan.seed, move || {
        let history = play(&plan, world);
        let verdicts = checkers::check(&history);
        (history, verdicts)
    })
}

fn play(plan: &Plan, world: WorldKind) -> History {
    match world {
        WorldKind::Core => play::play(plan, &mut CoreWorld::of(plan)),
        WorldKind::Full => Simulation::of_plan(plan)
            .configure(|config| config.keys.extend(cluster_key(plan)))
            // Guarantees must also hold with persistence enabled.
            .configure(|config| config.data_dir = has_disks(plan).then(|| "data".into()))
            .run(|world| play::play(plan, world)),
    }
}

/// Whether the nodes of the full world have disks: for every third seed, and in the scenario that
/// is about them.
fn has_disks(plan: &Plan) -> bool {
    plan.seed % 3 == 2 || base_name(&plan.scenario) == scenarios::FULL_SHUTDOWN
}

/// The cluster key for every fourth seed, because guarantees must also hold with encryption. The
/// simulated network cannot recognize an encrypted snapshot, so plans that interrupt or count
/// snapshots run without a key.
fn cluster_key(plan: &Plan) -> Option<ClusterKey> {
    let breaks_snapshot = plan
        .faults()
        .any(|(_, fault)| matches!(fault, Fault::BreakSnapshot { .. }));
    let counts_snapshots = bandwidth::of_plan(plan).is_some();
    (plan.seed % 4 == 1 && !breaks_snapshot && !counts_snapshots)
        .then(|| CLUSTER_KEY.parse().ok())?
}

const CLUSTER_KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";

fn panic_result(message: String) -> Verdict {
    let broken = vec![Violation {
        at: 0,
        words: message,
    }];
    Verdict {
        promise: NO_PANIC,
        words: "no assertion of any node or of the world fails",
        judged: 1,
        broken,
    }
}

impl fmt::Display for WorldKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Core => "core",
            Self::Full => "full",
        })
    }
}
