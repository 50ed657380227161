//! G5, expiry: no node shows a value at or after its deadline, or hides it earlier.
//!
//! It checks reads of keys that are only ever set with a TTL, against what the node had seen. A
//! value that was not overwritten is visible until its deadline and not afterwards, whichever node
//! removes it. Nodes agree on the time only approximately, so a value must be visible for as long
//! as no node's clock can have reached the deadline. A [single wrong clock](super::wrong_clock)
//! does not count.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::{Command, Reply};

use super::clock_bounds::{Clocks, TimeRange};
use super::wrong_clock;
use crate::shared::plan::commands;
use crate::shared::plan::{ClientRequest, HandleKind};
use crate::verification::checkers::Verdict;
use crate::verification::history::{History, RequestRecord};

/// A value that was set with a TTL.
struct ExpiringWrite<'a> {
    request: &'a RequestRecord,
    value: Bytes,
    /// The deadline by the writer's clock.
    deadline: TimeRange,
    /// The deadline by a correct clock.
    true_deadline: u64,
}

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "deadlines",
        "a key with a TTL is visible until its deadline, and not afterwards",
    );
    let clocks = Clocks::new(history);
    let true_until = wrong_clock::true_time_until(history);
    let mut keys: BTreeMap<Bytes, Vec<(&RequestRecord, Command)>> = BTreeMap::new();
    for request in history
        .requests
        .iter()
        .filter(|request| request.begun.is_some())
    {
        let Some(command) = commands::parse(&request.ask) else {
            continue;
        };
        for key in commands::keys(&command) {
            keys.entry(key)
                .or_default()
                .push((request, command.clone()));
        }
    }
    for (key, requests) in &keys {
        let Some(writes) = expiring_writes(requests, &clocks) else {
            continue;
        };
        for (request, command) in requests {
            if let (Command::Get { .. }, Some((_, Ok(reply)))) = (command, &request.answer) {
                check_read(
                    key,
                    &writes,
                    (&clocks, true_until),
                    (request, reply),
                    &mut verdict,
                );
            }
        }
    }
    verdict
}

/// The writes to a key, or `None` unless it is only read and set with a TTL.
fn expiring_writes<'a>(
    requests: &[(&'a RequestRecord, Command)],
    clocks: &Clocks,
) -> Option<Vec<ExpiringWrite<'a>>> {
    let mut writes = Vec::new();
    for (request, command) in requests {
        match command {
            Command::Get { .. } | Command::Ttl { .. } | Command::Exists { .. } => {}
            Command::Set {
                value,
                seconds: Some(seconds @ 1..),
                nx: false,
                ..
            } if matches!(
                request.ask,
                ClientRequest::Command {
                    via: HandleKind::Shared,
                    ..
                }
            ) =>
            {
                let deadline = clocks.at(request.done_at()).plus(seconds * 1_000);
                let true_deadline = request.done_at() + seconds.unsigned_abs() * 1_000;
                writes.push(ExpiringWrite {
                    request,
                    value: value.clone(),
                    deadline,
                    true_deadline,
                });
            }
            _ => return None,
        }
    }
    Some(writes)
}

fn check_read(
    key: &Bytes,
    writes: &[ExpiringWrite<'_>],
    (clocks, true_until): (&Clocks, u64),
    (request, reply): (&RequestRecord, &Reply),
    verdict: &mut Verdict,
) {
    if request.loading {
        return;
    }
    let known: Vec<&ExpiringWrite> = writes
        .iter()
        .filter(|write| request.has_seen(write.request))
        .collect();
    let describe = |what: &str, write: &ExpiringWrite| {
        format!(
            "client {} on n{} sent `{}` at {} ms and received {reply:?}; for {key:?}, {what} {:?} \
             at {} ms, with the deadline {:?} ms",
            request.client,
            request.node,
            request.ask,
            request.done_at(),
            write.request.client,
            write.request.done_at(),
            write.deadline
        )
    };
    let now = clocks.at(request.done_at());
    if let Reply::Bulk(value) = reply
        && let Some(write) = known.iter().find(|write| write.value == *value)
    {
        verdict.check(!now.is_at_or_after(write.deadline), request.at, || {
            describe("the expired value was set by client", write)
        });
    }
    // Find a write that had seen all the others, so that only its own deadline can remove it.
    let last = known.iter().find(|write| {
        known
            .iter()
            .all(|other| std::ptr::eq(*other, **write) || write.request.has_seen(other.request))
    });
    // A node that is not ready may not have compared its clock yet.
    let is_truly_alive = |write: &ExpiringWrite| {
        write.request.ready
            && request.ready
            && request.done_at() < true_until
            && request.done_at() + wrong_clock::MAX_ERROR_MS < write.true_deadline
    };
    if let Some(write) = last
        && (is_truly_alive(write)
            || clocks
                .between(write.request.done_at(), request.done_at())
                .is_before(write.deadline))
    {
        verdict.check(
            *reply == Reply::Bulk(write.value.clone()),
            request.at,
            || describe("the latest value was set by client", write),
        );
    }
}
