//! One node at a time is repeatedly cut off, in one direction or both, while all nodes compete for
//! the same locks and counters. This covers an unreachable leader, callers that retry after a lost
//! reply, and elections that a heal interrupts.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::verification::scenarios::Scenario;
use crate::verification::scenarios::atomic::races::add_races;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "cut-off",
    about: "one node is partitioned away while all compete for the same locks and counters",
    nodes: 4,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    builder.settings.latency_ms = builder.rng.one(&[(1, 10), (20, 60)]);
    Workload::of(1_000, &[(Activity::Entries, 2), (Activity::Owned, 1)]).draw(builder);
    // The guarantees of atomic commands do not depend on wall clocks.
    if builder.rng.percent(50) {
        builder.set_all_clocks(10_000);
    }
    for at in builder.moments(6_000, 10_000, 20_000) {
        let isolated = builder.rng.index(builder.nodes);
        let others: Vec<usize> = (0..builder.nodes)
            .filter(|node| *node != isolated)
            .collect();
        // Some cuts last until links and members time out, and others end before the
        // failure is detected.
        let until = at + builder.rng.spread(800, 9_000);
        match builder.rng.below(4) {
            0 | 1 => builder.partition(at, until, &[isolated], &others),
            2 => builder.silence(at, until, &[isolated], &others),
            _ => builder.silence(at, until, &others, &[isolated]),
        }
    }
    add_races(builder);
}
