//! A firewall blocks either datagrams or streams of one host, in one direction or both, or the host
//! is paused, while clients continue.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "half-broken-host",
    about: "UDP or TCP of one host is blocked, or the host is suspended",
    nodes: 4,
    generate,
};

fn generate(builder: &mut PlanBuilder) {
    let mix = [
        (Activity::Entries, 2),
        (Activity::Atomic, 4),
        (Activity::Topics, 2),
        (Activity::Owned, 1),
    ];
    Workload::of(200, &mix).draw(builder);
    for at in builder.moments(8_000, 40_000, 70_000) {
        let host = builder.rng.index(builder.nodes);
        let until = at + builder.rng.between(12_000, 30_000);
        if builder.rng.percent(20) {
            builder.pause(at, until, host);
        } else {
            builder.block(at, until, host);
        }
    }
    if builder.rng.percent(30) {
        builder.set_all_clocks(60_000);
    }
}
