//! Counters are deleted while a node that keeps incrementing them is partitioned, and both sides
//! then merge snapshots. Only the counters' tombstones say how much was deleted.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::knobs::DELETED_COUNTERS;
use crate::shared::plan::HandleKind;
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: DELETED_COUNTERS,
    about: "counters are deleted while a node that increments them is partitioned",
    nodes: 5,
    generate,
};

/// The first of the clients that increment and delete counters, one on each node.
const FIRST_CLIENT: u32 = 900;
const COUNTERS: u64 = 12;

fn generate(builder: &mut PlanBuilder) {
    builder.settings.oplog_bytes = 1_024;
    Workload::of(300, &[(Activity::Entries, 1)]).draw(builder);
    for at in builder.moments(10_000, 45_000, 90_000) {
        let mut others = builder.rng.shuffled(builder.nodes);
        let isolated = others.remove(0);
        let until = at + builder.rng.between(10_000, 30_000);
        builder.partition(at, until, &[isolated], &others);
        let command = |builder: &mut PlanBuilder, at, node: usize, args| {
            builder.command(
                at,
                FIRST_CLIENT + node as u32,
                node,
                HandleKind::Shared,
                args,
            );
        };
        for counter in 0..COUNTERS {
            let key = format!("score:{counter}");
            command(
                builder,
                at - 2_000 + counter,
                isolated,
                format!("INCRBY {key} 1000"),
            );
            let deleted_at = at + builder.rng.between(1_000, 5_000);
            let deleter = builder.rng.one(&others);
            command(builder, deleted_at, deleter, format!("DEL {key}"));
            let counted_at = at + builder.rng.between(1_000, 5_000);
            command(builder, counted_at, isolated, format!("INCRBY {key} 1"));
        }
        // Overflow the logs of both sides.
        for node in [isolated, others[0]] {
            command(
                builder,
                at + 6_000,
                node,
                format!("SET filler:{node} {}", "x".repeat(2_048)),
            );
        }
    }
}
