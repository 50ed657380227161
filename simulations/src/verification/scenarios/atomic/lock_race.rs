//! All nodes compete for the same lock, counter or queue element at the same moment, while the
//! leader fails over.

use crate::shared::generator::{ATOMIC_PREFIX, Activity, PlanBuilder, Workload};
use crate::shared::plan::HandleKind;
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "lock-race",
    about: "all nodes compete for the same locks, counters and jobs at the same moment",
    nodes: 5,
    generate,
};

/// The first of the racing clients, one for each node.
const FIRST_RACER: u32 = 900;

fn generate(builder: &mut PlanBuilder) {
    builder.vary_home_requires();
    Workload::of(
        400,
        &[
            (Activity::Atomic, 4),
            (Activity::Queues, 4),
            (Activity::Entries, 1),
        ],
    )
    .draw(builder);
    for (race, at) in builder
        .moments(5_000, 2_000, 10_000)
        .into_iter()
        .enumerate()
    {
        // Each lock is acquired once and never released.
        let args = |node: usize| match race % 3 {
            0 => (
                HandleKind::Shared,
                format!(
                    "SET lock:race{race} {}.{race} NX",
                    FIRST_RACER + node as u32
                ),
            ),
            1 => (HandleKind::Atomic, format!("INCRBY {ATOMIC_PREFIX}:0 1")),
            _ => (HandleKind::Shared, "LPOP queue:0".to_owned()),
        };
        for node in 0..builder.nodes {
            let (via, args) = args(node);
            let at = at + builder.rng.below(3);
            builder.command(at, FIRST_RACER + node as u32, node, via, args);
        }
    }
    for at in builder.moments(20_000, 20_000, 60_000) {
        let node = builder.rng.index(builder.nodes);
        let until = at + builder.rng.spread(500, 20_000);
        match builder.rng.below(4) {
            0 => builder.restart(at, until, node),
            1 => builder.redeploy(at, until, node),
            2 => builder.pause(at, until, node),
            _ => {
                let (one, other) = builder.parts();
                builder.partition(at, until, &one, &other);
            }
        }
    }
}
