//! One link fails and recovers faster than failure detection can settle.

use crate::shared::generator::{PlanBuilder, Workload};
use crate::shared::plan::Fault;
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "flapping-link",
    about: "one link fails and recovers repeatedly",
    nodes: 4,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    Workload::of_everything(400).draw(builder);
    let order = builder.rng.shuffled(builder.nodes);
    let (a, b) = (order[0], order[1]);
    for at in builder.moments(5_000, 700, 12_000) {
        builder.between(at, a, b, |from, to| Fault::Cut { from, to });
        let until = at + builder.rng.spread(100, 8_000);
        builder.between(until, a, b, |from, to| Fault::Mend { from, to });
    }
}
