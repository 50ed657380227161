//! G7, message loss: a message that was due but not delivered was counted where and when it was dropped.
//!
//! A message is due if its subscription was confirmed earlier and continued, and the publisher's and subscriber's
//! processes had a stable connection at the time, regardless of other nodes. Other nodes can only delay it, while it
//! waits for the publisher's earlier writes and their dependencies (`has_caught_up`). Two kinds of loss are allowed. A
//! slow subscriber loses queued messages, and receives a `Gap` with their number in their place. Or a queue overflowed
//! on the publisher's or the subscriber's node. Those drops are counted for each peer, so a drop explains a loss only
//! for that peer and at that time. A message dropped for a node is missed by all of its subscriptions but counted once.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headcount::Event;
use headcount_cluster::Origin;

use super::Verdict;
use super::stability::Stability;
use super::topics::{Named, Published, Subscribed, subscriptions};
use crate::history::{Heard, History, Seen};

/// The maximum delivery time. A subscription is only sure to receive messages published this long before it ends.
const UNDER_WAY_MS: u64 = 3_000;

/// Counted drops, and how many of them have not been matched to a message yet.
#[derive(Debug)]
struct Loss {
    /// The start of the period in which the dropped messages may have been published.
    from: u64,
    to: u64,
    left: u64,
}

impl Loss {
    fn may_be(&self, one: &Published) -> bool {
        self.left > 0 && self.from <= one.at && one.asked.at <= self.to
    }
}

/// The publisher's and the subscriber's origin.
type Direction = (Origin, Origin);

/// Checks that every due message that was not delivered was counted somewhere.
pub(super) fn judge(
    history: &History,
    published: &[Published],
    heard: &BTreeMap<Named, Vec<&Heard>>,
    verdict: &mut Verdict,
) {
    let stability = Stability::of(history);
    // For each direction, the messages that no gap explains, each with a subscription that missed it.
    let mut missed: BTreeMap<Direction, BTreeMap<usize, Subscribed>> = BTreeMap::new();
    let mut dropped: BTreeMap<Direction, Vec<Loss>> = BTreeMap::new();
    for subscribed in subscriptions(history) {
        let Some(subscriber) = subscribed.asked.process else { continue };
        let heard_by = (subscribed.asked.client, subscribed.sought, subscribed.number);
        let events = heard.get(&heard_by).map_or(&[][..], |events| events);
        let mut lost = Vec::new();
        let messages: BTreeSet<(&[u8], &Bytes)> = events.iter().filter_map(|heard| message(heard)).collect();
        for (index, one) in published.iter().enumerate().filter(|(_, one)| is_due(&stability, one, &subscribed)) {
            verdict.judge(true, one.at, String::new);
            let Some(author) = one.asked.process else { continue };
            let direction = (author, subscriber);
            dropped.entry(direction).or_insert_with(|| dropped_between(history, direction));
            if !messages.contains(&(&one.topic[..], &one.message)) {
                lost.push((index, direction));
            }
        }
        // Put the messages that drop counters may explain last, because a gap may be the only explanation for others.
        lost.sort_by_key(|(index, direction)| {
            let is_counted = dropped[direction].iter().any(|loss| loss.may_be(&published[*index]));
            (is_counted, *index)
        });
        let mut gaps = gaps(events);
        for (index, direction) in lost {
            if !explains(&mut gaps, &published[index]) {
                missed.entry(direction).or_default().insert(index, subscribed.clone());
            }
        }
    }
    for (direction, missed) in missed {
        let losses = dropped.entry(direction).or_default();
        for (index, subscribed) in missed {
            let one = &published[index];
            if !explains(losses, one) {
                verdict.breach(one.at, || words(one, &subscribed, direction));
            }
        }
    }
}

/// Consumes a loss that may be this message. It picks the one that ends first, since later ones may explain more.
fn explains(losses: &mut [Loss], one: &Published) -> bool {
    let first = losses.iter_mut().filter(|loss| loss.may_be(one)).min_by_key(|loss| loss.to);
    first.map(|loss| loss.left -= 1).is_some()
}

fn words(one: &Published, subscribed: &Subscribed, (author, at): Direction) -> String {
    format!(
        "client {} on n{} ({at}), subscribed to {:?} at {} ms, missed `{}`, sent at {} ms by client {} on n{} \
         ({author}), which had to be delivered; no gap was reported, and the messages that n{} counted as dropped for \
         n{} at that time do not account for it",
        subscribed.asked.client,
        subscribed.asked.node,
        subscribed.sought,
        subscribed.asked.at,
        one.asked.ask,
        one.at,
        one.asked.client,
        one.asked.node,
        one.asked.node,
        subscribed.asked.node,
    )
}

fn message(heard: &Heard) -> Option<(&[u8], &Bytes)> {
    if let Event::Message { topic, payload, .. } = &heard.event { Some((&topic[..], payload)) } else { None }
}

/// The gaps reported to a subscription, each covering the time since its previous event. A gap of unknown size follows
/// a broken link and explains nothing here; such losses are allowed based on the faults between the two nodes.
fn gaps(events: &[&Heard]) -> Vec<Loss> {
    let mut found = Vec::new();
    let mut from = 0;
    for heard in events {
        if let Event::Gap { missed: Some(left) } = heard.event {
            found.push(Loss { from, to: heard.at, left });
        }
        from = heard.at.saturating_sub(UNDER_WAY_MS);
    }
    found
}

/// The drops between two processes, as counted by both.
fn dropped_between(history: &History, (publisher, subscriber): Direction) -> Vec<Loss> {
    let mut losses = counted(history, publisher, |seen| &seen.dropped_for, subscriber);
    losses.extend(counted(history, subscriber, |seen| &seen.dropped_of, publisher));
    losses
}

/// The increases, between samples, of one process's drop counter for another.
fn counted(
    history: &History,
    by: Origin,
    counts: impl Fn(&Seen) -> &BTreeMap<Origin, u64>,
    other: Origin,
) -> Vec<Loss> {
    let (own, others) = (history.lineage(by), history.lineage(other));
    let Some(process) = history.processes.iter().find(|process| process.origin == by) else { return Vec::new() };
    let mut before: BTreeMap<Origin, u64> = BTreeMap::new();
    let (mut losses, mut looked_at) = (Vec::new(), 0);
    for sample in &history.samples {
        let seen = sample.nodes[process.node].as_ref().filter(|seen| own.contains(&seen.origin));
        let Some(seen) = seen else { continue };
        for (peer, count) in counts(seen).iter().filter(|(peer, _)| others.contains(peer)) {
            let former = before.insert(*peer, *count).unwrap_or_default();
            if *count > former {
                // Messages that were queued when a link broke were published earlier.
                let from = u64::saturating_sub(looked_at, UNDER_WAY_MS);
                losses.push(Loss { from, to: sample.at, left: count - former });
            }
        }
        looked_at = sample.at;
    }
    losses
}

/// Whether a subscription had to receive a message or a gap for it.
fn is_due(stability: &Stability, published: &Published, subscribed: &Subscribed) -> bool {
    let Some(confirmed) = subscribed.confirmed else { return false };
    if !subscribed.sought.is_of(&published.topic)
        || published.asked.answer.is_none()
        || confirmed >= published.asked.at
        || published.at + UNDER_WAY_MS >= subscribed.ended
    {
        return false;
    }
    let (from, to) = (confirmed.max(published.at.saturating_sub(UNDER_WAY_MS)), published.at + UNDER_WAY_MS);
    stability.is_quiet_between(published.asked.node, subscribed.asked.node, from, to)
        && (has_caught_up(stability.history, published, subscribed, to) || stability.is_quiet_so_far(from, to))
}

/// Whether the subscriber's node had the publisher's earlier writes by then. Until it does, messages wait there and may
/// be dropped. Those writes may depend on a third node's writes, which another node has to supply.
fn has_caught_up(history: &History, published: &Published, subscribed: &Subscribed, by: u64) -> bool {
    let Some(author) = published.asked.process else { return false };
    let wrote = published.asked.saw.get(&author).copied().unwrap_or_default();
    let seen = history.until(by).last().and_then(|sample| sample.nodes[subscribed.asked.node].as_ref());
    seen.is_some_and(|seen| seen.vector.get(&author).copied().unwrap_or_default() >= wrote)
}
