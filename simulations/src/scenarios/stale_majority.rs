//! One node misses some atomic results. Then half of the others restart while the rest are paused, so a majority is
//! reachable in which no node has those results.

use super::Scenario;
use crate::drawing::{Activity, Draft, Workload};
use crate::plan::{Fault, HomeRequires, Via};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "stale-majority",
    about: "restarted nodes meet one that has missed results, while the others are paused",
    nodes: 5,
    tell,
};

/// The first of the clients that draw tickets, one on each node.
const CLIENTS: u32 = 900;

/// The first nodes are the seeds. Restarted nodes must reach one, or they form a cluster of their own.
const SEED_NODES: usize = 3;

fn tell(draft: &mut Draft) {
    draft.settings.home_requires = HomeRequires::Majority;
    draft.settings.grace_ms = draft.dice.one(&[10_000, 60_000]);
    Workload::of(500, &[(Activity::Homes, 2), (Activity::Queues, 2), (Activity::Rows, 1)]).draw(draft);
    for at in draft.moments(3_000, 200, 800) {
        let node = draft.dice.index(draft.nodes);
        draft.command(at, CLIENTS + node as u32, node, Via::Homed, "INCRBY tickets 1");
    }
    for at in draft.moments(12_000, 70_000, 120_000) {
        let stale = draft.dice.index(draft.nodes.min(SEED_NODES));
        let mut others = draft.dice.shuffled(draft.nodes);
        others.retain(|node| *node != stale);
        let (restarted, paused) = others.split_at(draft.nodes / 2);
        let crash_at = at + draft.dice.between(6_000, 12_000);
        let resume_at = crash_at + draft.dice.between(15_000, 30_000);
        draft.partition(at, crash_at + 100, &[stale], restarted);
        draft.partition(at, resume_at, &[stale], paused);
        for &node in restarted {
            draft.fault(crash_at, Fault::Crash { node });
            let start_at = crash_at + draft.dice.between(200, 3_000);
            draft.fault(start_at, Fault::Start { node });
        }
        for &node in paused {
            draft.pause(crash_at, resume_at, node);
        }
    }
}
