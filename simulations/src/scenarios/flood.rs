//! Large messages are published faster than a slow link can carry them. The peer's queue must stay bounded and ordered,
//! and drop the excess.

use super::Scenario;
use crate::drawing::{Activity, Draft, Workload};
use crate::plan::{Ask, Fault, Via};

pub(super) const SCENARIO: Scenario =
    Scenario { name: "flood", about: "more is published than a slow link can carry", nodes: 3, tell };

/// The first of the subscribers and of the publishers, one for each node.
const SUBSCRIBERS: u32 = 900;
const PUBLISHERS: u32 = 950;
/// The number and size of the messages in a flood. Together they exceed the buffers of a connection and its link, so
/// messages reach the peer's queue.
const MESSAGES: u64 = 40;
const BYTES: usize = 160 * 1024;

fn tell(draft: &mut Draft) {
    draft.settings.peer_queue_bytes = draft.dice.spread(2 * BYTES as u64, 8 * BYTES as u64) as usize;
    Workload::of(1_000, &[(Activity::Rows, 2), (Activity::Topics, 1)]).draw(draft);
    for node in 0..draft.nodes {
        draft.ask(1_500, SUBSCRIBERS + node as u32, node, Ask::Subscribe { topic: "flood".to_owned() });
    }
    let filling = "x".repeat(BYTES);
    for (flood, at) in draft.moments(8_000, 40_000, 80_000).into_iter().enumerate() {
        let from = draft.dice.index(draft.nodes);
        let to = (from + 1) % draft.nodes;
        let client = PUBLISHERS + from as u32;
        let bytes_per_second = draft.dice.spread(1_000, 50_000) as u32;
        draft.fault(at, Fault::Narrow { from, to, bytes_per_second });
        draft.fault(at + 6_000, Fault::Widen { from, to });
        for message in 0..MESSAGES {
            let words = format!("PUBLISH flood {client}.{flood}.{message}.{filling}");
            draft.command(at + 1_000 + message * 60, client, from, Via::Shared, words);
        }
    }
}
