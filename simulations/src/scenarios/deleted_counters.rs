//! Counters are deleted while a node that keeps incrementing them is away, and both sides then merge snapshots. Only
//! the counters' tombstones say how much was deleted.

use super::Scenario;
use crate::drawing::{Activity, Draft, Workload};
use crate::plan::Via;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "deleted-counters",
    about: "counters are deleted while a node that increments them is away",
    nodes: 5,
    tell,
};

/// The first of the clients that count, one on each node.
const CLIENTS: u32 = 900;
const COUNTERS: u64 = 12;

fn tell(draft: &mut Draft) {
    draft.settings.oplog_bytes = 1_024;
    Workload::of(300, &[(Activity::Rows, 1)]).draw(draft);
    for at in draft.moments(10_000, 45_000, 90_000) {
        let mut others = draft.dice.shuffled(draft.nodes);
        let away = others.remove(0);
        let until = at + draft.dice.between(10_000, 30_000);
        draft.partition(at, until, &[away], &others);
        let command = |draft: &mut Draft, at, node: usize, words| {
            draft.command(at, CLIENTS + node as u32, node, Via::Shared, words);
        };
        for counter in 0..COUNTERS {
            let key = format!("score:{counter}");
            command(draft, at - 2_000 + counter, away, format!("INCRBY {key} 1000"));
            let deleted_at = at + draft.dice.between(1_000, 5_000);
            let deleter = draft.dice.one(&others);
            command(draft, deleted_at, deleter, format!("DEL {key}"));
            let counted_at = at + draft.dice.between(1_000, 5_000);
            command(draft, counted_at, away, format!("INCRBY {key} 1"));
        }
        // Overflow the logs of both sides.
        for node in [away, others[0]] {
            command(draft, at + 6_000, node, format!("SET filler:{node} {}", "x".repeat(2_048)));
        }
    }
}
