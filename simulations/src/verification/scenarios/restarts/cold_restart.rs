//! All nodes die at once, as when a rack loses power, and restart in random order.

use crate::shared::generator::{PlanBuilder, Workload};
use crate::shared::plan::Fault;
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "cold-restart",
    about: "all nodes crash at once and restart in random order",
    nodes: 5,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    Workload::of_everything(400).draw(builder);
    for at in builder.moments(20_000, 60_000, 120_000) {
        let spread = builder.rng.one(&[1, 500, 5_000]);
        let pause = builder.rng.between(1_000, 30_000);
        for node in builder.rng.shuffled(builder.nodes) {
            let down = at + builder.rng.below(200);
            builder.fault(down, Fault::PowerOff { node });
            let up = at + pause + builder.rng.below(spread);
            builder.fault(up, Fault::Start { node });
        }
    }
}
