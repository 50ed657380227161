//! Sessions and locks with a short TTL are renewed on other nodes, while the node that set the TTL
//! is paused, cut off or restarted.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::HandleKind;
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "sliding-expiry",
    about: "keys are renewed while a node that knows only their old deadlines is away",
    nodes: 5,
    generate,
};

/// The first of the clients that use the sessions, one for each node.
const FIRST_CLIENT: u32 = 900;

fn generate(builder: &mut PlanBuilder) {
    Workload::of(800, &[(Activity::Expiries, 1), (Activity::Entries, 1)]).draw(builder);
    for (session, at) in builder.moments(5_000, 500, 2_500).into_iter().enumerate() {
        add_session(builder, session, at);
    }
    for at in builder.moments(8_000, 30_000, 50_000) {
        let node = builder.rng.index(builder.nodes);
        let until = at + builder.rng.between(2_000, 20_000);
        match builder.rng.below(5) {
            0 => builder.restart(at, until, node),
            1 | 2 => builder.pause(at, until, node),
            _ => {
                let (one, other) = builder.parts();
                builder.partition(at, until, &one, &other);
            }
        }
    }
}

/// One node creates a key with a TTL, random nodes renew it in time, and others then read it.
fn add_session(builder: &mut PlanBuilder, session: usize, mut at: u64) {
    let key = format!("session:{session}");
    let send = |builder: &mut PlanBuilder, at: u64, node: usize, args: String| {
        let client = FIRST_CLIENT + node as u32;
        builder.command(at, client, node, HandleKind::Shared, args);
    };
    let creator = builder.rng.index(builder.nodes);
    let seconds = builder.rng.between(4, 12);
    let (write, read) = match builder.rng.below(4) {
        0 => (format!("SET {key} v EX {seconds}"), format!("GET {key}")),
        1 => (format!("SADD {key} m n"), format!("SCARD {key}")),
        2 => (format!("HSET {key} f v g w"), format!("HLEN {key}")),
        _ => (format!("RPUSH {key} e f"), format!("LLEN {key}")),
    };
    let has_deadline = write.starts_with("SET");
    send(builder, at, creator, write);
    if !has_deadline {
        send(builder, at + 1, creator, format!("EXPIRE {key} {seconds}"));
    }
    for left in (0..builder.rng.between(1, 3)).rev() {
        at += builder.rng.between(500, seconds * 1_000 - 200);
        let renewal = match left {
            0 if builder.rng.percent(20) => format!("PERSIST {key}"),
            0 => format!("EXPIRE {key} 70"),
            _ => format!("EXPIRE {key} {seconds}"),
        };
        let node = builder.rng.index(builder.nodes);
        send(builder, at, node, renewal);
    }
    for _ in 0..5 {
        at += builder.rng.between(3_000, 15_000);
        let node = builder.rng.index(builder.nodes);
        send(builder, at, node, read.clone());
    }
}
