//! G12, locks guard data: after a handoff, the receiver's node has what the sender wrote before it.
//!
//! A *handoff* leads from one request to a reply or message that depends on it:
//! - from a push to the pop that returns its element, and from a publication to its delivery;
//! - from the release of a lock to its next acquisition, and from a `GETSET` to the one that
//!   returns its value. These count only where G6 requires a single leader
//!   ([`anomalies`](super::anomalies)). Locks with a TTL are skipped, because an expiry is not a
//!   release.
//!
//! Two things are checked on the receiver's process. Its version vector must cover the sender's own
//! operations. Its reads must find every key that was written only once, if the sender's process
//! had completed that write. This includes writes that the leader made for the sender.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::{Command, Event, Reply};
use headcount_cluster::Origin;

use super::anomalies::{Anomalies, span};
use super::{Executed, ParsedRequest, by_key, describe, executed, locks};
use crate::shared::plan::commands;
use crate::shared::plan::{ClientRequest, HandleKind};
use crate::verification::checkers::Verdict;
use crate::verification::checkers::messages::topics::publication;
use crate::verification::checkers::replication::snapshot_loads::SnapshotLoads;
use crate::verification::history::{History, RequestRecord};

/// The requests for one key, in order.
type Requests<'a> = [(&'a RequestRecord, ParsedRequest<'a>)];

struct Handoff<'a> {
    sender: &'a RequestRecord,
    /// The process that received the reply or message.
    receiver: Origin,
    at: u64,
}

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "G12",
        "the receiver of a lock, job or message sees what its sender wrote before",
    );
    let anomalies = Anomalies::new(history);
    let keys = by_key(history);
    let mut handoffs = Vec::new();
    for requests in keys.values() {
        let guarded = released_locks(requests).into_iter().chain(swaps(requests));
        let guarded = guarded.filter(|(first, _, receiver)| anomalies.must_differ(first, receiver));
        let pairs = guarded
            .map(|(_, sender, receiver)| (sender, receiver))
            .chain(jobs(requests));
        handoffs.extend(pairs.filter_map(|(sender, receiver)| {
            Some(Handoff {
                sender,
                receiver: receiver.process?,
                at: span(receiver).1,
            })
        }));
    }
    // The `causality` checker compares the vectors of messages.
    check_vectors(history, &handoffs, &mut verdict);
    handoffs.extend(messages(history));
    for requests in keys.values() {
        check_reads(requests, &handoffs, &mut verdict);
    }
    verdict
}

/// Each acquisition that only one release can have allowed, as the previous acquisition, the
/// release and the next one.
fn released_locks<'a>(
    requests: &Requests<'a>,
) -> Vec<(&'a RequestRecord, &'a RequestRecord, &'a RequestRecord)> {
    if requests
        .iter()
        .any(|(_, parsed)| locks::ttl_seconds(parsed).is_some())
    {
        return Vec::new();
    }
    let acquires = |(request, parsed): &&(&RequestRecord, ParsedRequest)| {
        matches!(parsed, ParsedRequest::Command(_))
            && locks::lock_value(parsed).is_some()
            && locks::has_succeeded(request)
    };
    let holders: Vec<&RequestRecord> = requests
        .iter()
        .filter(acquires)
        .map(|(request, _)| *request)
        .collect();
    let releases: Vec<_> = requests
        .iter()
        .filter_map(|(request, parsed)| Some((*request, locks::release_window(request, parsed)?)))
        .collect();
    let handoff = |pair: &[&'a RequestRecord]| {
        let &[first, next] = pair else { return None };
        let mut between = releases
            .iter()
            .filter(|(_, (from, until))| *from <= span(next).1 && *until >= first.at);
        let (release, _) = between.next().filter(|_| between.next().is_none())?;
        let is_by_holder =
            release.process == first.process && span(first).1 < release.at.min(next.at);
        is_by_holder.then_some((first, *release, next))
    };
    holders.windows(2).filter_map(handoff).collect()
}

/// Each `GETSET` that returned another's value, in the form of [`released_locks`].
fn swaps<'a>(
    requests: &Requests<'a>,
) -> Vec<(&'a RequestRecord, &'a RequestRecord, &'a RequestRecord)> {
    let written = |command: &Command| match command {
        Command::Getset { value, .. } => vec![value.clone()],
        _ => Vec::new(),
    };
    let pairs = transfers(requests, written, |command| {
        matches!(command, Command::Getset { .. })
    });
    let confirmed = pairs
        .into_iter()
        .filter(|(sender, _)| executed(sender) == Executed::Yes);
    confirmed
        .map(|(sender, receiver)| (sender, sender, receiver))
        .collect()
}

/// Each push, with the pops that returned its elements.
fn jobs<'a>(requests: &Requests<'a>) -> Vec<(&'a RequestRecord, &'a RequestRecord)> {
    let pushed = |command: &Command| match command {
        Command::Rpush { values, .. } | Command::Lpush { values, .. } => values.clone(),
        _ => Vec::new(),
    };
    transfers(requests, pushed, commands::is_pop)
}

/// Pairs the only request that wrote a value with each request that returned it.
fn transfers<'a>(
    requests: &Requests<'a>,
    written: impl Fn(&Command) -> Vec<Bytes>,
    returns_value: impl Fn(&Command) -> bool,
) -> Vec<(&'a RequestRecord, &'a RequestRecord)> {
    let commands = || {
        requests
            .iter()
            .filter_map(|(request, parsed)| match parsed {
                ParsedRequest::Command(command) => Some((*request, command)),
                ParsedRequest::CompareAndSet { .. } => None,
            })
    };
    let mut writers: BTreeMap<Bytes, Vec<&RequestRecord>> = BTreeMap::new();
    for (request, command) in commands() {
        for value in written(command) {
            writers.entry(value).or_default().push(request);
        }
    }
    let pair = |(receiver, _): (&'a RequestRecord, &Command)| {
        let &[sender] = writers.get(returned_value(receiver)?)?.as_slice() else {
            return None;
        };
        Some((sender, receiver))
    };
    commands()
        .filter(|(_, command)| returns_value(command))
        .filter_map(pair)
        .collect()
}

/// The value in a reply. A blocking pop returns it after the key.
fn returned_value(request: &RequestRecord) -> Option<&Bytes> {
    match &request.answer {
        Some((_, Ok(Reply::Array(parts)))) => parts.last(),
        Some((_, Ok(Reply::Bulk(value)))) => Some(value),
        _ => None,
    }
}

/// The deliveries of messages that were published once.
fn messages(history: &History) -> Vec<Handoff<'_>> {
    let mut publishers: BTreeMap<(Bytes, Bytes), Vec<&RequestRecord>> = BTreeMap::new();
    for one in history.requests.iter().filter_map(publication) {
        publishers
            .entry((one.topic, one.message))
            .or_default()
            .push(one.request);
    }
    let deliveries = history.events.iter().filter_map(|received| {
        let Event::Message { topic, payload, .. } = &received.event else {
            return None;
        };
        let &[sender] = publishers
            .get(&(topic.clone(), payload.clone()))?
            .as_slice()
        else {
            return None;
        };
        Some(Handoff {
            sender,
            receiver: received.process,
            at: received.at,
        })
    });
    deliveries.collect()
}

/// Checks the version vector at the receiver's first request after each handoff.
fn check_vectors(history: &History, handoffs: &[Handoff], verdict: &mut Verdict) {
    let loads = SnapshotLoads::new(history);
    for Handoff {
        sender,
        receiver,
        at,
    } in handoffs
    {
        let later = &history.requests[history
            .requests
            .partition_point(|request| request.at <= *at)..];
        let next = later
            .iter()
            .find(|request| request.process == Some(*receiver) && request.begun.is_some());
        let (Some(next), Some(author)) = (
            next.filter(|next| !loads.may_see_more(next)),
            sender.process,
        ) else {
            continue;
        };
        let known = next.saw.get(&author).copied();
        // A dead origin may have been forgotten before the receiver joined.
        if known.is_none()
            && history.processes.iter().any(|process| {
                process.origin == author && process.until.is_some_and(|(end, _)| end < *at)
            })
        {
            continue;
        }
        let known = known.unwrap_or(0);
        let written = sender.saw.get(&author).copied().unwrap_or(0);
        verdict.check(known >= written, next.at, || {
            format!(
                "n{} has {known} of the {written} operations that {author} wrote before {}, which \
                 reached it at {at} ms",
                next.node,
                describe(sender)
            )
        });
    }
}

/// Checks the reads of a key that has a single write, which nothing can remove.
fn check_reads(requests: &Requests, handoffs: &[Handoff], verdict: &mut Verdict) {
    let mut writes = requests.iter().filter(|(_, parsed)| !parsed.is_read());
    let (Some((write, ParsedRequest::Command(command))), None) = (writes.next(), writes.next())
    else {
        return;
    };
    let creates_value = matches!(
        command,
        Command::Set {
            seconds: None,
            nx: false,
            ..
        } | Command::Getset { .. }
            | Command::Incrby { .. }
    );
    let is_shared = matches!(
        write.ask,
        ClientRequest::Command {
            via: HandleKind::Shared | HandleKind::Atomic,
            ..
        }
    );
    if !creates_value || !is_shared || executed(write) != Executed::Yes {
        return;
    }
    let follows_write = |handoff: &&Handoff| {
        handoff.sender.process == write.process
            && handoff
                .sender
                .begun
                .is_some_and(|begun| span(write).1 < begun)
    };
    let handoffs: Vec<&Handoff> = handoffs.iter().filter(follows_write).collect();
    for (read, _) in requests
        .iter()
        .filter(|(_, parsed)| matches!(parsed, ParsedRequest::Command(Command::Get { .. })))
    {
        let Some((at, Ok(reply))) = &read.answer else {
            continue;
        };
        let precedes = |handoff: &&&Handoff| {
            Some(handoff.receiver) == read.process && handoff.at < read.done_at()
        };
        let Some(handoff) = handoffs.iter().find(precedes) else {
            continue;
        };
        verdict.check(*reply != Reply::Nil, *at, || {
            format!(
                "{} does not see {}, which came before {}, which reached the reader's node at {} \
                 ms",
                describe(read),
                describe(write),
                describe(handoff.sender),
                handoff.at
            )
        });
    }
}
