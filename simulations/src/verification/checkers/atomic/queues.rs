//! Lists used as queues: each element is delivered once, to the longest waiter, and none is lost.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headcount::{Command, Error, Reply};

use super::anomalies::{Anomalies, span};
use super::{Executed, KeyRequests, check_distinct, describe, executed, is_read};
use crate::shared::plan::commands;
use crate::verification::checkers::Verdict;
use crate::verification::checkers::stable_periods::FLUSH_TIMEOUT_MS;
use crate::verification::history::{KeyContents, RequestRecord};

/// How long a leader may take to learn that a caller has cancelled.
const CANCEL_DELAY_MS: u64 = 2_000;

/// A list that is only pushed to and popped from, with the results.
struct Queue<'a> {
    anomalies: &'a Anomalies<'a>,
    key: &'a Bytes,
    requests: Vec<(&'a RequestRecord, &'a Command)>,
    pushed: BTreeMap<Bytes, Vec<&'a RequestRecord>>,
    popped: Vec<(Bytes, &'a RequestRecord)>,
}

pub(super) fn check(anomalies: &Anomalies, key: &KeyRequests, verdict: &mut Verdict) {
    let (key, Some(requests)) = (key.name, key.commands()) else {
        return;
    };
    let is_queue = requests.iter().all(|(_, command)| {
        commands::is_pop(command)
            || is_read(command)
            || matches!(command, Command::Rpush { .. } | Command::Lpush { .. })
    });
    if !is_queue {
        return;
    }
    let mut pushed: BTreeMap<Bytes, Vec<&RequestRecord>> = BTreeMap::new();
    for (request, command) in &requests {
        if let Command::Rpush { values, .. } | Command::Lpush { values, .. } = command {
            for value in values {
                pushed.entry(value.clone()).or_default().push(request);
            }
        }
    }
    let popped: Vec<(Bytes, &RequestRecord)> = requests
        .iter()
        .filter_map(|(request, _)| Some((popped(request, key)?, *request)))
        .collect();
    for (element, request) in &popped {
        verdict.check(pushed.contains_key(element), span(request).1, || {
            format!(
                "{element:?} was never pushed to {key:?}, but was popped by {}",
                describe(request)
            )
        });
    }
    let is_unique = |element: &Bytes| pushed.get(element).is_some_and(|pushes| pushes.len() == 1);
    let unique = popped
        .iter()
        .filter(|(element, _)| is_unique(element))
        .map(|(element, request)| (element.clone(), *request));
    let requeued: Vec<&RequestRecord> = requests
        .iter()
        .filter(|(request, command)| may_be_requeued(request, command))
        .map(|(request, _)| *request)
        .collect();
    let must_differ = |one: &RequestRecord, other: &RequestRecord| {
        // An element that was popped on both sides of a partition is requeued if one of the callers
        // is gone.
        let is_requeued = || {
            requeued
                .iter()
                .any(|pop| pop.at <= span(other).1 && !anomalies.must_differ_at_once(one, pop))
        };
        anomalies.must_differ_at_once(one, other)
            || anomalies.must_differ(one, other) && !is_requeued()
    };
    check_distinct(must_differ, key, unique, "the same element", verdict);
    let queue = Queue {
        anomalies,
        key,
        requests,
        pushed,
        popped,
    };
    check_waiter_order(&queue, verdict);
    check_no_starvation(&queue, verdict);
    check_remaining(&queue, verdict);
}

/// Whether a pop may have removed an element that is requeued because its caller never received it.
fn may_be_requeued(request: &RequestRecord, command: &Command) -> bool {
    let is_empty = matches!(request.answer, Some((_, Ok(Reply::Nil))));
    commands::is_pop(command) && (executed(request) != Executed::Yes || is_empty)
}

fn is_blocking(command: &Command) -> bool {
    matches!(command, Command::Brpop { .. } | Command::Blpop { .. })
}

/// The element that a pop returned from this key.
fn popped(request: &RequestRecord, key: &Bytes) -> Option<Bytes> {
    match (commands::parse(&request.ask)?, request.answer.as_ref()?) {
        (Command::Rpop { .. } | Command::Lpop { .. }, (_, Ok(Reply::Bulk(value)))) => {
            Some(value.clone())
        }
        (Command::Brpop { .. } | Command::Blpop { .. }, (_, Ok(Reply::Array(found)))) => {
            let found: Vec<Bytes> = found.iter().cloned().collect();
            (found.first() == Some(key))
                .then(|| found.get(1).cloned())
                .flatten()
        }
        _ => None,
    }
}

/// Checks that no popped element remains at the end, and that no element was lost, except to pops
/// with an unknown outcome or with the node that pushed it.
fn check_remaining(
    Queue {
        anomalies,
        key,
        requests,
        pushed,
        popped,
    }: &Queue,
    verdict: &mut Verdict,
) {
    let history = anomalies.history;
    let Some(last) = history
        .samples
        .last()
        .filter(|last| last.at >= history.calm_at && last.is_connected())
    else {
        return;
    };
    let text = String::from_utf8_lossy(key).into_owned();
    let Some(observed) = last.running().next().map(|(_, observed)| observed) else {
        return;
    };
    let remaining: BTreeSet<Bytes> = match observed.keys.get(&text) {
        Some(KeyContents::List(elements)) => elements.iter().cloned().collect(),
        _ => BTreeSet::new(),
    };
    let is_author_alive = |request: &RequestRecord| {
        request.process.is_some_and(|process| {
            last.running()
                .any(|(_, observed)| observed.origin == process)
        })
    };
    let is_quiet = history
        .processes
        .iter()
        .all(|process| process.until.is_none());
    for (element, request) in popped
        .iter()
        .filter(|(element, _)| pushed.get(element).is_some_and(|pushes| pushes.len() == 1))
    {
        let must_be_absent =
            is_quiet || is_author_alive(request) && !anomalies.may_diverge(request.at, last.at);
        if must_be_absent {
            verdict.check(!remaining.contains(element), last.at, || {
                format!(
                    "{element:?} is still in {key:?} although it was popped by {}",
                    describe(request)
                )
            });
        }
    }
    let taken: BTreeSet<&Bytes> = popped.iter().map(|(element, _)| element).collect();
    // Elements pushed by a session are removed with it.
    let has_ended = |push: &RequestRecord| history.session_ends(push).next().is_some();
    let stays =
        |push: &RequestRecord| push.wrote.is_some() && is_author_alive(push) && !has_ended(push);
    let is_written = |pushes: &[&RequestRecord]| pushes.iter().any(|push| stays(push));
    let is_missing = |element: &Bytes| !remaining.contains(element) && !taken.contains(element);
    let written = pushed.iter().filter(|(_, pushes)| is_written(pushes));
    let missing: Vec<(&Bytes, &RequestRecord)> = written
        .filter(|(element, _)| is_missing(element))
        .map(|(element, pushes)| (element, pushes[0]))
        .collect();
    // Each pop with an unknown outcome accounts for at most one element.
    let unknown = requests
        .iter()
        .filter(|(request, command)| is_unknown_pop(anomalies, request, command))
        .count();
    verdict.check(missing.len() <= unknown, last.at, || {
        let lines: Vec<String> = missing
            .iter()
            .map(|(element, push)| format!("{element:?} by {}", describe(push)))
            .collect();
        format!(
            "{} elements that were pushed to {key:?} were neither popped nor left in the list, \
             although only {unknown} pops with an unknown outcome may have taken one: {}",
            missing.len(),
            lines.join("; ")
        )
    });
}

/// Whether a pop's outcome is unknown.
fn is_unknown_pop(anomalies: &Anomalies, request: &RequestRecord, command: &Command) -> bool {
    let history = anomalies.history;
    // A cancelled pop's element is requeued. The outcome is unknown only if the process died around
    // that time, or may have missed the reply and died later.
    let is_requeued = || {
        let died = request
            .process
            .and_then(|process| history.ended_at(process));
        let survived = |cancelled_at: u64| {
            let settled = cancelled_at + CANCEL_DELAY_MS;
            died.is_none_or(|died| settled < died && anomalies.is_orderly(cancelled_at, settled))
        };
        request.given_up.is_some_and(survived)
    };
    commands::is_pop(command)
        && (executed(request) == Executed::Unknown && !is_requeued()
            || is_abandoned(anomalies, request))
}

/// Whether a process may have left before receiving a pop's reply, because the leader died or
/// was hard to reach.
fn is_abandoned(anomalies: &Anomalies, request: &RequestRecord) -> bool {
    let Some((_, Err(Error::Closed))) = request.answer else {
        return false;
    };
    let left_at = request
        .process
        .and_then(|process| anomalies.history.ended_at(process));
    left_at
        .is_some_and(|left_at| !anomalies.is_orderly(request.done_at(), left_at + FLUSH_TIMEOUT_MS))
}

/// How soon an element must reach a waiter in a stable cluster.
const SERVE_TIMEOUT_MS: u64 = 5_000;

/// Checks that, in a stable cluster that must have a leader, no pop stays blocked while an
/// element is available.
fn check_no_starvation(
    Queue {
        anomalies,
        key,
        requests,
        pushed,
        popped,
    }: &Queue,
    verdict: &mut Verdict,
) {
    for (element, pushes) in pushed {
        let [push] = pushes[..] else { continue };
        let Some((at, Ok(_))) = push.answer else {
            continue;
        };
        let until = at + SERVE_TIMEOUT_MS;
        let may_have_taken = |(request, command): &(&RequestRecord, &Command)| {
            commands::is_pop(command)
                && request.at <= until
                && executed(request) == Executed::Unknown
                && !is_blocking(command)
        };
        let is_taken = popped
            .iter()
            .any(|(taken, by)| taken == element && span(by).1 <= until)
            || requests.iter().any(may_have_taken);
        if is_taken || !anomalies.is_quiet(at, until) || !anomalies.has_majority(at, until) {
            continue;
        }
        let waits = |request: &RequestRecord| {
            let ended = request
                .answer
                .as_ref()
                .map(|(ended, _)| *ended)
                .or(request.given_up)
                .unwrap_or(u64::MAX);
            let is_alive = request.process.is_some_and(|process| {
                anomalies
                    .history
                    .ended_at(process)
                    .is_none_or(|end| end > until)
            });
            request.begun.is_some_and(|begun| begun <= at) && ended > until && is_alive
        };
        let waiter = requests
            .iter()
            .find(|(request, command)| is_blocking(command) && waits(request));
        verdict.check(waiter.is_none(), until, || {
            let waiter = waiter.map_or_default(|(request, _)| describe(request));
            format!(
                "{element:?} has been in {key:?} since {at} ms, while a blocking pop is still \
                 waiting: {waiter}"
            )
        });
    }
}

/// The margin by which a waiter must precede another, and outlast its pop, to have certainly been
/// first in line.
const ORDER_MARGIN_MS: u64 = 1_000;

/// Checks that no pop is served ahead of one that has waited longer for the same key, also by the
/// nodes' clocks.
fn check_waiter_order(
    Queue {
        anomalies,
        key,
        requests,
        ..
    }: &Queue,
    verdict: &mut Verdict,
) {
    let began = |request: &RequestRecord| anomalies.clocks.at(request.done_at());
    let waiters: Vec<&RequestRecord> = requests
        .iter()
        .filter(|(_, command)| is_blocking(command))
        .map(|(request, _)| *request)
        .collect();
    for served in &waiters {
        let Some((at, _)) = served
            .answer
            .as_ref()
            .filter(|_| popped(served, key).is_some())
        else {
            continue;
        };
        for skipped in &waiters {
            let until = skipped
                .answer
                .as_ref()
                .map(|(until, _)| *until)
                .or(skipped.given_up);
            let is_before = skipped.at + ORDER_MARGIN_MS < served.at
                && until.is_some_and(|until| until > at + ORDER_MARGIN_MS);
            let is_longer = is_before
                && began(skipped)
                    .plus(ORDER_MARGIN_MS as i64)
                    .is_before(began(served));
            if is_longer && anomalies.is_quiet(skipped.at, *at) {
                verdict.fail(*at, || {
                    format!(
                        "an element of {key:?} went to {} instead of {}",
                        describe(served),
                        describe(skipped)
                    )
                });
            }
        }
    }
}
