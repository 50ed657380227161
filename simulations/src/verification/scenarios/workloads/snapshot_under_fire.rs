//! Logs are so short that a node that misses writes must load a snapshot, while all nodes write and
//! connections break.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::{Fault, HandleKind};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "snapshot-under-fire",
    about: "snapshots are loaded while all nodes write and links fail",
    nodes: 4,
    generate,
};

/// Enough entries for a snapshot of several chunks.
const ENTRIES: u64 = 2_000;
const LOADER: u32 = 900;

fn generate(builder: &mut PlanBuilder) {
    builder.settings.oplog_bytes = builder.rng.spread(1_024, 8_192) as usize;
    for batch in 0..ENTRIES / 100 {
        let members: Vec<String> = (0..100)
            .map(|entry| format!("r{}", batch * 100 + entry))
            .collect();
        builder.command(
            1_500 + batch * 50,
            LOADER,
            0,
            HandleKind::Shared,
            format!("SADD room:0 {}", members.join(" ")),
        );
    }
    let mix = [
        (Activity::Entries, 6),
        (Activity::Clashes, 3),
        (Activity::Owned, 2),
        (Activity::Expiries, 1),
    ];
    Workload::of(120, &mix).draw(builder);
    for at in builder.moments(10_000, 10_000, 30_000) {
        let node = builder.rng.index(builder.nodes);
        let until = at + builder.rng.spread(500, 12_000);
        if builder.rng.percent(50) {
            builder.restart(at, until, node);
        } else {
            let others: Vec<usize> = (0..builder.nodes).filter(|other| *other != node).collect();
            builder.partition(at, until, &[node], &others);
        }
        if builder.rng.percent(60) {
            for from in (0..builder.nodes).filter(|from| *from != node) {
                builder.fault(until - 1, Fault::BreakSnapshot { from, to: node });
            }
        }
    }
}
