//! Named scenarios. Each focuses on one kind of failure, and varies it by seed.
//!
//! A scenario generates a plan from a seed, a number of nodes and a duration, and the worlds
//! receive only that plan. `storm` has no focus: each seed generates its own mix of everything.
//! `headcount-simulations list` prints each scenario's description.
//!
//! Each scenario has a variant whose name ends in `+knobs`. It generates the same steps, and its
//! nodes run with some internal limits shrunk, as chosen by the seed.

mod atomic;
mod bandwidth;
mod network;
mod restarts;
mod storm;
mod time;
mod wide_storm;
mod workloads;

use std::sync::LazyLock;
use std::time::Duration;

use crate::shared::generator::PlanBuilder;
use crate::shared::knobs::KNOBS_SUFFIX;
use crate::shared::plan::Plan;

/// A named plan generator.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// Its name.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// The default number of nodes.
    pub nodes: usize,
    /// Adds the scenario's steps to a builder.
    generate: fn(&mut PlanBuilder),
}

impl Scenario {
    /// Generates the plan for a seed, with `nodes` nodes (at least 2) and a fault phase of length
    /// `storm`. The scenarios with a bandwidth choose that length themselves.
    pub fn plan(&self, seed: u64, nodes: usize, storm: Duration) -> Plan {
        let mut builder = PlanBuilder::new(self.name, seed, nodes.max(2), storm);
        (self.generate)(&mut builder);
        let mut plan = builder.finish();
        plan.calm_ms = plan
            .calm_ms
            .max(crate::verification::checkers::time_to_judge_ms(&plan));
        plan
    }
}

/// All scenarios, without their `+knobs` variants. Their order decides what [`of_seed`] returns, so
/// add a new one at the end.
pub const ALL: &[Scenario] = &[
    storm::SCENARIO,
    network::split_brain::SCENARIO,
    network::flapping_link::SCENARIO,
    network::one_way_partition::SCENARIO,
    network::long_partition_past_grace::SCENARIO,
    restarts::rolling_deploy::SCENARIO,
    restarts::thundering_join::SCENARIO,
    restarts::dead_seed::SCENARIO,
    restarts::cold_restart::SCENARIO,
    workloads::snapshot_under_fire::SCENARIO,
    workloads::big_room::SCENARIO,
    time::clock_jump::SCENARIO,
    atomic::lock_race::SCENARIO,
    time::deadline_race::SCENARIO,
    workloads::reply_channel::SCENARIO,
    workloads::slow_subscriber::SCENARIO,
    network::hearsay::SCENARIO,
    network::half_broken_host::SCENARIO,
    network::cut_off::SCENARIO,
    network::heard_late::SCENARIO,
    workloads::flood::SCENARIO,
    restarts::first_read::SCENARIO,
    restarts::parting::SCENARIO,
    atomic::popped_twice::SCENARIO,
    wide_storm::SCENARIO,
    atomic::guarded_data::SCENARIO,
    restarts::full_shutdown::SCENARIO,
    time::wrong_clock_restart::SCENARIO,
    atomic::stale_majority::SCENARIO,
    workloads::deleted_counters::SCENARIO,
    restarts::crashes::SCENARIO,
    network::rejecting_firewall::SCENARIO,
    workloads::game_servers::SCENARIO,
    time::sliding_expiry::SCENARIO,
    atomic::pipelined_calls::SCENARIO,
    bandwidth::OUTAGE,
    bandwidth::JOIN,
];

/// The position of `wide-storm` in [`ALL`].
const WIDE_STORM: usize = 24;

pub(crate) const FULL_SHUTDOWN: &str = restarts::full_shutdown::SCENARIO.name;

/// The `+knobs` variant of each scenario, in the order of [`ALL`].
static VARIANTS: LazyLock<Vec<Scenario>> = LazyLock::new(|| {
    let variant = |base: &Scenario| Scenario {
        name: format!("{}{KNOBS_SUFFIX}", base.name).leak(),
        ..*base
    };
    ALL.iter().map(variant).collect()
});

/// Finds a scenario by name.
pub fn by_name(name: &str) -> Option<&'static Scenario> {
    ALL.iter()
        .chain(VARIANTS.iter())
        .find(|scenario| scenario.name == name)
}

/// The scenario that a seed runs in a swarm by default, always as its `+knobs` variant. Three of
/// eight seeds are storms, and the other scenarios take turns.
pub fn of_seed(seed: u64) -> &'static Scenario {
    let index = match seed % 8 {
        0 | 4 => 0,
        2 => WIDE_STORM,
        6 => WIDE_STORM + 1 + (seed / 8) as usize % (ALL.len() - WIDE_STORM - 1),
        _ => 1 + (seed / 2) as usize % (WIDE_STORM - 1),
    };
    &VARIANTS[index]
}

#[cfg(test)]
mod tests {
    use crate::shared::knobs::base_name;
    use std::collections::BTreeSet;

    use super::*;
    use crate::shared::plan::{Event, FaultKind};

    const DURATION: Duration = Duration::from_mins(5);

    #[test]
    fn every_scenario_generates_valid_plans() {
        for scenario in ALL {
            for (seeds, storm) in [
                (20, DURATION),
                (100, Duration::from_secs(1)),
                (20, Duration::from_mins(1)),
            ] {
                for seed in 0..seeds {
                    for nodes in [scenario.nodes, 2, 3] {
                        let result = scenario.plan(seed, nodes, storm).check();
                        assert_eq!(
                            result,
                            Ok(()),
                            "{} seed {seed} of {nodes} nodes and {storm:?}",
                            scenario.name
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn a_plan_is_determined_by_its_seed() {
        for scenario in ALL {
            let plan = |seed| scenario.plan(seed, scenario.nodes, DURATION);
            assert_eq!(plan(1), plan(1), "{}", scenario.name);
            assert_ne!(plan(1).steps, plan(2).steps, "{}", scenario.name);
        }
    }

    #[test]
    fn a_variant_with_knobs_has_the_steps_and_settings_of_its_scenario() {
        for scenario in ALL {
            let variant = by_name(&format!("{}+knobs", scenario.name))
                .unwrap()
                .plan(1, 3, DURATION);
            let plain = scenario.plan(1, 3, DURATION);
            // Repairs take longer if tombstones are evicted.
            assert!(variant.calm_ms >= plain.calm_ms);
            assert_eq!(
                Plan {
                    scenario: scenario.name.to_owned(),
                    calm_ms: plain.calm_ms,
                    ..variant
                },
                plain
            );
        }
    }

    #[test]
    fn a_client_stays_with_its_node() {
        for scenario in ALL {
            let mut node_of = std::collections::BTreeMap::new();
            for step in scenario.plan(3, scenario.nodes, DURATION).steps {
                if let Event::Ask { client, node, .. } = step.event {
                    assert_eq!(
                        *node_of.entry(client).or_insert(node),
                        node,
                        "{}",
                        scenario.name
                    );
                }
            }
        }
    }

    #[test]
    fn a_swarm_runs_every_scenario() {
        let names: BTreeSet<&str> = (0..8 * (ALL.len() - WIDE_STORM) as u64)
            .map(|seed| base_name(of_seed(seed).name))
            .collect();
        assert_eq!(names, ALL.iter().map(|scenario| scenario.name).collect());
    }

    #[test]
    fn three_of_eight_seeds_are_storms() {
        let names = [0, 2, 4].map(|seed| base_name(of_seed(seed).name));
        assert_eq!(names, ["storm", "wide-storm", "storm"]);
    }

    #[test]
    fn a_swarm_of_storms_has_every_kind_of_fault() {
        let storm = by_name("storm").unwrap();
        let kinds: BTreeSet<FaultKind> = (0..40)
            .flat_map(|seed| {
                storm
                    .plan(seed, 5, DURATION)
                    .faults()
                    .map(|(_, f)| f.kind())
                    .collect::<Vec<_>>()
            })
            .collect();
        assert_eq!(kinds.len(), 16, "{kinds:?}");
    }

    #[test]
    #[ignore = "slow"]
    fn a_plan_survives_being_written_to_a_file() {
        for scenario in ALL {
            let plan = scenario.plan(5, scenario.nodes, DURATION);
            let text = serde_json::to_string(&plan).unwrap();
            assert_eq!(
                serde_json::from_str::<Plan>(&text).unwrap(),
                plan,
                "{}",
                scenario.name
            );
        }
    }
}
