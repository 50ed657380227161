//! All nodes are replaced one at a time while clients continue, as in every release. Some set
//! members have several owners.

use crate::shared::generator::{PlanBuilder, Workload};
use crate::shared::plan::{ClientRequest, HandleKind};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "rolling-deploy",
    about: "all nodes are restarted, one after the other",
    nodes: 5,
    generate,
};

/// The first of the clients that add the same members, two for each node.
const FIRST_CO_OWNER: u32 = 900;

fn generate(builder: &mut PlanBuilder) {
    Workload::of_everything(400).draw(builder);
    add_co_owned_members(builder);
    let mut at = 10_000;
    while at < builder.storm_ms {
        let (pace, down) = (
            builder.rng.spread(1_000, 20_000),
            builder.rng.spread(100, 10_000),
        );
        for node in builder.rng.shuffled(builder.nodes) {
            // Not every process gets the time to leave gracefully.
            if builder.rng.percent(80) {
                builder.redeploy(at, at + down, node);
            } else {
                builder.restart(at, at + down, node);
            }
            at += pace;
        }
        at += builder.rng.between(10_000, 60_000);
    }
}

/// Makes nodes and sessions add the same members, and ends sessions. It uses a separate generator,
/// so it does not affect the rest of a seed's plan.
fn add_co_owned_members(builder: &mut PlanBuilder) {
    let mut rng = builder.rng.fork(3);
    let mut at = 5_000;
    while at < builder.storm_ms {
        let node = rng.index(builder.nodes);
        let client = FIRST_CO_OWNER + 2 * node as u32 + rng.below(2) as u32;
        let args = format!("SADD own:place:{} m{}", rng.below(2), rng.below(3));
        match rng.below(6) {
            0 => builder.ask(at, client, node, ClientRequest::EndSession),
            1 | 2 => builder.command(at, client, node, HandleKind::Node, args),
            _ => builder.command(at, client, node, HandleKind::Session, args),
        }
        at += rng.between(100, 1_500);
    }
}
