//! Restarted nodes are read as soon as they report ready, with high latency to their peers, to expose missing data.

use super::Scenario;
use crate::drawing::{Activity, Draft, Workload};
use crate::plan::Via;

pub(super) const SCENARIO: Scenario =
    Scenario { name: "first-read", about: "a starting node is read from immediately", nodes: 4, tell };

/// The client that fills a room, and the first of the clients that read it, one for each node.
const LOADER: u32 = 900;
const READERS: u32 = 950;
/// Enough entries for a snapshot of several chunks.
const ROWS: u64 = 1_200;
/// For how long, and how often, a restarted node is read.
const READ_FOR_MS: u64 = 2_000;
const READ_EVERY_MS: u64 = 25;

fn tell(draft: &mut Draft) {
    draft.settings.latency_ms = draft.dice.one(&[(1, 10), (5, 60), (40, 120)]);
    if draft.dice.percent(70) {
        draft.settings.oplog_bytes = draft.dice.spread(1_024, 8_192) as usize;
    }
    for batch in 0..ROWS / 100 {
        let members: Vec<String> = (0..100).map(|row| format!("r{}", batch * 100 + row)).collect();
        draft.command(1_500 + batch * 50, LOADER, 0, Via::Shared, format!("SADD room:0 {}", members.join(" ")));
    }
    // The reads use a small set, because checking replies for the large one would be slow.
    draft.command(1_400, LOADER, 0, Via::Shared, "SADD room:1 a b c");
    Workload::of(300, &[(Activity::Rows, 3), (Activity::Owned, 1)]).draw(draft);
    for at in draft.moments(12_000, 15_000, 30_000) {
        let node = draft.dice.index(draft.nodes);
        let until = at + draft.dice.spread(500, 8_000);
        if draft.dice.percent(50) {
            draft.redeploy(at, until, node);
        } else {
            draft.restart(at, until, node);
        }
        for after in (0..READ_FOR_MS).step_by(READ_EVERY_MS as usize) {
            draft.command(until + after, READERS + node as u32, node, Via::Shared, "SMEMBERS room:1");
        }
    }
}
