//! Seed nodes die permanently, and other nodes must restart without them.

use crate::shared::generator::{PlanBuilder, Workload};
use crate::shared::plan::Fault;
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "dead-seed",
    about: "nodes restart while a seed is permanently down",
    nodes: 5,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    Workload::of_everything(400).draw(builder);
    // The first three nodes are the seed nodes. At least one of them survives.
    let dead = builder.rng.between(1, 2) as usize;
    let seeds: Vec<usize> = builder
        .rng
        .shuffled(3.min(builder.nodes - 1))
        .into_iter()
        .take(dead)
        .collect();
    for node in &seeds {
        let at = builder.rng.between(5_000, 20_000);
        builder.fault(at, Fault::PowerOff { node: *node });
    }
    for at in builder.moments(25_000, 10_000, 40_000) {
        let node = builder.rng.index(builder.nodes);
        if !seeds.contains(&node) {
            let until = at + builder.rng.spread(200, 8_000);
            builder.restart(at, until, node);
        }
    }
}
