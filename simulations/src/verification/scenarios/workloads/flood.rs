//! Large messages are published faster than a slow link can carry them. The peer's queue must stay
//! bounded and ordered, and drop the excess.

use crate::shared::generator::{Activity, PlanBuilder, Workload};
use crate::shared::plan::{ClientRequest, Fault, HandleKind};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "flood",
    about: "more is published than a slow link can carry",
    nodes: 3,
    generate,
};

/// The first of the subscribers and of the publishers, one for each node.
const FIRST_SUBSCRIBER: u32 = 900;
const FIRST_PUBLISHER: u32 = 950;
/// The number and size of the messages in a flood. Together they exceed the buffers of a connection
/// and its link, so messages reach the peer's queue.
const MESSAGES: u64 = 40;
const MESSAGE_BYTES: usize = 160 * 1024;

fn generate(builder: &mut PlanBuilder) {
    builder.settings.peer_queue_bytes = builder
        .rng
        .spread(2 * MESSAGE_BYTES as u64, 8 * MESSAGE_BYTES as u64)
        as usize;
    Workload::of(1_000, &[(Activity::Entries, 2), (Activity::Topics, 1)]).draw(builder);
    for node in 0..builder.nodes {
        builder.ask(
            1_500,
            FIRST_SUBSCRIBER + node as u32,
            node,
            ClientRequest::Subscribe {
                topic: "flood".to_owned(),
            },
        );
    }
    let padding = "x".repeat(MESSAGE_BYTES);
    for (flood, at) in builder
        .moments(8_000, 40_000, 80_000)
        .into_iter()
        .enumerate()
    {
        let from = builder.rng.index(builder.nodes);
        let to = (from + 1) % builder.nodes;
        let client = FIRST_PUBLISHER + from as u32;
        let bytes_per_second = builder.rng.spread(1_000, 50_000) as u32;
        builder.fault(
            at,
            Fault::Narrow {
                from,
                to,
                bytes_per_second,
            },
        );
        builder.fault(at + 6_000, Fault::Widen { from, to });
        for message in 0..MESSAGES {
            let args = format!("PUBLISH flood {client}.{flood}.{message}.{padding}");
            builder.command(
                at + 1_000 + message * 60,
                client,
                from,
                HandleKind::Shared,
                args,
            );
        }
    }
}
