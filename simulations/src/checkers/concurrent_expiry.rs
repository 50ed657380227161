//! G5, concurrent expiries: of deadlines set concurrently on a key, the latest wins, and removing
//! the expiry wins over all of them.
//!
//! It checks keys that were filled by one command, after which only the deadline changed. A command
//! that sets or removes a deadline replaces those that its node had seen, so a node's vector
//! determines which deadlines are concurrent there. No node may remove the key until some clock
//! reaches the earliest deadline. While readers see the key, `TTL` reports the winning deadline.
//! Once that deadline has passed on their own clock, they no longer see the key.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::{Command, Reply};

use super::Verdict;
use super::clock_bounds::{Clocks, TimeRange};
use super::snapshot_loads::SnapshotLoads;
use crate::history::{History, RequestRecord};
use crate::model::commands;
use crate::plan::{ClientRequest, HandleKind};

/// A command that set or removed a key's expiry.
struct ExpiryChange<'a> {
    request: &'a RequestRecord,
    /// When the key expires by the writer's clock, or `None` if the expiry was removed.
    deadline: Option<TimeRange>,
}

/// A key that was filled by one command.
struct ExpiringKey<'a> {
    name: Bytes,
    created: &'a RequestRecord,
    changes: Vec<ExpiryChange<'a>>,
    reads: Vec<(&'a RequestRecord, Command)>,
}

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "lives",
        "of several concurrent deadlines for a key, the latest wins",
    );
    let (clocks, loads) = (Clocks::new(history), SnapshotLoads::new(history));
    let mut keys: BTreeMap<Bytes, Vec<(&RequestRecord, Command)>> = BTreeMap::new();
    for request in history
        .asked
        .iter()
        .filter(|request| request.begun.is_some())
    {
        let named = match &request.ask {
            ClientRequest::CompareAndSet { key, .. } => vec![(Bytes::from(key.clone()), None)],
            action => {
                let command = commands::parse(action);
                let keys = command.iter().flat_map(commands::keys);
                keys.map(|key| (key, command.clone())).collect()
            }
        };
        for (key, command) in named {
            // Treat a compare-and-set as a deletion, which excludes the key from this check.
            let command = command.unwrap_or_else(|| Command::Del {
                keys: vec![key.clone()],
            });
            keys.entry(key).or_default().push((request, command));
        }
    }
    for (name, requests) in keys {
        let Some(key) = ExpiringKey::new(name, requests, &clocks) else {
            continue;
        };
        for (read, command) in &key.reads {
            if let Some((_, Ok(reply))) = read.answer.as_ref().filter(|_| !loads.may_see_more(read))
            {
                key.check_read(&clocks, read, command, reply, &mut verdict);
            }
        }
    }
    verdict
}

impl<'a> ExpiringKey<'a> {
    /// Returns the key if one command created it and all others only read it or change its expiry.
    fn new(
        name: Bytes,
        requests: Vec<(&'a RequestRecord, Command)>,
        clocks: &Clocks,
    ) -> Option<Self> {
        let (mut created, mut changes, mut reads) = (None, Vec::new(), Vec::new());
        for (request, command) in requests {
            let deadline = match command {
                Command::Get { .. } | Command::Exists { .. } | Command::Ttl { .. } => {
                    reads.push((request, command));
                    continue;
                }
                Command::Expire {
                    seconds: seconds @ 1..,
                    ..
                } => Some(clocks.at(request.done_at()).plus(seconds * 1_000)),
                Command::Persist { .. } => None,
                Command::Set {
                    seconds: None,
                    nx: false,
                    ..
                }
                | Command::Sadd { .. }
                | Command::Hset { .. }
                | Command::Rpush { .. }
                    if created.is_none() =>
                {
                    created = Some(request);
                    continue;
                }
                _ => return None,
            };
            if request.wrote.is_some() {
                changes.push(ExpiryChange { request, deadline });
            }
        }
        let created = created?;
        let is_shared = |request: &RequestRecord| {
            matches!(
                request.ask,
                ClientRequest::Command {
                    via: HandleKind::Shared,
                    ..
                }
            )
        };
        let is_checkable = is_shared(created)
            && changes
                .iter()
                .all(|change| is_shared(change.request) && change.request.has_seen(created));
        is_checkable.then_some(Self {
            name,
            created,
            changes,
            reads,
        })
    }

    fn check_read(
        &self,
        clocks: &Clocks,
        read: &RequestRecord,
        command: &Command,
        reply: &Reply,
        verdict: &mut Verdict,
    ) {
        let known: Vec<&ExpiryChange> = self
            .changes
            .iter()
            .filter(|change| read.has_seen(change.request))
            .collect();
        if !read.has_seen(self.created) || known.is_empty() {
            return;
        }
        let is_current = |change: &&&ExpiryChange| {
            known
                .iter()
                .all(|other| !other.request.has_seen(change.request))
        };
        let current: Vec<&&ExpiryChange> = known.iter().filter(is_current).collect();
        let latest = |one: TimeRange, other: TimeRange| TimeRange {
            min: one.min.max(other.min),
            max: one.max.max(other.max),
        };
        let deadline: Option<Option<TimeRange>> = current
            .iter()
            .map(|change| change.deadline)
            .reduce(|one, other| one.zip(other).map(|(one, other)| latest(one, other)));
        let Some(deadline) = deadline else { return };
        let now = clocks.at(read.done_at());
        let is_visible = match (command, reply) {
            (Command::Ttl { .. }, reply) => *reply != Reply::Integer(-2),
            (_, reply) => !matches!(reply, Reply::Nil | Reply::Integer(0)),
        };
        let describe = |what: &str| {
            let of = |change: &&ExpiryChange| {
                format!(
                    "`{}` on n{} at {} ms",
                    change.request.ask,
                    change.request.node,
                    change.request.done_at()
                )
            };
            let lines: Vec<String> = known.iter().map(of).collect();
            format!(
                "client {} on n{} sent `{}` at {} ms and received {reply:?}; {:?} {what}: {}",
                read.client,
                read.node,
                read.ask,
                read.done_at(),
                self.name,
                lines.join("; ")
            )
        };
        if deadline.is_some_and(|deadline| now.is_at_or_after(deadline)) {
            verdict.check(!is_visible, read.at, || describe("should have expired"));
            return;
        }
        let is_alive = deadline.is_none_or(|deadline| now.is_before(deadline));
        if is_alive && !self.may_be_removed(clocks, read.done_at()) {
            verdict.check(is_visible, read.at, || describe("should still exist"));
        }
        if let (Command::Ttl { .. }, Reply::Integer(ttl @ -1..)) = (command, reply) {
            let expected = deadline.map_or((-1, -1), |deadline| {
                (
                    round_to_seconds(deadline.min - now.max),
                    round_to_seconds(deadline.max - now.min),
                )
            });
            verdict.check((expected.0..=expected.1).contains(ttl), read.at, || {
                describe(&format!("should have a TTL of {expected:?} s"))
            });
        }
    }

    /// Whether any clock has reached any of the deadlines, so that a node unaware of a later one
    /// may have removed the key.
    fn may_be_removed(&self, clocks: &Clocks, by: u64) -> bool {
        let times = clocks.between(self.created.done_at(), by.max(self.created.done_at()));
        self.changes
            .iter()
            .filter_map(|change| change.deadline)
            .any(|deadline| !times.is_before(deadline))
    }
}

/// Rounds to seconds as `TTL` does.
fn round_to_seconds(ms: i64) -> i64 {
    (ms.max(0) + 500) / 1_000
}
