//! A partition lasts until each side has timed out the other. It then heals, with both sides alive
//! and holding new writes.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "long-partition-past-grace",
    about: "some nodes are partitioned for longer than the grace period, and then return",
    nodes: 5,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    builder.settings.grace_ms = builder.rng.between(3_000, 15_000);
    let mix = [
        (Activity::Entries, 4),
        (Activity::Owned, 4),
        (Activity::Clashes, 2),
        (Activity::Atomic, 1),
        (Activity::Topics, 1),
    ];
    Workload::of(400, &mix).draw(builder);
    let mut at = 10_000;
    while at < builder.storm_ms {
        let (one, other) = builder.parts();
        let until = at + 2 * builder.settings.grace_ms + builder.rng.between(10_000, 60_000);
        builder.partition(at, until, &one, &other);
        at = until + builder.rng.between(5_000, 40_000);
    }
}
