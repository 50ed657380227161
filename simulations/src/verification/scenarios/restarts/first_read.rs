//! Restarted nodes are read as soon as they report ready, with high latency to their peers, to
//! expose missing data.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::HandleKind;
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "first-read",
    about: "a starting node is read from immediately",
    nodes: 4,
    generate,
};

/// The client that fills a room, and the first of the clients that read it, one for each node.
const LOADER: u32 = 900;
const FIRST_READER: u32 = 950;
/// Enough entries for a snapshot of several chunks.
const ENTRIES: u64 = 1_200;
/// For how long, and how often, a restarted node is read.
const READ_FOR_MS: u64 = 2_000;
const READ_EVERY_MS: u64 = 25;

fn generate(builder: &mut PlanBuilder) {
    builder.settings.latency_ms = builder.rng.one(&[(1, 10), (5, 60), (40, 120)]);
    if builder.rng.percent(70) {
        builder.settings.oplog_bytes = builder.rng.spread(1_024, 8_192) as usize;
    }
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
    // The reads use a small set, because checking replies for the large one would be slow.
    builder.command(1_400, LOADER, 0, HandleKind::Shared, "SADD room:1 a b c");
    Workload::of(300, &[(Activity::Entries, 3), (Activity::Owned, 1)]).draw(builder);
    for at in builder.moments(12_000, 15_000, 30_000) {
        let node = builder.rng.index(builder.nodes);
        let until = at + builder.rng.spread(500, 8_000);
        if builder.rng.percent(50) {
            builder.redeploy(at, until, node);
        } else {
            builder.restart(at, until, node);
        }
        for after in (0..READ_FOR_MS).step_by(READ_EVERY_MS as usize) {
            builder.command(
                until + after,
                FIRST_READER + node as u32,
                node,
                HandleKind::Shared,
                "SMEMBERS room:1",
            );
        }
    }
}
