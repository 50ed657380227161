//! Some subscribers stop reading, and some links are slower than the publishing rate.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::{ClientRequest, Fault, HandleKind};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "slow-subscriber",
    about: "some subscribers do not read, and some links are too slow",
    nodes: 3,
    generate,
};

/// The first of the subscribers and of the publishers, one for each node.
const FIRST_SUBSCRIBER: u32 = 900;
const FIRST_PUBLISHER: u32 = 950;

fn generate(builder: &mut PlanBuilder) {
    builder.settings.subscriber_queue = builder.rng.spread(2, 128) as usize;
    builder.settings.peer_queue_bytes = builder.rng.spread(1_024, 16_384) as usize;
    Workload::of(
        500,
        &[
            (Activity::Topics, 4),
            (Activity::Dawdling, 2),
            (Activity::Entries, 2),
        ],
    )
    .draw(builder);
    for node in 0..builder.nodes {
        builder.ask(
            1_500,
            FIRST_SUBSCRIBER + node as u32,
            node,
            ClientRequest::Subscribe {
                topic: "feed".to_owned(),
            },
        );
    }
    for (number, at) in builder.moments(4_000, 20, 400).into_iter().enumerate() {
        let node = builder.rng.index(builder.nodes);
        let client = FIRST_PUBLISHER + node as u32;
        builder.command(
            at,
            client,
            node,
            HandleKind::Shared,
            format!("PUBLISH feed {client}.{number}"),
        );
    }
    for at in builder.moments(6_000, 3_000, 20_000) {
        let node = builder.rng.index(builder.nodes);
        let client = FIRST_SUBSCRIBER + node as u32;
        let until = at + builder.rng.spread(200, 15_000);
        builder.ask(at, client, node, ClientRequest::Dawdle);
        builder.ask(until, client, node, ClientRequest::Listen);
        let (from, to) = (node, (node + 1) % builder.nodes);
        if builder.rng.percent(30) {
            let bytes_per_second = builder.rng.spread(100, 5_000) as u32;
            builder.fault(
                at,
                Fault::Narrow {
                    from,
                    to,
                    bytes_per_second,
                },
            );
            builder.fault(until, Fault::Widen { from, to });
        }
    }
}
