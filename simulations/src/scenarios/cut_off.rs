//! One node at a time is repeatedly cut off, in one direction or both, while all nodes compete for the same locks and
//! counters. This covers unreachable home nodes, callers that retry after a lost reply, and views that revert.

use super::Scenario;
use super::races::race;
use crate::drawing::{Activity, Draft, Workload};
use crate::plan::HomeRequires;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "cut-off",
    about: "one node is partitioned away while all compete for the same locks and counters",
    nodes: 4,
    tell,
};

fn tell(draft: &mut Draft) {
    // With a majority, the guarantees of atomic commands hold at all times.
    draft.settings.home_requires = HomeRequires::Majority;
    draft.settings.latency_ms = draft.dice.one(&[(1, 10), (20, 60)]);
    Workload::of(1_000, &[(Activity::Rows, 2), (Activity::Owned, 1)]).draw(draft);
    // The guarantees of atomic commands do not depend on wall clocks.
    if draft.dice.percent(50) {
        draft.set_all_clocks(10_000);
    }
    for at in draft.moments(6_000, 10_000, 20_000) {
        let one = draft.dice.index(draft.nodes);
        let others: Vec<usize> = (0..draft.nodes).filter(|node| *node != one).collect();
        // Some cuts last until links and members time out, and others only until lease grants expire.
        let until = at + draft.dice.spread(800, 9_000);
        match draft.dice.below(4) {
            0 | 1 => draft.partition(at, until, &[one], &others),
            2 => draft.silence(at, until, &[one], &others),
            _ => draft.silence(at, until, &others, &[one]),
        }
    }
    race(draft);
}
