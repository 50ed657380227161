//! Data is handed over by locks, jobs, swaps and messages, over links of unequal speed.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "guarded-data",
    about: "locks, jobs and messages hand data over while some links are slower",
    nodes: 5,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    builder.vary_home_requires();
    builder.settings.latency_ms = (1, 2);
    Workload::of(
        800,
        &[
            (Activity::Entries, 2),
            (Activity::Atomic, 1),
            (Activity::Queues, 1),
        ],
    )
    .draw(builder);
    builder.add_handoffs(3_500);
    for at in builder.moments(3_000, 10_000, 30_000) {
        builder.make_links_unequal(at);
    }
    for at in builder.moments(40_000, 60_000, 120_000) {
        let node = builder.rng.index(builder.nodes);
        let until = at + builder.rng.spread(500, 10_000);
        if builder.rng.percent(50) {
            builder.restart(at, until, node);
        } else {
            builder.redeploy(at, until, node);
        }
    }
}
