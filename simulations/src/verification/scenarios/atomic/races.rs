//! Concurrent requests from all nodes for the same locks and counters, which expose two leaders
//! at once.

use crate::shared::generator::{ATOMIC_PREFIX, PlanBuilder};
use crate::shared::plan::HandleKind;

/// The number of counters.
const COUNTERS: u64 = 4;
/// The first of the racing clients. Each node has many, so that new requests start while others are
/// pending.
const FIRST_RACER: u64 = 900;
const RACERS_PER_NODE: u64 = 40;

/// Adds races for locks and counters until the end of the fault phase.
pub(crate) fn add_races(builder: &mut PlanBuilder) {
    for (race, at) in builder.moments(5_000, 150, 500).into_iter().enumerate() {
        let (turn, counter) = (race as u64 % RACERS_PER_NODE, race as u64 % COUNTERS);
        for node in 0..builder.nodes {
            let client = (FIRST_RACER + node as u64 * RACERS_PER_NODE + turn) as u32;
            let at = at + builder.rng.below(100);
            if race % 3 == 0 {
                builder.command(
                    at,
                    client,
                    node,
                    HandleKind::Atomic,
                    format!("INCRBY {ATOMIC_PREFIX}:{counter} 1"),
                );
            } else {
                // Each lock is acquired once and never released.
                builder.command(
                    at,
                    client,
                    node,
                    HandleKind::Shared,
                    format!("SET lock:race{race} {client}.{race} NX"),
                );
            }
        }
    }
}
