//! Individual links fail while all nodes are up and logs are short, so many writes arrive
//! indirectly, out of order or in snapshots.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::{Fault, HandleKind};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "hearsay",
    about: "individual links fail, so many writes arrive through other nodes",
    nodes: 4,
    generate,
};

/// The first of the clients that write the same keys concurrently, one for each node.
const FIRST_RACER: u32 = 900;

fn generate(builder: &mut PlanBuilder) {
    builder.settings.oplog_bytes = builder.rng.spread(1_024, 16_384) as usize;
    let mix = [
        (Activity::Clashes, 2),
        (Activity::Owned, 2),
        (Activity::Queues, 2),
        (Activity::Atomic, 1),
    ];
    Workload {
        clients: 2,
        gap_ms: 200,
        mix: mix.to_vec(),
        keys: 2,
    }
    .draw(builder);
    for (race, at) in builder.moments(3_000, 200, 1_500).into_iter().enumerate() {
        for node in 0..builder.nodes {
            let client = FIRST_RACER + node as u32;
            let args = match builder.rng.below(20) {
                0..=2 => format!("SET val:0 {client}.{race}"),
                3 => "DEL val:0".to_owned(),
                4 | 5 => format!("HSET hash:0 m0 {client}.{race}"),
                6 => "HDEL hash:0 m0".to_owned(),
                7 => "HINCRBY hash:0 n0 1".to_owned(),
                8 => "DEL hash:0".to_owned(),
                9..=12 => "INCRBY count:0 1".to_owned(),
                13 => "DEL count:0".to_owned(),
                14 => format!("RPUSH list:0 {client}.{race}"),
                15 => "DEL list:0".to_owned(),
                16..=18 => format!("SADD set:0 m{}", builder.rng.below(3)),
                _ => format!("SREM set:0 m{}", builder.rng.below(3)),
            };
            builder.command(at, client, node, HandleKind::Shared, args);
        }
    }
    for at in builder.moments(5_000, 500, 5_000) {
        let order = builder.rng.shuffled(builder.nodes);
        let (from, to) = (order[0], order[1]);
        let until = at + builder.rng.spread(500, 10_000);
        if builder.rng.percent(50) {
            builder.between(at, from, to, |from, to| Fault::Cut { from, to });
            builder.between(until, from, to, |from, to| Fault::Mend { from, to });
        } else {
            builder.fault(at, Fault::Cut { from, to });
            builder.fault(until, Fault::Mend { from, to });
        }
    }
    for at in builder.moments(20_000, 20_000, 60_000) {
        let node = builder.rng.index(builder.nodes);
        let until = at + builder.rng.spread(200, 5_000);
        builder.restart(at, until, node);
    }
}
