//! G7, pub/sub: a subscription receives the messages published to its topic or pattern at most
//! once, in order for each publisher and topic, and every missed message is counted
//! ([`message_loss`]), also across [outages](super::message_outages). Messages are identified by payload. For a payload that was published twice,
//! only the number of deliveries is checked.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headcount::{Command, Event};
use headcount_cluster::Origin;

use super::message_loss;
use crate::shared::plan::ClientRequest;
use crate::shared::plan::commands;
use crate::verification::checkers::Verdict;
use crate::verification::history::{History, ReceivedEvent, RequestRecord};
use crate::verification::model::glob;

/// A message, in the order of publishing.
pub(crate) struct Published<'a> {
    pub(crate) request: &'a RequestRecord,
    pub(crate) topic: Bytes,
    pub(crate) message: Bytes,
    /// When it was published, which is slightly after the command was issued.
    pub(crate) at: u64,
}

/// The target of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SubscriptionTarget<'a> {
    Topic(&'a str),
    Pattern(&'a str),
}

/// Identifies a subscription: its client, its target, and its index among that client's
/// subscriptions to the target.
pub(crate) type SubscriptionKey<'a> = (u32, SubscriptionTarget<'a>, u32);

/// A subscription and its lifetime.
#[derive(Clone)]
pub(crate) struct SubscriptionRecord<'a> {
    pub(crate) request: &'a RequestRecord,
    pub(crate) target: SubscriptionTarget<'a>,
    /// Its index among the client's subscriptions to the same target.
    pub(crate) number: u32,
    pub(crate) confirmed: Option<u64>,
    pub(crate) ended: u64,
}

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "G7",
        "topics: FIFO, at most once, no duplicates; every loss is counted",
    );
    let published: Vec<Published> = history.requests.iter().filter_map(publication).collect();
    let mut received: BTreeMap<SubscriptionKey, Vec<&ReceivedEvent>> = BTreeMap::new();
    for event in &history.events {
        received
            .entry((
                event.client,
                SubscriptionTarget::of_event(event),
                event.subscription,
            ))
            .or_default()
            .push(event);
    }
    for events in received.values() {
        check_received(&published, events, &mut verdict);
    }
    message_loss::check(history, &published, &received, &mut verdict);
    verdict
}

pub(crate) fn publication(request: &RequestRecord) -> Option<Published<'_>> {
    let (Some(Command::Publish { topic, message }), Some(_)) =
        (commands::parse(&request.ask), request.process)
    else {
        return None;
    };
    let at = request.answer.as_ref().map_or(request.at, |(at, _)| *at);
    Some(Published {
        request,
        topic,
        message,
        at,
    })
}

impl<'a> SubscriptionTarget<'a> {
    /// The target of the subscription that received an event.
    pub(super) fn of_event(received: &'a ReceivedEvent) -> Self {
        if received.is_pattern {
            Self::Pattern(&received.topic)
        } else {
            Self::Topic(&received.topic)
        }
    }

    /// The target that a request subscribes to, if any.
    fn of_request(action: &'a ClientRequest) -> Option<Self> {
        match action {
            ClientRequest::Subscribe { topic } => Some(Self::Topic(topic)),
            ClientRequest::SubscribePattern { pattern } => Some(Self::Pattern(pattern)),
            _ => None,
        }
    }

    /// Whether a request unsubscribes from this target. For a topic, a request that was cancelled
    /// before the node accepted it does not. A pattern subscription ends immediately.
    fn is_ended_by(self, request: &'a RequestRecord) -> bool {
        let never_accepted = request.begun.is_none() && request.given_up.is_some();
        match &request.ask {
            ClientRequest::Unsubscribe { topic } => self == Self::Topic(topic) && !never_accepted,
            ClientRequest::UnsubscribePattern { pattern } => self == Self::Pattern(pattern),
            _ => false,
        }
    }

    /// Whether it matches a topic.
    pub(crate) fn matches_topic(self, topic: &[u8]) -> bool {
        match self {
            Self::Topic(name) => name.as_bytes() == topic,
            Self::Pattern(pattern) => glob::matches(pattern.as_bytes(), topic),
        }
    }

    /// Whether a delivered message carries the right pattern for this target.
    fn matches_pattern(self, pattern: Option<&Bytes>) -> bool {
        match self {
            Self::Topic(_) => pattern.is_none(),
            Self::Pattern(name) => pattern.is_some_and(|pattern| pattern == name.as_bytes()),
        }
    }
}

/// Checks that every message was published, is not duplicated, and is in order for its publisher
/// and topic.
fn check_received(published: &[Published], events: &[&ReceivedEvent], verdict: &mut Verdict) {
    let mut last: BTreeMap<(Origin, &Bytes), usize> = BTreeMap::new();
    let mut times: BTreeMap<&Bytes, usize> = BTreeMap::new();
    for received in events {
        let Event::Message {
            topic,
            pattern,
            payload,
        } = &received.event
        else {
            continue;
        };
        let target = SubscriptionTarget::of_event(received);
        let same: Vec<usize> = published
            .iter()
            .enumerate()
            .filter(|(_, one)| {
                one.message == *payload && one.topic == *topic && target.matches_topic(topic)
            })
            .filter(|(_, one)| one.request.at <= received.at)
            .map(|(index, _)| index)
            .collect();
        let describe = || {
            format!(
                "client {} on n{} received {payload:?} on {:?} (its subscription number {})",
                received.client, received.node, received.topic, received.subscription
            )
        };
        let count = times.entry(payload).or_default();
        *count += 1;
        verdict.check(
            target.matches_pattern(pattern.as_ref()),
            received.at,
            || format!("{}, as a match for {pattern:?}", describe()),
        );
        verdict.check(!same.is_empty(), received.at, || {
            format!("{}, which was never published there", describe())
        });
        verdict.check(same.is_empty() || *count <= same.len(), received.at, || {
            format!(
                "{} {count} times, but it was published {} times",
                describe(),
                same.len()
            )
        });
        let [index] = same[..] else { continue };
        let Some(author) = published[index].request.process else {
            continue;
        };
        let previous = last.insert((author, topic), index);
        verdict.check(
            previous
                .is_none_or(|previous| previous < index || published[previous].message == *payload),
            received.at,
            || {
                let previous = previous.map(|previous| &published[previous].message);
                format!(
                    "{} after {previous:?}, which {author} published later",
                    describe()
                )
            },
        );
    }
}

/// All subscriptions, and when they ended.
pub(crate) fn subscriptions(history: &History) -> Vec<SubscriptionRecord<'_>> {
    let mut numbers: BTreeMap<(u32, SubscriptionTarget), u32> = BTreeMap::new();
    let end = history.samples.last().map_or(0, |last| last.at);
    let mut found = Vec::new();
    for (index, request) in history.requests.iter().enumerate() {
        let (Some(target), Some(process)) = (
            SubscriptionTarget::of_request(&request.ask),
            request.process,
        ) else {
            continue;
        };
        let number = numbers.entry((request.client, target)).or_default();
        let ends =
            |later: &&RequestRecord| later.client == request.client && target.is_ended_by(later);
        let unsubscribed = history.requests[index..]
            .iter()
            .find(ends)
            .map(|later| later.at);
        let died = history.ended_at(process);
        found.push(SubscriptionRecord {
            request,
            target,
            number: *number,
            confirmed: request
                .answer
                .as_ref()
                .filter(|(_, reply)| reply.is_ok())
                .map(|(at, _)| *at),
            ended: unsubscribed
                .unwrap_or(end)
                .min(died.map_or(end, |died| last_read_time(history, request, process, died))),
        });
        *number += 1;
    }
    found
}

/// What keeps a client from reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ReadBlocker {
    /// The client has chosen to stop reading.
    ClientStopped,
    /// Its process is paused. Reading happens in the process, so it cannot resume before the
    /// process does.
    ProcessPaused,
}

/// The last time at which a client read from a process that died. Unread messages are lost with the
/// process. Reading is instantaneous, but needs an unhindered interval of nonzero length.
fn last_read_time(
    history: &History,
    subscription: &RequestRecord,
    process: Origin,
    died: u64,
) -> u64 {
    let is_on_process = |request: &&RequestRecord| {
        let lineage = request.process.map(|of| history.lineage(of));
        request.at <= died
            && lineage.is_some_and(|lineage| lineage.last() == history.lineage(process).last())
    };
    let toggles = history
        .requests
        .iter()
        .filter(|request| matches!(request.ask, ClientRequest::Dawdle | ClientRequest::Listen));
    let toggles = toggles
        .filter(|request| request.client == subscription.client)
        .filter(is_on_process);
    let pauses = history
        .samples_between(subscription.at, died)
        .iter()
        .filter_map(|sample| {
            let observed = sample.nodes[subscription.node].as_ref()?;
            Some((sample.at, ReadBlocker::ProcessPaused, observed.paused))
        });
    let mut changes: Vec<(u64, ReadBlocker, bool)> = toggles
        .map(|request| {
            (
                request.at,
                ReadBlocker::ClientStopped,
                request.ask == ClientRequest::Dawdle,
            )
        })
        .chain(pauses)
        .collect();
    changes.sort_by_key(|(at, ..)| *at);
    let (mut blockers, mut since, mut read_until) = (BTreeSet::new(), 0, 0);
    for (at, blocker, is_active) in changes {
        if blockers.is_empty() && since < at {
            read_until = at;
        }
        if is_active {
            blockers.insert(blocker)
        } else {
            blockers.remove(&blocker)
        };
        since = at;
    }
    if blockers.is_empty() && since < died {
        died
    } else {
        read_until
    }
}

/// The subscriptions that are active at the end, by process.
pub(crate) fn live_subscriptions(
    history: &History,
) -> BTreeMap<Origin, Vec<SubscriptionTarget<'_>>> {
    let end = history.samples.last().map_or(0, |last| last.at);
    let mut live: BTreeMap<Origin, Vec<SubscriptionTarget>> = BTreeMap::new();
    for subscription in subscriptions(history) {
        let has_begun = subscription.confirmed.is_some();
        if let Some(process) = subscription
            .request
            .process
            .filter(|_| has_begun && subscription.ended >= end)
        {
            let now = history.lineage(process).last().copied().unwrap_or(process);
            live.entry(now).or_default().push(subscription.target);
        }
    }
    live
}
