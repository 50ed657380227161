//! Several nodes concurrently set different TTLs on a key or remove its TTL, while clocks are
//! skewed and links fail.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::{Fault, HandleKind};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "deadline-race",
    about: "several nodes with skewed clocks set a TTL on one key at the same moment",
    nodes: 5,
    generate,
};

/// The first of the racing clients, one for each node.
const FIRST_RACER: u32 = 900;

fn generate(builder: &mut PlanBuilder) {
    Workload::of(
        400,
        &[
            (Activity::Expiries, 4),
            (Activity::Exchanges, 2),
            (Activity::Clashes, 1),
        ],
    )
    .draw(builder);
    for (race, at) in builder.moments(5_000, 1_500, 5_000).into_iter().enumerate() {
        add_race(builder, race, at);
    }
    if builder.rng.percent(50) {
        builder.set_all_clocks(2_000);
    }
    for at in builder.moments(15_000, 10_000, 40_000) {
        let node = builder.rng.index(builder.nodes);
        let until = at + builder.rng.spread(500, 15_000);
        match builder.rng.below(4) {
            0 => builder.restart(at, until, node),
            1 => {
                let ahead_ms = builder.off_by(10_000);
                builder.fault(at, Fault::SetClock { node, ahead_ms });
            }
            _ => {
                let (one, other) = builder.parts();
                builder.partition(at, until, &one, &other);
            }
        }
    }
}

/// One node creates a key, all nodes set its TTL, and random nodes then read it repeatedly.
fn add_race(builder: &mut PlanBuilder, race: usize, at: u64) {
    let key = format!("life:{race}");
    let creator = builder.rng.index(builder.nodes);
    let args = match builder.rng.below(4) {
        0 => format!("SET {key} v"),
        1 => format!("SADD {key} m"),
        2 => format!("HSET {key} f v"),
        _ => format!("RPUSH {key} e"),
    };
    let send = |builder: &mut PlanBuilder, at: u64, node: usize, args: String| {
        builder.command(
            at,
            FIRST_RACER + node as u32,
            node,
            HandleKind::Shared,
            args,
        );
    };
    send(builder, at, creator, args);
    if builder.rng.percent(50) {
        // Give `PERSIST` a TTL to remove.
        let seconds = builder.rng.between(20, 60);
        send(builder, at + 1, creator, format!("EXPIRE {key} {seconds}"));
    }
    let start = at + builder.rng.between(500, 3_000);
    for node in 0..builder.nodes {
        let seconds = builder.rng.between(3, 30);
        let args = if builder.rng.percent(10) {
            format!("PERSIST {key}")
        } else {
            format!("EXPIRE {key} {seconds}")
        };
        let at = start + builder.rng.below(20);
        send(builder, at, node, args);
    }
    let mut at = start;
    for attempt in 0..8 {
        at += builder.rng.between(100, 400 << attempt.min(4));
        let node = builder.rng.index(builder.nodes);
        let name = builder.rng.one(&["TTL", "TTL", "EXISTS"]);
        send(builder, at, node, format!("{name} {key}"));
    }
}
