//! A node's outgoing traffic is repeatedly blocked until it is marked Down, and then restored to
//! all its peers except one.
//!
//! If it was the leader, the peers that it reaches again have just elected another.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::Fault;
use crate::verification::scenarios::Scenario;
use crate::verification::scenarios::atomic::races::add_races;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "heard-late",
    about: "a one-way partition heals later for one node than for the others, while all compete \
            for the same locks and counters",
    nodes: 5,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    builder.settings.latency_ms = builder.rng.one(&[(1, 10), (20, 60)]);
    Workload::of(1_000, &[(Activity::Entries, 2), (Activity::Owned, 1)]).draw(builder);
    for at in builder.moments(6_000, 9_000, 15_000) {
        let order = builder.rng.shuffled(builder.nodes);
        let (muted, late, others) = (order[0], order[1], &order[2..]);
        let until = at + builder.rng.between(3_500, 6_000);
        builder.silence(at, until, &[muted], others);
        let later = until + builder.rng.between(500, 2_500);
        builder.silence(at, later, &[muted], &[late]);
        // Delay the late peer's writes on their way to the muted node.
        let delay_ms = builder.rng.between(100, 900) as u32;
        builder.fault(
            at,
            Fault::Delay {
                from: late,
                to: muted,
                min_ms: delay_ms,
                max_ms: delay_ms + 100,
            },
        );
        // Also delay the other nodes' traffic to the late peer.
        let delay_ms = builder.rng.between(1, 300) as u32;
        for &other in others {
            builder.fault(
                at,
                Fault::Delay {
                    from: other,
                    to: late,
                    min_ms: delay_ms / 2,
                    max_ms: delay_ms,
                },
            );
        }
        let (min_ms, max_ms) = builder.settings.latency_ms;
        let of_others = others.iter().map(|other| (*other, late));
        for (from, to) in std::iter::once((late, muted)).chain(of_others) {
            builder.fault(
                later + 1_000,
                Fault::Delay {
                    from,
                    to,
                    min_ms,
                    max_ms,
                },
            );
        }
    }
    add_races(builder);
}
