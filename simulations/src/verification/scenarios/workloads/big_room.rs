//! A room of 10,000 members who join and leave, while nodes restart or are partitioned.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::HandleKind;
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "big-room",
    about: "a room of 10,000 members while nodes join and leave",
    nodes: 4,
    generate,
};

const MEMBERS: u64 = 10_000;
const BATCH: u64 = 250;
/// The first of the clients that fill the room, one for each node.
const FIRST_FILLER: u32 = 900;

fn generate(builder: &mut PlanBuilder) {
    for batch in 0..MEMBERS / BATCH {
        let node = batch as usize % builder.nodes;
        let members: Vec<String> = (0..BATCH)
            .map(|member| format!("p{}", batch * BATCH + member))
            .collect();
        let args = format!("SADD room:0 {}", members.join(" "));
        builder.command(
            2_000 + batch * 100,
            FIRST_FILLER + node as u32,
            node,
            HandleKind::Shared,
            args,
        );
    }
    for at in builder.moments(8_000, 100, 1_000) {
        let (node, member) = (builder.rng.index(builder.nodes), builder.rng.below(MEMBERS));
        let name = builder.rng.one(&["SADD", "SREM"]);
        builder.command(
            at,
            FIRST_FILLER + node as u32,
            node,
            HandleKind::Shared,
            format!("{name} room:0 p{member}"),
        );
    }
    Workload::of(
        1_000,
        &[
            (Activity::Entries, 2),
            (Activity::Owned, 1),
            (Activity::Topics, 1),
        ],
    )
    .draw(builder);
    for at in builder.moments(15_000, 20_000, 60_000) {
        let node = builder.rng.index(builder.nodes);
        let until = at + builder.rng.spread(200, 20_000);
        if builder.rng.percent(60) {
            builder.restart(at, until, node);
        } else {
            let others: Vec<usize> = (0..builder.nodes).filter(|other| *other != node).collect();
            builder.partition(at, until, &[node], &others);
        }
    }
}
