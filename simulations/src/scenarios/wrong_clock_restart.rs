//! One node at a time restarts with a wrong clock, while the cluster holds sessions that are far from expiring.

use super::Scenario;
use crate::drawing::{Activity, Draft, Workload};
use crate::plan::Via;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "wrong-clock-restart",
    about: "a node boots with a clock that is wrong by minutes or hours",
    nodes: 5,
    tell,
};

/// The first of the clients that write and read sessions, one on each node.
const CLIENTS: u32 = 900;
const SESSIONS: u64 = 40;

fn tell(draft: &mut Draft) {
    Workload::of(600, &[(Activity::Rows, 2), (Activity::Expiries, 2), (Activity::Exchanges, 1)]).draw(draft);
    for (number, at) in draft.moments(4_000, 50, 350).into_iter().enumerate() {
        let node = draft.dice.index(draft.nodes);
        let session = draft.dice.below(SESSIONS);
        let words = if draft.dice.percent(if at < 15_000 { 90 } else { 10 }) {
            format!("SETEX session:{session} 3600 {number}")
        } else {
            format!("GET session:{session}")
        };
        draft.command(at, CLIENTS + node as u32, node, Via::Shared, words);
    }
    for at in draft.moments(16_000, 32_000, 50_000) {
        draft.restart_with_wrong_clock(at, at + 20_000);
    }
}
