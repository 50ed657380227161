//! One node at a time restarts with a wrong clock, while the cluster holds sessions that are far
//! from expiring.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::HandleKind;
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "wrong-clock-restart",
    about: "a node boots with a clock that is wrong by minutes or hours",
    nodes: 5,
    generate,
};

/// The first of the clients that write and read sessions, one on each node.
const FIRST_CLIENT: u32 = 900;
const SESSIONS: u64 = 40;

fn generate(builder: &mut PlanBuilder) {
    Workload::of(
        600,
        &[
            (Activity::Entries, 2),
            (Activity::Expiries, 2),
            (Activity::Exchanges, 1),
        ],
    )
    .draw(builder);
    for (number, at) in builder.moments(4_000, 50, 350).into_iter().enumerate() {
        let node = builder.rng.index(builder.nodes);
        let session = builder.rng.below(SESSIONS);
        let args = if builder.rng.percent(if at < 15_000 { 90 } else { 10 }) {
            format!("SETEX session:{session} 3600 {number}")
        } else {
            format!("GET session:{session}")
        };
        builder.command(
            at,
            FIRST_CLIENT + node as u32,
            node,
            HandleKind::Shared,
            args,
        );
    }
    for at in builder.moments(16_000, 32_000, 50_000) {
        builder.restart_with_wrong_clock(at, at + 20_000);
    }
}
