//! The cluster is repeatedly partitioned into two sides that both keep writing, and then heals.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "split-brain",
    about: "two sides of a partition run independently and then merge",
    nodes: 5,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    let mix = [
        (Activity::Entries, 6),
        (Activity::Owned, 2),
        (Activity::Atomic, 2),
        (Activity::Queues, 1),
        (Activity::Topics, 1),
    ];
    Workload::of(300, &mix).draw(builder);
    for at in builder.moments(8_000, 30_000, 90_000) {
        let (one, other) = builder.parts();
        let until = at + builder.rng.between(2_000, 25_000);
        builder.partition(at, until, &one, &other);
    }
}
