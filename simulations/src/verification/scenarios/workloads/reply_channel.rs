//! Request and reply over pub/sub: a client subscribes to a reply topic and publishes a request,
//! and a third node replies.

use crate::shared::generator::PlanBuilder;
use crate::shared::plan::{ClientRequest, Fault, HandleKind};
use crate::verification::scenarios::Scenario;

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "reply-channel",
    about: "a client subscribes and publishes a request, and a third node replies",
    nodes: 3,
    generate,
};

/// The first of the clients that receive requests, and of those that reply. Each node has one of
/// each.
const FIRST_WORKER: u32 = 100;
const FIRST_REPLIER: u32 = 200;
/// The time after which a subscription is usually confirmed. A client that is still waiting skips
/// its request.
const SUBSCRIBE_WAIT_MS: u64 = 100;

fn generate(builder: &mut PlanBuilder) {
    for node in 0..builder.nodes {
        builder.ask(
            1_500,
            FIRST_WORKER + node as u32,
            node,
            ClientRequest::Subscribe {
                topic: "requests".to_owned(),
            },
        );
    }
    let mut delay_rng = builder.rng.fork(4);
    if delay_rng.percent(60) {
        // Keep one link slow while a third node is fast to both ends, so that a request overtakes
        // the subscription to its reply topic.
        let from = delay_rng.index(builder.nodes);
        let to = (from + delay_rng.between(1, builder.nodes as u64 - 1) as usize) % builder.nodes;
        builder.fault(
            1_000,
            Fault::Delay {
                from,
                to,
                min_ms: 300,
                max_ms: 450,
            },
        );
    }
    // Use one duration for all calls, so that replies are sent in the order of the calls.
    let service_ms = builder.rng.between(10, 300);
    for (call, at) in builder.moments(3_000, 50, 1_500).into_iter().enumerate() {
        let (caller, replier) = (call % builder.nodes, builder.rng.index(builder.nodes));
        let topic = format!("reply:{}", call % 20);
        let client = caller as u32;
        builder.ask(
            at,
            client,
            caller,
            ClientRequest::Subscribe {
                topic: topic.clone(),
            },
        );
        builder.command(
            at + SUBSCRIBE_WAIT_MS,
            client,
            caller,
            HandleKind::Shared,
            format!("PUBLISH requests {client}.{call}"),
        );
        let reply_client = FIRST_REPLIER + replier as u32;
        builder.command(
            at + SUBSCRIBE_WAIT_MS + service_ms,
            reply_client,
            replier,
            HandleKind::Shared,
            format!("PUBLISH {topic} {reply_client}.{call}"),
        );
        let unsubscribe_at = at + builder.rng.between(600, 3_000);
        builder.ask(
            unsubscribe_at,
            client,
            caller,
            ClientRequest::Unsubscribe { topic },
        );
    }
    for at in builder.moments(30_000, 20_000, 60_000) {
        let node = builder.rng.index(builder.nodes);
        let until = at + builder.rng.spread(200, 10_000);
        match builder.rng.below(3) {
            0 => builder.redeploy(at, until, node),
            1 => builder.restart(at, until, node),
            _ => {
                let other = (node + 1) % builder.nodes;
                let max_ms = builder.rng.spread(20, 500) as u32;
                let (normal_min, normal_max) = builder.settings.latency_ms;
                builder.between(at, node, other, |from, to| Fault::Delay {
                    from,
                    to,
                    min_ms: 1,
                    max_ms,
                });
                builder.between(until, node, other, |from, to| Fault::Delay {
                    from,
                    to,
                    min_ms: normal_min,
                    max_ms: normal_max,
                });
            }
        }
    }
}
