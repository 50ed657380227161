//! Nodes leave gracefully with a backlog of writes to replicate, while popped elements are in
//! flight to them. There are no other faults.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::HandleKind;
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "parting",
    about: "nodes leave gracefully with many unreplicated writes",
    nodes: 3,
    generate,
};

/// The first of the clients that write large values, one for each node.
const FIRST_WRITER: u32 = 900;
/// The first of the clients that pop just before the leave.
const FIRST_POPPER: u32 = 950;
/// The number of those clients on each node.
const POPS_PER_NODE: u32 = 6;
/// The number of values, which together exceed a link's buffer.
const VALUES: u64 = 24;
const VALUE_BYTES: usize = 256 * 1024;

fn generate(builder: &mut PlanBuilder) {
    builder.settings.latency_ms = builder.rng.one(&[(1, 10), (20, 60)]);
    Workload::of(
        800,
        &[
            (Activity::Entries, 3),
            (Activity::Owned, 2),
            (Activity::Topics, 1),
        ],
    )
    .draw(builder);
    let value = "x".repeat(VALUE_BYTES);
    for (number, at) in builder
        .moments(15_000, 25_000, 60_000)
        .into_iter()
        .enumerate()
    {
        let node = builder.rng.index(builder.nodes);
        let until = at + builder.rng.between(12_000, 20_000);
        // Only once, to keep the plan small.
        if number == 0 {
            for count in 0..VALUES {
                let args = format!("SET big:{count} {value}");
                builder.command(
                    at - VALUES + count,
                    FIRST_WRITER + node as u32,
                    node,
                    HandleKind::Shared,
                    args,
                );
            }
        } else {
            // Not with the large values, because waiting for a pop would flush them too.
            add_late_pops(builder, number, at, node);
        }
        builder.redeploy(at, until, node);
    }
}

/// Pops existing elements so late that some replies arrive after the caller's node has left.
fn add_late_pops(builder: &mut PlanBuilder, number: usize, at: u64, node: usize) {
    let other = (node + 1) % builder.nodes;
    let client = |node: usize, pop: u32| FIRST_POPPER + node as u32 * POPS_PER_NODE + pop;
    for pop in 0..POPS_PER_NODE {
        let key = format!("last:{number}:{pop}");
        builder.command(
            at - 5_000,
            client(other, pop),
            other,
            HandleKind::Shared,
            format!("RPUSH {key} {number}.{pop}"),
        );
        let sent_at = at - builder.rng.below(120);
        builder.command(
            sent_at,
            client(node, pop),
            node,
            HandleKind::Shared,
            format!("LPOP {key}"),
        );
    }
}
