//! A node is repeatedly muted until it is marked Down, and then reaches all its peers except one. Those peers have just
//! granted leases to a view without it, and it now requests a lease as a home node.

use super::Scenario;
use super::races::race;
use crate::drawing::{Activity, Draft, Workload};
use crate::plan::{Fault, HomeRequires};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "heard-late",
    about: "a one-way partition heals later for one node than for the others, while all compete for the same locks and \
        counters",
    nodes: 5,
    tell,
};

fn tell(draft: &mut Draft) {
    // With a majority, the guarantees of atomic commands hold at all times.
    draft.settings.home_requires = HomeRequires::Majority;
    draft.settings.latency_ms = draft.dice.one(&[(1, 10), (20, 60)]);
    Workload::of(1_000, &[(Activity::Rows, 2), (Activity::Owned, 1)]).draw(draft);
    for at in draft.moments(6_000, 9_000, 15_000) {
        let order = draft.dice.shuffled(draft.nodes);
        let (one, late, others) = (order[0], order[1], &order[2..]);
        let until = at + draft.dice.between(3_500, 6_000);
        draft.silence(at, until, &[one], others);
        let later = until + draft.dice.between(500, 2_500);
        draft.silence(at, later, &[one], &[late]);
        // Delay the late peer's writes on their way to the muted node.
        let slow = draft.dice.between(100, 900) as u32;
        draft.fault(at, Fault::Delay { from: late, to: one, min_ms: slow, max_ms: slow + 100 });
        // Also delay the other nodes' traffic to the late peer.
        let slow = draft.dice.between(1, 300) as u32;
        for &other in others {
            draft.fault(at, Fault::Delay { from: other, to: late, min_ms: slow / 2, max_ms: slow });
        }
        let (min_ms, max_ms) = draft.settings.latency_ms;
        let of_others = others.iter().map(|other| (*other, late));
        for (from, to) in std::iter::once((late, one)).chain(of_others) {
            draft.fault(later + 1_000, Fault::Delay { from, to, min_ms, max_ms });
        }
    }
    race(draft);
}
