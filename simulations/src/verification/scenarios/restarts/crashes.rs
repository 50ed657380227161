//! Nodes die alone or in pairs, with a refused port or in silence, and restart before or after
//! their peers have noticed, while all nodes compete for the same locks and counters.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::verification::scenarios::Scenario;
use crate::verification::scenarios::atomic::races::add_races;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "crashes",
    about: "one or two nodes crash or lose power, and restart within milliseconds or seconds",
    nodes: 5,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    builder.vary_home_requires();
    let mix = [
        (Activity::Entries, 1),
        (Activity::Owned, 2),
        (Activity::Queues, 2),
    ];
    Workload::of(500, &mix).draw(builder);
    for at in builder.moments(10_000, 15_000, 30_000) {
        let victims = 1 + usize::from(builder.nodes > 4 && builder.rng.percent(30));
        let order = builder.rng.shuffled(builder.nodes);
        for node in order.into_iter().take(victims) {
            let at = at + builder.rng.below(300);
            let until = at + builder.rng.spread(20, 8_000);
            builder.restart(at, until, node);
        }
    }
    add_races(builder);
}
