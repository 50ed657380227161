//! All nodes stop cleanly, one by one, and start again in some order while atomic commands continue.
//!
//! Whole nodes always have disks here, so the nodes that stopped first return with files that are out of date.

use super::Scenario;
use crate::drawing::{Draft, Workload};
use crate::plan::{HomeRequires, Via};

pub(super) const SCENARIO: Scenario =
    Scenario { name: "full-shutdown", about: "all nodes stop cleanly and start again in any order", nodes: 5, tell };

/// The first of the clients that draw tickets, one on each node.
const CLIENTS: u32 = 900;

fn tell(draft: &mut Draft) {
    if draft.dice.percent(75) {
        draft.settings.home_requires = HomeRequires::Majority;
    }
    Workload::of_everything(400).draw(draft);
    for at in draft.moments(3_000, 100, 500) {
        let node = draft.dice.index(draft.nodes);
        draft.command(at, CLIENTS + node as u32, node, Via::Homed, "INCRBY tickets 1");
    }
    for at in draft.moments(12_000, 70_000, 150_000) {
        draft.shut_down_all(at);
    }
}
