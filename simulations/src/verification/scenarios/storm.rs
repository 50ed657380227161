//! Everything is random: each seed has its own fault classes, severities, workload and settings.

use super::Scenario;
use crate::shared::generator::{FaultProfile, PlanBuilder, Workload};
use crate::shared::plan::HandleKind;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "storm",
    about: "each seed generates a random mix of faults, clients and settings",
    nodes: 5,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    let max_grace_ms = (builder.storm_ms / 3).clamp(8_000, 120_000);
    builder.settings.grace_ms = builder.rng.spread(5_000, max_grace_ms);
    builder.vary_home_requires();
    let rng = &mut builder.rng;
    let settings = &mut builder.settings;
    // Low limits cause snapshots instead of log repair, gaps and rejected requests.
    if rng.percent(35) {
        settings.oplog_bytes = rng.spread(1_024, 16_384) as usize;
    }
    // In a short run, few subscribers stop reading for long, so small queues are needed more often.
    let is_short = builder.storm_ms < 300_000;
    if rng.percent(if is_short { 60 } else { 25 }) {
        settings.subscriber_queue = rng.spread(2, 64) as usize;
    }
    if rng.percent(25) {
        settings.peer_queue_bytes = rng.spread(1_024, 16_384) as usize;
    }
    // Limits so low that concurrent requests reach them. They use a separate generator, so they do
    // not affect the rest of a seed's plan.
    let mut limit_rng = rng.fork(2);
    if limit_rng.percent(35) {
        settings.max_subscriptions = limit_rng.between(1, 3) as usize;
        settings.max_atomic_calls = limit_rng.between(1, 2) as usize;
        settings.max_blocked_pops = limit_rng.between(1, 2) as usize;
    }
    let is_memory_limited = rng.percent(15);
    if is_memory_limited {
        settings.max_memory_bytes = MIN_MEMORY_BYTES;
    }
    settings.latency_ms = rng.one(&[(1, 2), (1, 10), (5, 60), (40, 120)]);
    let faults = FaultProfile::random(rng, builder.storm_ms);
    let workload = Workload::random(rng, builder.storm_ms);
    faults.draw(builder);
    workload.draw(builder);
    if is_memory_limited {
        fill_memory(builder);
    }
}

/// The lowest memory limit that a node accepts, in bytes.
const MIN_MEMORY_BYTES: usize = 1024 * 1024;
/// The first of the clients that fill the memory, one for each node.
const FIRST_FILLER: u32 = 900;

/// Fills the memory, and occasionally frees some.
fn fill_memory(builder: &mut PlanBuilder) {
    let value = "x".repeat(16 * 1024);
    let longest_gap_ms = (builder.storm_ms / 150).clamp(300, 2_000);
    for at in builder.moments(3_000, 200, longest_gap_ms) {
        let (node, key) = (builder.rng.index(builder.nodes), builder.rng.below(3));
        let args = match builder.rng.below(240) {
            0 => format!("DEL bulk:{key}"),
            field => format!("HSET bulk:{key} f{field} {value}"),
        };
        builder.command(
            at,
            FIRST_FILLER + node as u32,
            node,
            HandleKind::Shared,
            args,
        );
    }
}
