//! Named scenarios. Each focuses on one kind of failure, and varies it by seed.
//!
//! A scenario generates a plan from a seed, a number of nodes and a duration, and the worlds
//! receive only that plan. `storm` has no focus: each seed generates its own mix of everything.
//! `headcount-simulations list` prints each scenario's description.
//!
//! Each scenario has a variant whose name ends in `+knobs`. It generates the same steps, and its
//! nodes run with some internal limits shrunk, as chosen by the seed.

mod big_room;
mod clock_jump;
mod cold_restart;
mod crashes;
mod cut_off;
mod dead_seed;
mod deadline_race;
mod deleted_counters;
mod first_read;
mod flapping_link;
mod flood;
mod full_shutdown;
mod game_servers;
mod guarded_data;
mod half_broken_host;
mod heard_late;
mod hearsay;
mod lock_race;
mod long_partition_past_grace;
mod one_way_partition;
mod parting;
mod popped_twice;
mod races;
mod rejecting_firewall;
mod reply_channel;
mod rolling_deploy;
mod sliding_expiry;
mod slow_subscriber;
mod snapshot_under_fire;
mod split_brain;
mod stale_majority;
mod storm;
mod thundering_join;
mod wide_storm;
mod wrong_clock_restart;

use std::sync::LazyLock;
use std::time::Duration;

use crate::generator::{PlanBuilder, SeededRng};
use crate::plan::Plan;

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
    /// `storm`.
    pub fn plan(&self, seed: u64, nodes: usize, storm: Duration) -> Plan {
        let mut builder = PlanBuilder::new(self.name, seed, nodes.max(2), storm);
        (self.generate)(&mut builder);
        let mut plan = builder.finish();
        plan.calm_ms = plan.calm_ms.max(crate::checkers::time_to_judge_ms(&plan));
        plan
    }
}

/// The scenarios of release 0.1.2, `storm` first. The length is part of the type, so later ones are
/// only in [`all`].
pub const ALL: [Scenario; 24] = [
    storm::SCENARIO,
    split_brain::SCENARIO,
    flapping_link::SCENARIO,
    one_way_partition::SCENARIO,
    long_partition_past_grace::SCENARIO,
    rolling_deploy::SCENARIO,
    thundering_join::SCENARIO,
    dead_seed::SCENARIO,
    cold_restart::SCENARIO,
    snapshot_under_fire::SCENARIO,
    big_room::SCENARIO,
    clock_jump::SCENARIO,
    lock_race::SCENARIO,
    deadline_race::SCENARIO,
    reply_channel::SCENARIO,
    slow_subscriber::SCENARIO,
    hearsay::SCENARIO,
    half_broken_host::SCENARIO,
    cut_off::SCENARIO,
    heard_late::SCENARIO,
    flood::SCENARIO,
    first_read::SCENARIO,
    parting::SCENARIO,
    popped_twice::SCENARIO,
];

/// The scenarios that were added after release 0.1.2, `wide-storm` first.
const ADDED: &[Scenario] = &[
    wide_storm::SCENARIO,
    guarded_data::SCENARIO,
    full_shutdown::SCENARIO,
    wrong_clock_restart::SCENARIO,
    stale_majority::SCENARIO,
    deleted_counters::SCENARIO,
    crashes::SCENARIO,
    rejecting_firewall::SCENARIO,
    game_servers::SCENARIO,
    sliding_expiry::SCENARIO,
];

pub(crate) const DELETED_COUNTERS: &str = deleted_counters::SCENARIO.name;
pub(crate) const FULL_SHUTDOWN: &str = full_shutdown::SCENARIO.name;

/// The suffix of the variants that shrink internal limits. It is part of the name so that a saved
/// plan records it.
const KNOBS_SUFFIX: &str = "+knobs";

/// Separates the choice of firewalls from the other choices derived from the seed.
const REJECT_STREAM: u64 = 0x7265_6a65_6374;

/// The `+knobs` variant of each scenario, in the order of [`all`].
static VARIANTS: LazyLock<Vec<Scenario>> = LazyLock::new(|| {
    let variant = |base: &Scenario| Scenario {
        name: format!("{}{KNOBS_SUFFIX}", base.name).leak(),
        ..*base
    };
    all().map(variant).collect()
});

/// All scenarios, without their `+knobs` variants.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
    ALL.iter().chain(ADDED)
}

/// Finds a scenario by name.
pub fn by_name(name: &str) -> Option<&'static Scenario> {
    all()
        .chain(VARIANTS.iter())
        .find(|scenario| scenario.name == name)
}

/// A scenario's name without `+knobs`.
pub(crate) fn base_name(name: &str) -> &str {
    name.strip_suffix(KNOBS_SUFFIX).unwrap_or(name)
}

/// Whether the partitions and TCP filters of a plan reject packets instead of dropping them. It
/// follows from the scenario and the seed, because a saved plan has no field for it.
pub(crate) fn firewalls_reject(plan: &Plan) -> bool {
    let name = base_name(&plan.scenario);
    name == rejecting_firewall::SCENARIO.name
        || name == wide_storm::SCENARIO.name
            && SeededRng::new(plan.seed).fork(REJECT_STREAM).percent(50)
}

/// The scenario that a seed runs in a swarm by default, always as its `+knobs` variant. Three of
/// eight seeds are storms, and the other scenarios take turns.
pub fn of_seed(seed: u64) -> &'static Scenario {
    let index = match seed % 8 {
        0 | 4 => 0,
        2 => ALL.len(),
        6 => ALL.len() + 1 + (seed / 8) as usize % (ADDED.len() - 1),
        _ => 1 + (seed / 2) as usize % (ALL.len() - 1),
    };
    &VARIANTS[index]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::plan::{Event, FaultKind};

    const DURATION: Duration = Duration::from_mins(5);

    #[test]
    fn every_scenario_generates_valid_plans() {
        for scenario in all() {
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
        for scenario in all() {
            let plan = |seed| scenario.plan(seed, scenario.nodes, DURATION);
            assert_eq!(plan(1), plan(1), "{}", scenario.name);
            assert_ne!(plan(1).steps, plan(2).steps, "{}", scenario.name);
        }
    }

    #[test]
    fn a_variant_with_knobs_has_the_steps_and_settings_of_its_scenario() {
        for scenario in all() {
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
        for scenario in all() {
            let mut homes = std::collections::BTreeMap::new();
            for step in scenario.plan(3, scenario.nodes, DURATION).steps {
                if let Event::Ask { client, node, .. } = step.event {
                    assert_eq!(
                        *homes.entry(client).or_insert(node),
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
        let names: BTreeSet<&str> = (0..8 * ADDED.len() as u64)
            .map(|seed| base_name(of_seed(seed).name))
            .collect();
        assert_eq!(names, all().map(|scenario| scenario.name).collect());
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
    fn a_plan_survives_being_written_to_a_file() {
        for scenario in all() {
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
