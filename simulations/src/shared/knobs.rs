//! Chooses the internal limits that a plan's nodes run with.
//!
//! The choice follows from the plan's seed and scenario name, so a saved plan needs no field for
//! it. Each limit that can be shrunk (a *knob*) has its own random stream, derived from its name:
//! adding or renaming one changes neither the others nor the plan's steps.

use headcount_cluster::primitives::knobs::Knob;
use xxhash_rust::xxh3::xxh3_64;

use crate::shared::bandwidth;
use crate::shared::generator::SeededRng;
use crate::shared::plan::Plan;

/// The suffix of the scenarios that shrink internal limits. It is part of the name so that a saved
/// plan records it.
pub(crate) const KNOBS_SUFFIX: &str = "+knobs";

/// The only scenario in which tombstones may be evicted.
pub(crate) const DELETED_COUNTERS: &str = "deleted-counters";

/// The scenarios whose firewalls reject packets: always, and for half of the seeds.
pub(crate) const REJECTING_FIREWALL: &str = "rejecting-firewall";
pub(crate) const WIDE_STORM: &str = "wide-storm";

/// Separates the choice of firewalls from the other choices derived from the seed.
const REJECT_STREAM: u64 = 0x7265_6a65_6374;

/// Each knob, with its least and greatest value. Every guarantee must hold throughout these ranges.
const RANGES: [(Knob, u64, u64); 33] = [
    // Longer than the generated partitions, because the guarantees exclude partitions that outlast
    // it.
    (Knob::TombstoneRetentionSeconds, 240, 480),
    (Knob::BulkQueueBytes, 64, 4_096),
    (Knob::CallDependencies, 1, 2),
    (Knob::CausalityBuckets, 1, 8),
    (Knob::SnapshotChunkEntries, 2, 64),
    (Knob::ComparisonPauseRounds, 5, 100),
    (Knob::FallbackMessages, 2, 16),
    (Knob::FencedOrigins, 16, 64),
    (Knob::FoldedContributions, 1, 4),
    (Knob::FrameTargetBytes, 40, 4_096),
    (Knob::OpBufferBytes, 32, 4_096),
    (Knob::JournalPageBytes, 32, 4_096),
    (Knob::CachedMembers, 1, 8),
    (Knob::LogRetentionRounds, 2, 20),
    (Knob::LogSegmentBytes, 32, 4_096),
    (Knob::MissedTopics, 1, 4),
    (Knob::ParkedCommands, 2, 16),
    (Knob::PartBytes, 8, 64),
    (Knob::OvertakingBytes, 32, 4_096),
    (Knob::QueuedEvents, 1, 16),
    (Knob::QueuedFrames, 64, 1_024),
    (Knob::OpBatchBytes, 4, 256),
    (Knob::ObservedCounts, 1, 4),
    (Knob::SliceEntries, 2, 32),
    (Knob::StreamQueueBytes, 128, 4_096),
    (Knob::StreamTurnBytes, 32, 4_096),
    (Knob::ResweepBytes, 64, 4_096),
    (Knob::PoppedElements, 16, 128),
    (Knob::UncountedItems, 1, 8),
    (Knob::UncachedEntries, 1, 4),
    (Knob::WatchedEntries, 1, 8),
    (Knob::BusyChangesPercent, 1, 4),
    (Knob::OpsPerSample, 1, 16),
];

/// The share of knobs that a seed sets, in percent. Some seeds keep all production limits.
const SHARES_PERCENT: [u64; 5] = [0, 10, 25, 50, 75];

/// A scenario's name without `+knobs`.
pub(crate) fn base_name(name: &str) -> &str {
    name.strip_suffix(KNOBS_SUFFIX).unwrap_or(name)
}

/// Whether the partitions and TCP filters of a plan reject packets instead of dropping them. It
/// follows from the scenario and the seed, because a saved plan has no field for it.
pub(crate) fn firewalls_reject(plan: &Plan) -> bool {
    let name = base_name(&plan.scenario);
    name == REJECTING_FIREWALL
        || name == WIDE_STORM && SeededRng::new(plan.seed).fork(REJECT_STREAM).percent(50)
}

/// The knobs of a plan. There are none unless its scenario is a `+knobs` variant. A plan with a
/// bandwidth has none either, because tiny frames and buffers waste the bytes that it counts.
pub(crate) fn for_plan(plan: &Plan) -> Vec<(Knob, usize)> {
    let scenario = base_name(&plan.scenario);
    if scenario == plan.scenario || bandwidth::of_plan(plan).is_some() {
        return Vec::new();
    }
    let stream = |name: &str| SeededRng::new(plan.seed).fork(xxh3_64(name.as_bytes()));
    let share = stream("share").one(&SHARES_PERCENT);
    let mut knobs = Vec::new();
    for (knob, min, max) in RANGES {
        let mut rng = stream("knobs").fork(knob as u64);
        if rng.percent(share) {
            // In the end all nodes call the leader at once, and none of those calls may be
            // refused.
            let floor = if knob == Knob::ParkedCommands {
                plan.nodes
            } else {
                0
            };
            knobs.push((knob, floor.max(rng.spread(min, max) as usize)));
        }
    }
    // Evicting tombstones suspends guarantees, so it is confined to one scenario. The comparison
    // must then repair the differences before the run ends.
    let mut rng = stream("tombstones");
    if scenario == DELETED_COUNTERS && rng.percent(50) {
        knobs.retain(|(knob, _)| {
            ![
                Knob::ComparisonPauseRounds,
                Knob::SnapshotChunkEntries,
                Knob::FrameTargetBytes,
            ]
            .contains(knob)
        });
        knobs.push((Knob::ComparisonPauseRounds, 10));
        knobs.push((Knob::TombstoneBytes, rng.spread(64, 400) as usize));
    }
    knobs
}

/// Whether a plan's nodes have so little room for counter tombstones that they evict some that are
/// still needed.
pub(crate) fn evicts_tombstones(plan: &Plan) -> bool {
    for_plan(plan)
        .iter()
        .any(|(knob, _)| *knob == Knob::TombstoneBytes)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use headcount::Error;
    use headcount::presence::TryAgain;
    use headcount_cluster::primitives::knobs::KnobGuard;

    use super::*;
    use crate::verification::core::CoreWorld;
    use crate::verification::play::play;
    use crate::verification::scenarios;
    use crate::verification::trial::{Trial, WorldKind};

    fn plan(scenario: &str, seed: u64) -> Plan {
        scenarios::by_name(scenario)
            .unwrap()
            .plan(seed, 3, Duration::from_secs(10))
    }

    #[test]
    fn only_variants_have_knobs_and_a_swarm_sets_each_of_them() {
        assert!((0..50).all(|seed| for_plan(&plan("deleted-counters", seed)).is_empty()));
        let set = (0..50).flat_map(|seed| for_plan(&plan("deleted-counters+knobs", seed)));
        let set: BTreeSet<Knob> = set.map(|(knob, _)| knob).collect();
        assert_eq!(set.len(), Knob::OpsPerSample as usize + 1);
    }

    #[test]
    fn a_call_that_an_overloaded_home_node_refuses_may_be_retried() {
        let _knobs = KnobGuard::set(&[(Knob::ParkedCommands, 1)]);
        let plan = Plan {
            nodes: 5,
            steps: Vec::new(),
            calm_ms: 12_000,
            ..plan("lock-race", 1)
        };
        let history = play(
            &plan,
            &mut CoreWorld::new(plan.seed, plan.nodes, &plan.settings),
        );
        let errors: Vec<Error> = history
            .requests
            .into_iter()
            .filter_map(|request| request.answer?.1.err())
            .collect();
        assert!(errors.len() > 1, "{errors:?}");
        assert!(
            errors
                .iter()
                .all(|error| *error == Error::TryAgain(TryAgain::Overloaded)),
            "{errors:?}"
        );
    }

    #[test]
    fn knobs_reach_the_nodes_in_both_worlds() {
        let has_small_parts = |seed: &u64| {
            for_plan(&plan("storm+knobs", *seed))
                .iter()
                .any(|(knob, value)| *knob == Knob::PartBytes && *value < 16)
        };
        let seed = (0..1_000).find(has_small_parts).unwrap();
        for world in [WorldKind::Core, WorldKind::Full] {
            let hash = |scenario| {
                Trial::of(
                    &Plan {
                        calm_ms: 8_000,
                        ..plan(scenario, seed)
                    },
                    world,
                )
                .history
                .unwrap()
                .trace_hash
            };
            assert_ne!(
                hash("reply-channel+knobs"),
                hash("reply-channel"),
                "{world}"
            );
        }
    }
}
