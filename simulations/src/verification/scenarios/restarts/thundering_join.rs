//! One node has all the data, and all others start at once. A lock that is already held must not be
//! granted again by nodes that have not yet found the node with the data.

use crate::shared::generator::{PlanBuilder, Workload};
use crate::shared::plan::{Fault, HandleKind};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "thundering-join",
    about: "all nodes but one start at the same moment",
    nodes: 8,
    generate,
};

/// The first of the clients that request the held lock, one for each node.
const FIRST_RACER: u32 = 900;

fn generate(builder: &mut PlanBuilder) {
    Workload::of_everything(500).draw(builder);
    for (race, at) in builder
        .moments(15_000, 40_000, 90_000)
        .into_iter()
        .enumerate()
    {
        let survivor = builder.rng.index(builder.nodes);
        let start = at + builder.rng.spread(500, 35_000);
        let stagger_ms = builder.rng.one(&[0, 1, 200]);
        for (index, node) in builder
            .rng
            .shuffled(builder.nodes)
            .into_iter()
            .filter(|node| *node != survivor)
            .enumerate()
        {
            builder.fault(at, Fault::Crash { node });
            builder.fault(start + index as u64 * stagger_ms, Fault::Start { node });
        }
        let granted_at = at - 5_000;
        let retried_at = start + builder.rng.between(50, 1_000);
        for (at, callers) in [
            (granted_at, vec![survivor]),
            (retried_at, builder.rng.shuffled(builder.nodes)),
        ] {
            for node in callers {
                let client = FIRST_RACER + node as u32;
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
