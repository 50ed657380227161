//! One node misses some atomic results. Then half of the others restart while the rest are paused,
//! so a majority is reachable in which no node has those results.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::SEED_NODES;
use crate::shared::plan::{Fault, HandleKind};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "stale-majority",
    about: "restarted nodes meet one that has missed results, while the others are paused",
    nodes: 5,
    generate,
};

/// The first of the clients that increment the ticket counter, one on each node.
const FIRST_CLIENT: u32 = 900;

fn generate(builder: &mut PlanBuilder) {
    builder.settings.grace_ms = builder.rng.one(&[10_000, 60_000]);
    Workload::of(
        500,
        &[
            (Activity::Atomic, 2),
            (Activity::Queues, 2),
            (Activity::Entries, 1),
        ],
    )
    .draw(builder);
    for at in builder.moments(3_000, 200, 800) {
        let node = builder.rng.index(builder.nodes);
        builder.command(
            at,
            FIRST_CLIENT + node as u32,
            node,
            HandleKind::Atomic,
            "INCRBY tickets 1",
        );
    }
    for at in builder.moments(12_000, 70_000, 120_000) {
        // It is a seed, so that the restarted nodes reach it.
        let stale = builder.rng.index(builder.nodes.min(SEED_NODES));
        let mut others = builder.rng.shuffled(builder.nodes);
        others.retain(|node| *node != stale);
        let (restarted, paused) = others.split_at(builder.nodes / 2);
        let crash_at = at + builder.rng.between(6_000, 12_000);
        let resume_at = crash_at + builder.rng.between(15_000, 30_000);
        builder.partition(at, crash_at + 100, &[stale], restarted);
        builder.partition(at, resume_at, &[stale], paused);
        for &node in restarted {
            builder.fault(crash_at, Fault::Crash { node });
            let start_at = crash_at + builder.rng.between(200, 3_000);
            builder.fault(start_at, Fault::Start { node });
        }
        for &node in paused {
            builder.pause(crash_at, resume_at, node);
        }
    }
}
