//! All nodes stop cleanly, one by one, and start again in some order while atomic commands
//! continue.
//!
//! In the full world, nodes always have disks in this scenario, so the nodes that stopped first
//! return with files that are out of date.

use crate::shared::generator::{PlanBuilder, Workload};
use crate::shared::plan::HandleKind;
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "full-shutdown",
    about: "all nodes stop cleanly and start again in any order",
    nodes: 5,
    generate,
};

/// The first of the clients that increment the ticket counter, one on each node.
const FIRST_CLIENT: u32 = 900;

fn generate(builder: &mut PlanBuilder) {
    builder.vary_home_requires();
    Workload::of_everything(400).draw(builder);
    for at in builder.moments(3_000, 100, 500) {
        let node = builder.rng.index(builder.nodes);
        builder.command(
            at,
            FIRST_CLIENT + node as u32,
            node,
            HandleKind::Atomic,
            "INCRBY tickets 1",
        );
    }
    for at in builder.moments(12_000, 70_000, 150_000) {
        builder.shut_down_all(at);
    }
}
