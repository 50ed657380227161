//! Reloads: a client that loads after subscribing, after each message and after each gap ends with the
//! writes that preceded every message on its topic, including the messages that it has missed.
//!
//! A load sees its node's version vector. The history has no vector for the moment at which a
//! subscription is confirmed, so the first load uses the next sample's, which covers at least as much.
//! A client loads, and announces its writes, only on a node that is ready.

use super::topics::{
    Published, SubscriptionRecord, SubscriptionTarget, publication, subscriptions,
};
use crate::shared::plan::ClientRequest;
use crate::verification::checkers::Verdict;
use crate::verification::history::{History, NodeSample, Vector};

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "reload",
        "a subscriber that reloads after each message and gap ends with the announced writes",
    );
    let last = history.samples.last();
    let Some(last) = last.filter(|it| it.at >= history.calm_at && it.is_connected()) else {
        return verdict;
    };
    let published: Vec<Published> = history.requests.iter().filter_map(publication).collect();
    for subscription in subscriptions(history) {
        let node = last.nodes[subscription.request.node].as_ref();
        let is_reading = subscription.ended >= last.at && is_reading(history, &subscription);
        let (Some(node), Some(loads), true) = (node, loads(history, &subscription), is_reading)
        else {
            continue;
        };
        let on_topic = |it: &&Published| subscription.target.matches_topic(&it.topic);
        for publish in published.iter().filter(on_topic) {
            check_announced_writes(publish, &subscription, node, &loads, &mut verdict);
        }
    }
    verdict
}

fn check_announced_writes(
    publish: &Published,
    subscription: &SubscriptionRecord,
    node: &NodeSample,
    loads: &[&Vector],
    verdict: &mut Verdict,
) {
    let request = publish.request;
    let Some(author) = request.process.filter(|_| request.ready) else {
        return;
    };
    let seq_in = |vector: &Vector| vector.get(&author).copied().unwrap_or(0);
    let written = seq_in(&request.saw);
    let has_survived = seq_in(&node.vector).max(seq_in(&node.forgotten)) >= written;
    if has_survived && matches!(request.answer, Some((_, Ok(_)))) {
        let loaded = loads.iter().map(|it| seq_in(it)).max().unwrap_or(0);
        verdict.check(loaded >= written, publish.at, || {
            let subscribe = subscription.request;
            format!(
                "client {} on n{}, subscribed to {:?} at {} ms, last loaded {loaded} operations of \
                 n{} ({author}), which had written {written} before `{}`",
                subscribe.client,
                subscribe.node,
                subscription.target,
                subscribe.at,
                request.node,
                request.ask,
            )
        });
    }
}

/// The vectors of a subscriber's first and last load.
fn loads<'a>(history: &'a History, subscription: &SubscriptionRecord) -> Option<Vec<&'a Vector>> {
    let request = subscription.request;
    let first = (history
        .samples_between(subscription.confirmed? + 1, u64::MAX)
        .iter())
    .find_map(|sample| sample.nodes[request.node].as_ref().filter(|it| it.ready))?;
    let last = history.events.iter().rfind(|event| {
        event.client == request.client
            && event.subscription == subscription.number
            && SubscriptionTarget::of_event(event) == subscription.target
    });
    let vectors = [&first.vector, &first.forgotten].into_iter();
    Some(vectors.chain(last.map(|event| &event.saw)).collect())
}

/// Whether the client reads at the end.
fn is_reading(history: &History, subscription: &SubscriptionRecord) -> bool {
    let toggle = history.requests.iter().rfind(|request| {
        request.client == subscription.request.client
            && matches!(request.ask, ClientRequest::Dawdle | ClientRequest::Listen)
    });
    toggle.is_none_or(|request| request.ask == ClientRequest::Listen)
}
