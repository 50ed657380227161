//! G7, message loss: a message that was due but not delivered must have been counted as dropped, on
//! the node and at the time of the drop.
//!
//! A message is due if its subscription was confirmed before the publication and stayed active, and
//! the publisher's and subscriber's processes had a stable connection at the time, regardless of
//! other nodes. Other nodes can only delay the message, while it waits for the publisher's earlier
//! writes and their dependencies (`has_caught_up`). Two kinds of loss are allowed. A slow
//! subscriber loses queued messages, and receives a `Gap` with a count of them in their place. Or a
//! queue overflowed on the publisher's or the subscriber's node. Those drops are counted for each
//! peer, so a drop explains a loss only for that peer and at that time. A message dropped for a
//! node is missed by all of its subscriptions but counted once.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headcount::Event;
use headcount_cluster::Origin;

use super::message_outages;
use super::topics::{Published, SubscriptionKey, SubscriptionRecord, subscriptions};
use crate::shared::plan::Fault;
use crate::verification::checkers::Verdict;
use crate::verification::checkers::stable_periods::{
    MAX_HARMLESS_DELAY_MS, Stability, affects_pair,
};
use crate::verification::history::{History, NodeSample, ReceivedEvent};

/// The maximum delivery time. A subscription is only sure to receive messages published this long
/// before it ends.
pub(super) const MAX_DELIVERY_MS: u64 = 3_000;

/// How long `subscribe` waits for a peer that sends nothing.
const SILENCE_MS: u32 = 450;

/// Counted drops, and how many of them have not been matched to a message yet.
#[derive(Debug)]
struct Loss {
    /// The start of the period in which the dropped messages may have been published.
    from: u64,
    to: u64,
    unmatched: u64,
}

impl Loss {
    fn may_include(&self, publish: &Published) -> bool {
        self.unmatched > 0 && self.from <= publish.at && publish.request.at <= self.to
    }
}

/// The publisher's and the subscriber's origin.
type Direction = (Origin, Origin);

/// Checks that every due message that was not delivered was counted somewhere.
pub(crate) fn check(
    history: &History,
    published: &[Published],
    received: &BTreeMap<SubscriptionKey, Vec<&ReceivedEvent>>,
    verdict: &mut Verdict,
) {
    let stability = Stability::new(history);
    // For each direction, the messages that no gap explains, each with a subscription that missed
    // it.
    let mut missed: BTreeMap<Direction, BTreeMap<usize, SubscriptionRecord>> = BTreeMap::new();
    let mut dropped: BTreeMap<Direction, Vec<Loss>> = BTreeMap::new();
    for subscription in subscriptions(history) {
        let Some(subscriber) = subscription.request.process else {
            continue;
        };
        let subscription_key = (
            subscription.request.client,
            subscription.target,
            subscription.number,
        );
        let events = received
            .get(&subscription_key)
            .map_or(&[][..], |events| events);
        message_outages::check(&stability, published, &subscription, events, verdict);
        let mut lost = Vec::new();
        let messages: BTreeSet<(&[u8], &Bytes)> = events
            .iter()
            .filter_map(|received| message(received))
            .collect();
        for (index, publish) in published
            .iter()
            .enumerate()
            .filter(|(_, publish)| is_due(&stability, publish, &subscription))
        {
            verdict.check(true, publish.at, String::new);
            let Some(author) = publish.request.process else {
                continue;
            };
            let direction = (author, subscriber);
            dropped
                .entry(direction)
                .or_insert_with(|| dropped_between(history, direction));
            if !messages.contains(&(&publish.topic[..], &publish.message))
                && !is_gap_of_late_confirmation(&stability, publish, &subscription, events)
            {
                lost.push((index, direction));
            }
        }
        // Put the messages that drop counters may explain last, because a gap may be the only
        // explanation for others.
        lost.sort_by_key(|(index, direction)| {
            let is_counted = dropped[direction]
                .iter()
                .any(|loss| loss.may_include(&published[*index]));
            (is_counted, *index)
        });
        let mut gaps = gaps(events);
        for (index, direction) in lost {
            if !consume_loss(&mut gaps, &published[index]) {
                missed
                    .entry(direction)
                    .or_default()
                    .insert(index, subscription.clone());
            }
        }
    }
    for (direction, missed) in missed {
        let losses = dropped.entry(direction).or_default();
        for (index, subscription) in missed {
            let publish = &published[index];
            if !consume_loss(losses, publish) {
                verdict.fail(publish.at, || {
                    describe_loss(publish, &subscription, direction)
                });
            }
        }
    }
}

/// Consumes a loss that may be this message. It picks the one that ends first, since later ones may
/// explain more.
fn consume_loss(losses: &mut [Loss], publish: &Published) -> bool {
    let first = losses
        .iter_mut()
        .filter(|loss| loss.may_include(publish))
        .min_by_key(|loss| loss.to);
    first.map(|loss| loss.unmatched -= 1).is_some()
}

fn describe_loss(
    publish: &Published,
    subscription: &SubscriptionRecord,
    (author, at): Direction,
) -> String {
    format!(
        "client {} on n{} ({at}), subscribed to {:?} at {} ms, missed `{}`, sent at {} ms by \
         client {} on n{} ({author}), which had to be delivered; no gap was reported, and the \
         messages that n{} counted as dropped for n{} at that time do not account for it",
        subscription.request.client,
        subscription.request.node,
        subscription.target,
        subscription.request.at,
        publish.request.ask,
        publish.at,
        publish.request.client,
        publish.request.node,
        publish.request.node,
        subscription.request.node,
    )
}

pub(super) fn is_received(publish: &Published, events: &[&ReceivedEvent]) -> bool {
    let expected = Some((&publish.topic[..], &publish.message));
    events.iter().any(|received| message(received) == expected)
}

/// Whether the subscription may still have been on its way to the publisher, behind a delay that
/// `subscribe` cannot tell from a pause, and has received a gap for that.
fn is_gap_of_late_confirmation(
    stability: &Stability,
    publish: &Published,
    subscription: &SubscriptionRecord,
    events: &[&ReceivedEvent],
) -> bool {
    let pair = [publish.request.node, subscription.request.node];
    let is_slow = |(at, _, fault): (u64, u64, &Fault)| {
        at <= publish.at
            && affects_pair(pair, fault)
            && matches!(fault, Fault::Delay { max_ms, .. } if *max_ms > SILENCE_MS)
    };
    let is_gap = |it: &&ReceivedEvent| {
        it.event == Event::Gap { missed: None }
            && (publish.request.at..publish.at + MAX_DELIVERY_MS).contains(&it.at)
    };
    publish.request.at <= subscription.request.at + u64::from(MAX_HARMLESS_DELAY_MS)
        && stability.faults().any(is_slow)
        && events.iter().any(is_gap)
}

fn message(received: &ReceivedEvent) -> Option<(&[u8], &Bytes)> {
    if let Event::Message { topic, payload, .. } = &received.event {
        Some((&topic[..], payload))
    } else {
        None
    }
}

/// The gaps reported to a subscription, each covering the time since its previous event. A gap of
/// unknown size follows an outage and explains nothing here.
fn gaps(events: &[&ReceivedEvent]) -> Vec<Loss> {
    let mut found = Vec::new();
    let mut from = 0;
    for received in events {
        if let Event::Gap {
            missed: Some(unmatched),
        } = received.event
        {
            found.push(Loss {
                from,
                to: received.at,
                unmatched,
            });
        }
        from = received.at.saturating_sub(MAX_DELIVERY_MS);
    }
    found
}

/// The drops between two processes, as counted by both.
fn dropped_between(history: &History, (publisher, subscriber): Direction) -> Vec<Loss> {
    let mut losses = counted_drops(
        history,
        publisher,
        |observed| &observed.dropped_for,
        subscriber,
    );
    losses.extend(counted_drops(
        history,
        subscriber,
        |observed| &observed.dropped_of,
        publisher,
    ));
    losses
}

/// The increases, between samples, of one process's drop counter for another.
fn counted_drops(
    history: &History,
    by: Origin,
    counts: impl Fn(&NodeSample) -> &BTreeMap<Origin, u64>,
    other: Origin,
) -> Vec<Loss> {
    let (own, others) = (history.lineage(by), history.lineage(other));
    let Some(process) = history
        .processes
        .iter()
        .find(|process| process.origin == by)
    else {
        return Vec::new();
    };
    let mut before: BTreeMap<Origin, u64> = BTreeMap::new();
    let (mut losses, mut sampled_at) = (Vec::new(), 0);
    for sample in &history.samples {
        let observed = sample.nodes[process.node]
            .as_ref()
            .filter(|observed| own.contains(&observed.origin));
        let Some(observed) = observed else { continue };
        for (peer, count) in counts(observed)
            .iter()
            .filter(|(peer, _)| others.contains(peer))
        {
            let previous = before.insert(*peer, *count).unwrap_or_default();
            if *count > previous {
                // Messages that were queued when a link broke were published earlier.
                let from = u64::saturating_sub(sampled_at, MAX_DELIVERY_MS);
                losses.push(Loss {
                    from,
                    to: sample.at,
                    unmatched: count - previous,
                });
            }
        }
        sampled_at = sample.at;
    }
    losses
}

/// Whether a subscription had to receive a message or a gap for it.
fn is_due(stability: &Stability, published: &Published, subscription: &SubscriptionRecord) -> bool {
    let Some(confirmed) = subscription.confirmed else {
        return false;
    };
    if !subscription.target.matches_topic(&published.topic)
        || published.request.answer.is_none()
        || confirmed >= published.request.at
        || published.at + MAX_DELIVERY_MS >= subscription.ended
    {
        return false;
    }
    let (from, to) = (
        confirmed.max(published.at.saturating_sub(MAX_DELIVERY_MS)),
        published.at + MAX_DELIVERY_MS,
    );
    stability.is_quiet_between(published.request.node, subscription.request.node, from, to)
        && (has_caught_up(stability.history, published, subscription, to)
            || stability.is_quiet_so_far(from, to))
}

/// Whether the subscriber's node had the publisher's earlier writes by then. Until it does,
/// messages wait there and may be dropped. Those writes may depend on a third node's writes, which
/// another node has to supply.
pub(super) fn has_caught_up(
    history: &History,
    published: &Published,
    subscription: &SubscriptionRecord,
    by: u64,
) -> bool {
    let Some(author) = published.request.process else {
        return false;
    };
    let wrote = published
        .request
        .saw
        .get(&author)
        .copied()
        .unwrap_or_default();
    let observed = history
        .samples_until(by)
        .last()
        .and_then(|sample| sample.nodes[subscription.request.node].as_ref());
    observed
        .is_some_and(|observed| observed.vector.get(&author).copied().unwrap_or_default() >= wrote)
}
