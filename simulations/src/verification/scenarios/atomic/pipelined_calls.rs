//! A node increments counters without waiting for the replies, while another leaves. If that
//! one leads, its successor learns of the leave later than the caller, so some calls reach it too early.

use crate::shared::generator::{ATOMIC_PREFIX, PlanBuilder};
use crate::shared::plan::{Fault, HandleKind};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "pipelined-calls",
    about: "a node pipelines atomic commands while the leader changes",
    nodes: 3,
    generate,
};

/// The number of counters in a burst.
const COUNTERS: u64 = 8;
const CALLS_PER_COUNTER: u64 = 40;
const CALL_INTERVAL_MS: u64 = 3;
const SLOW_LATENCY_MS: (u32, u32) = (20, 40);

fn generate(builder: &mut PlanBuilder) {
    builder.vary_home_requires();
    for (burst, at) in builder.moments(8_000, 5_000, 8_000).into_iter().enumerate() {
        let nodes = builder.rng.shuffled(builder.nodes);
        let (caller, leaving) = (nodes[0], nodes[1]);
        let usual = builder.settings.latency_ms;
        for &to in &nodes[2..] {
            for (at, (min_ms, max_ms)) in [(at, SLOW_LATENCY_MS), (at + 500, usual)] {
                let delay = Fault::Delay {
                    from: leaving,
                    to,
                    min_ms,
                    max_ms,
                };
                builder.fault(at, delay);
            }
        }
        builder.redeploy(at + 10, at + 1_000, leaving);
        // A client has one request at a time, so each call has its own.
        let first_client = caller as u64 * COUNTERS * CALLS_PER_COUNTER;
        for call in 0..COUNTERS * CALLS_PER_COUNTER {
            let (turn, counter) = (call / COUNTERS, call % COUNTERS);
            builder.command(
                at + CALL_INTERVAL_MS * turn,
                (first_client + call) as u32,
                caller,
                HandleKind::Atomic,
                format!("INCRBY {ATOMIC_PREFIX}:{burst}:{counter} 1"),
            );
        }
    }
}
