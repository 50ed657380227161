//! Clocks are skewed by up to an hour and jump repeatedly, while keys expire.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::Fault;
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "clock-jump",
    about: "wall clocks jump while keys expire",
    nodes: 4,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    let mix = [
        (Activity::Entries, 4),
        (Activity::Expiries, 4),
        (Activity::Clashes, 3),
        (Activity::Owned, 1),
        (Activity::Atomic, 2),
    ];
    Workload::of(300, &mix).draw(builder);
    builder.set_all_clocks(2_000);
    for at in builder.moments(10_000, 3_000, 40_000) {
        let node = builder.rng.index(builder.nodes);
        let skew_ms = builder.rng.spread(500, 3_600_000) as i64;
        let ahead_ms = builder.rng.one(&[skew_ms, -skew_ms, 0]);
        builder.fault(at, Fault::SetClock { node, ahead_ms });
        if builder.rng.percent(15) {
            let until = at + builder.rng.spread(1_000, 10_000);
            builder.restart(at + 100, until, node);
        }
    }
}
