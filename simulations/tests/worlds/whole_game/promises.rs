//! The promises that depend on the settings and the faults. All others always hold.

use headcount::HomeRequires;
use headcount_simulations::plan::{Disruption, Fault, FaultPlan};

use super::setup::{Scenario, Setup};

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Promises {
    /// Graceful operations fail no call through the other nodes.
    pub(super) calls_succeed: bool,
    /// With `any`, results are unique only without partitions, pauses and crashes.
    pub(super) uniqueness: bool,
    /// With `any`, each side of a partition continues, and the heal discards the smaller one's actors.
    pub(super) no_split_brain: bool,
    pub(super) saves: Saves,
}

/// Which awaited saves are kept, besides those of the largest side of a partition.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum Saves {
    #[default]
    All,
    /// All but those of this node, which has started empty and does not know of the other.
    AllButThoseOf(usize),
    /// With `any` and without disks, all but those that pauses and a restart have stranded.
    AllButStranded,
    /// With `any`, a partition is long, or comes with other faults.
    NoOthers,
}

impl Promises {
    pub(super) fn new(setup: Setup, plan: &FaultPlan) -> Self {
        let has_majority = setup.home_requires == HomeRequires::Majority;
        let has_partition = plan.steps.iter().any(|(_, it)| is_partition(it));
        let has_failure = plan.steps.iter().any(|(_, it)| is_crash_or_pause(it));
        Self {
            calls_succeed: matches!(
                setup.scenario,
                Scenario::Operations | Scenario::NewVoters | Scenario::NewVersion
            ),
            uniqueness: has_majority || !(has_partition || has_failure),
            no_split_brain: has_majority || !has_partition,
            saves: match setup.scenario {
                Scenario::Storm if !has_majority && !has_partition && !setup.has_disks => {
                    Saves::AllButStranded
                }
                _ if has_majority || !has_partition => Saves::All,
                Scenario::ShortPartition | Scenario::SickNode => Saves::All,
                Scenario::LateServer => Saves::AllButThoseOf(late_server(plan)),
                _ => Saves::NoOthers,
            },
        }
    }
}

fn late_server(plan: &FaultPlan) -> usize {
    let node = plan.steps.iter().find_map(|(_, step)| match step {
        Disruption::CutClients { node, .. } => Some(*node),
        _ => None,
    });
    node.unwrap()
}

/// Whether the step can keep two running nodes from reaching each other for seconds.
fn is_partition(step: &Disruption) -> bool {
    matches!(
        step,
        Disruption::FlapLink {
            outage_ms: 1000..,
            ..
        }
    ) || faults(step).iter().any(|it| {
        matches!(
            it,
            Fault::Cut { .. }
                | Fault::Narrow { .. }
                | Fault::Clog { ms: 1000.., .. }
                | Fault::Lose { percent: 100, .. }
        )
    })
}

fn is_crash_or_pause(step: &Disruption) -> bool {
    matches!(
        step,
        Disruption::LoseDisk { .. } | Disruption::LoseZone { .. }
    ) || faults(step).iter().any(|it| {
        matches!(
            it,
            Fault::Crash { .. } | Fault::PowerOff { .. } | Fault::Pause { .. }
        )
    })
}

fn faults(step: &Disruption) -> &[Fault] {
    match step {
        Disruption::Faults(faults) => faults,
        _ => &[],
    }
}
