//! G5, concurrent expiries: of deadlines set concurrently on a key, the latest wins, and removing
//! the expiry wins over all of them.
//!
//! It checks keys that were filled by one command, after which only the deadline changed. A command
//! that sets or removes a deadline replaces those that its node had seen, so a node's vector
//! determines which deadlines are concurrent there. While readers see the key, it has all its
//! entries, and `TTL` reports the winning deadline. Once that deadline has passed on their own
//! clock, they no longer see the key.
//!
//! Until then they do see it, whatever became of the replaced deadlines, in two cases:
//! - each of those was outlived by a renewal that a majority had before any clock reached it;
//! - the cluster is connected, and no node that changed the deadline has restarted or loaded a
//!   snapshot since. Such a node restores a key that was removed while it was away.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::{Command, Reply};

use super::clock_bounds::{Clocks, TimeRange};
use crate::shared::plan::commands;
use crate::shared::plan::{ClientRequest, HandleKind};
use crate::verification::checkers::Verdict;
use crate::verification::checkers::replication::snapshot_loads::SnapshotLoads;
use crate::verification::checkers::stable_periods::Stability;
use crate::verification::history::{History, RequestRecord};

/// How long a connected cluster may take to exchange a removal and its restoration.
const RESTORATION_MS: u64 = 5_000;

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
    /// The number of its members, fields or elements.
    length: usize,
    changes: Vec<ExpiryChange<'a>>,
    reads: Vec<(&'a RequestRecord, Command)>,
}

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "lives",
        "of several concurrent deadlines for a key, the latest wins",
    );
    let (clocks, loads) = (Clocks::new(history), SnapshotLoads::new(history));
    let stability = Stability::new(history);
    let mut keys: BTreeMap<Bytes, Vec<(&RequestRecord, Command)>> = BTreeMap::new();
    for request in history
        .requests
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
                key.check_read((&stability, &clocks), read, command, reply, &mut verdict);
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
        let mut length = 0;
        for (request, command) in requests {
            let deadline = match &command {
                Command::Get { .. }
                | Command::Exists { .. }
                | Command::Ttl { .. }
                | Command::Scard { .. }
                | Command::Hlen { .. }
                | Command::Llen { .. } => {
                    reads.push((request, command));
                    continue;
                }
                Command::Expire {
                    seconds: seconds @ 1..,
                    ..
                } => Some(clocks.at(request.done_at()).plus(seconds * 1_000)),
                Command::Persist { .. } => None,
                Command::Set {
                    seconds: seconds @ (None | Some(1..)),
                    nx: false,
                    ..
                } if created.is_none() => {
                    created = Some(request);
                    let Some(seconds) = seconds else { continue };
                    Some(clocks.at(request.done_at()).plus(seconds * 1_000))
                }
                Command::Sadd { .. } | Command::Hset { .. } | Command::Rpush { .. }
                    if created.is_none() =>
                {
                    created = Some(request);
                    if let Some((_, Ok(Reply::Integer(added)))) = request.answer {
                        length = added as usize;
                    }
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
            && changes.iter().all(|change| {
                is_shared(change.request)
                    && (change.request.has_seen(created) || std::ptr::eq(change.request, created))
            });
        is_checkable.then_some(Self {
            name,
            created,
            length,
            changes,
            reads,
        })
    }

    fn check_read(
        &self,
        (stability, clocks): (&Stability<'_>, &Clocks),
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
        let history = stability.history;
        let is_kept = || {
            self.reached_deadlines(clocks, read.done_at())
                .all(|(change, at)| self.is_renewed_in_time((history, clocks), change, at, read))
                || stability.is_quiet(
                    read.done_at().saturating_sub(RESTORATION_MS),
                    read.done_at(),
                ) && known.len() == self.changes.len()
                    && self.can_be_restored(history, read)
        };
        if is_alive && is_kept() {
            verdict.check(is_visible, read.at, || describe("should still exist"));
            if let (Command::Scard { .. } | Command::Hlen { .. } | Command::Llen { .. }, true) =
                (command, is_visible)
            {
                verdict.check(
                    *reply == Reply::Integer(self.length as i64),
                    read.at,
                    || describe(&format!("should have {} entries", self.length)),
                );
            }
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

    /// The deadlines that some clock may have reached.
    fn reached_deadlines(
        &self,
        clocks: &Clocks,
        by: u64,
    ) -> impl Iterator<Item = (&ExpiryChange<'a>, TimeRange)> {
        let times = clocks.between(self.created.done_at(), by.max(self.created.done_at()));
        let deadlines = self
            .changes
            .iter()
            .filter_map(|change| Some((change, change.deadline?)));
        deadlines.filter(move |(_, deadline)| !times.is_before(*deadline))
    }

    /// Whether a majority had a later deadline before any clock reached this one, and still runs.
    fn is_renewed_in_time(
        &self,
        (history, clocks): (&History, &Clocks),
        change: &ExpiryChange,
        deadline: TimeRange,
        read: &RequestRecord,
    ) -> bool {
        let from = self.created.done_at();
        let samples = history.samples_between(from, read.done_at());
        let in_time = samples.partition_point(|it| clocks.between(from, it.at).is_before(deadline));
        let Some(sample) = samples[..in_time].last() else {
            return false;
        };
        let mut renewals = self.changes.iter().filter(|renewal| {
            renewal
                .deadline
                .is_none_or(|later| deadline.is_before(later))
                && !change.request.has_seen(renewal.request)
        });
        renewals.any(|renewal| {
            let (Some(author), Some((_, seq))) = (renewal.request.process, renewal.request.wrote)
            else {
                return false;
            };
            let holders = sample.running().filter(|(_, node)| {
                node.applied_seq(author) >= Some(seq)
                    && history
                        .ended_at(node.origin)
                        .is_none_or(|at| at > read.done_at())
            });
            2 * holders.count() > sample.nodes.len()
        })
    }

    /// Whether the nodes that changed the deadline have received all removals as operations.
    fn can_be_restored(&self, history: &History, read: &RequestRecord) -> bool {
        self.changes.iter().all(|ExpiryChange { request, .. }| {
            let loads_at = |at| {
                let mut nodes = history.samples_until(at).last()?.running();
                let (_, node) = nodes.find(|(_, node)| Some(node.origin) == request.process)?;
                Some(node.stats.snapshots_loaded)
            };
            loads_at(request.done_at()).is_some_and(|loads| loads_at(read.done_at()) == Some(loads))
        })
    }
}

/// Rounds to seconds as `TTL` does.
fn round_to_seconds(ms: i64) -> i64 {
    (ms.max(0) + 500) / 1_000
}
