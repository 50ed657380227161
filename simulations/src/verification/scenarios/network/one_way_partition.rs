//! Some nodes can receive but not send, as happens with asymmetric routes or full switch queues.

use crate::shared::generator::{PlanBuilder, Workload};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "one-way-partition",
    about: "some nodes can receive from the others, but cannot send to them",
    nodes: 4,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    Workload::of_everything(400).draw(builder);
    for at in builder.moments(8_000, 20_000, 60_000) {
        let (silent, others) = builder.parts();
        let until = at + builder.rng.spread(500, 40_000);
        builder.silence(at, until, &silent, &others);
    }
}
