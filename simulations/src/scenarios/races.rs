//! Concurrent requests from all nodes for the same locks and counters, which expose a key that has two home nodes.

use crate::drawing::Draft;
use crate::plan::Via;

/// The number of counters. Several are used to spread them over the home nodes.
const COUNTERS: u64 = 4;
/// The first of the racing clients. Each node has many, so that new requests start while others are pending.
const RACERS: u64 = 900;
const RACERS_OF_NODE: u64 = 40;

/// Adds races for locks and counters until the end of the fault phase.
pub(super) fn race(draft: &mut Draft) {
    for (race, at) in draft.moments(5_000, 150, 500).into_iter().enumerate() {
        let (turn, counter) = (race as u64 % RACERS_OF_NODE, race as u64 % COUNTERS);
        for node in 0..draft.nodes {
            let client = (RACERS + node as u64 * RACERS_OF_NODE + turn) as u32;
            let at = at + draft.dice.below(100);
            if race % 3 == 0 {
                draft.command(at, client, node, Via::Homed, format!("INCRBY homed:{counter} 1"));
            } else {
                // Each lock is acquired once and never released.
                draft.command(at, client, node, Via::Shared, format!("SET lock:race{race} {client}.{race} NX"));
            }
        }
    }
}
