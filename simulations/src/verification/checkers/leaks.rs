//! G8, no leaks: an idle cluster has no open calls, unacknowledged writes, operation log, topics
//! without subscribers, keys invisible to readers, or dead origins.
//!
//! A cluster is idle once it has been connected and has written nothing for [`QUIET_ROUNDS`] gossip
//! rounds plus [`SETTLE_MS`], after clients cancelled their pending requests halfway through the
//! quiescent phase, which follows the faults. Nodes keep their log for a Down node, which may
//! return, so the log is not checked while there is one. Nodes also keep dead origins while a node
//! that timed out may return. They report when they do so, and the checker accepts this only if
//! some node really was silent for about the grace period.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headcount::membership::MemberState;
use headcount_cluster::Origin;

use super::Verdict;
use super::atomic::pops_in_doubt::is_pop_in_doubt;
use super::messages::topics;
use super::messages::topics::SubscriptionTarget;
use super::stable_periods::SAMPLE_INTERVAL_MS;
use crate::shared::plan::ClientRequest;
use crate::verification::history::{
    FINAL_SAMPLE_LEAD_MS, History, KeyContents, NodeSample, RequestRecord, Sample, WatchedCopy,
};

/// The gossip rounds for which the log is kept after all nodes have it, plus a margin for gossip to
/// spread.
const QUIET_ROUNDS: u64 = 25 + 15;

/// How long an atomic command may take to be settled everywhere, and its cached reply to be
/// dropped.
const SETTLE_MS: u64 = 4_000;

/// The gossip rounds needed to forget an origin: an earlier batch and then its own, each lasting
/// until the log is pruned and all nodes have confirmed it.
const FORGETTING_ROUNDS: u64 = 2 * (25 + 25);

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "G8",
        "when idle: no pending requests, interest equals live subscriptions, history pruned",
    );
    let Some(last) = history.samples.last() else {
        return verdict;
    };
    let since = last
        .at
        .saturating_sub(SETTLE_MS + QUIET_ROUNDS * history.plan.settings.gossip_ms);
    let cancelled_at = history.plan.final_requests_at();
    let idle: Vec<&Sample> = history
        .samples
        .iter()
        .filter(|sample| sample.at >= since)
        .collect();
    if since < cancelled_at
        || !idle.iter().all(|sample| sample.is_connected())
        || !has_no_writes(&idle)
    {
        return verdict;
    }
    let live = topics::live_subscriptions(history);
    let known: BTreeSet<Bytes> = live
        .values()
        .flatten()
        .filter_map(|target| match target {
            SubscriptionTarget::Topic(topic) => Some(Bytes::copy_from_slice(topic.as_bytes())),
            // As in Redis, patterns are not channels.
            SubscriptionTarget::Pattern(_) => None,
        })
        .collect();
    for (node, observed) in last.running() {
        let mut check_equal =
            |what: &str, actual: &dyn std::fmt::Debug, expected: &dyn std::fmt::Debug| {
                let (actual, expected) = (format!("{actual:?}"), format!("{expected:?}"));
                verdict.check(actual == expected, last.at, || {
                    format!(
                        "n{node} ({}) has been idle since {since} ms, and its {what} is {actual}, \
                         not {expected}",
                        observed.origin
                    )
                });
            };
        // A pop whose outcome is in doubt is resolved only by a majority.
        let in_doubt = if history.has_majority(last) {
            0
        } else {
            pops_in_doubt(history, observed)
        };
        check_equal(
            "open_calls",
            &observed.stats.open_calls,
            &observed.stats.open_calls.min(in_doubt),
        );
        // Messages for a node that has vanished are held for longer than this period.
        if !has_down_member(last, observed) {
            check_equal("backlog_bytes", &observed.stats.backlog_bytes, &0);
        }
        check_equal("unconfirmed_ops", &observed.stats.unconfirmed_ops, &0);
        check_equal(
            "watches",
            &observed.stats.watches,
            &watch_count(history, observed),
        );
        check_equal(
            "subscriptions",
            &observed.stats.subscriptions,
            &live.get(&observed.origin).map_or(0, Vec::len),
        );
        check_equal(
            "topics",
            &observed.topics.iter().collect::<BTreeSet<_>>(),
            &known.iter().collect::<BTreeSet<_>>(),
        );
        if !has_down_member(last, observed) {
            check_equal("oplog_bytes", &observed.stats.oplog_bytes, &0);
        }
    }
    check_invisible_keys(history, last, &mut verdict);
    check_dead_origins(history, last, &mut verdict);
    verdict
}

/// Checks that no key is stored that readers cannot see. Some node must remove an expired key, even
/// if the node that set its TTL has ended.
fn check_invisible_keys(history: &History, last: &Sample, verdict: &mut Verdict) {
    // A minority keeps expired keys, because the other nodes may have renewed them.
    if 2 * last.running().count() < history.plan.nodes {
        return;
    }
    // A key that expires at the very end is still being removed, so use the earlier sample that
    // covers all keys.
    let names = |sample: &Sample| -> BTreeSet<String> {
        sample
            .running()
            .flat_map(|(_, observed)| observed.keys.keys())
            .cloned()
            .collect()
    };
    let all = names(last);
    let covers_all_keys =
        |sample: &&Sample| sample.at + FINAL_SAMPLE_LEAD_MS <= last.at && names(sample) == all;
    let Some(before) = history.samples.iter().rfind(covers_all_keys) else {
        return;
    };
    let has_no_leader = !history.has_majority(last) && is_refused_when_calm(history);
    // An absent node's data file or Raft log may hold a later deadline, so expired keys are kept
    // until it returns.
    for (node, observed) in last.running().filter(|(_, observed)| {
        !has_down_member(last, observed) && observed.stats.disks_absent == 0 && !has_no_leader
    }) {
        let Some(previous) = before.nodes[node]
            .as_ref()
            .filter(|previous| previous.origin == observed.origin)
        else {
            continue;
        };
        let visible = previous
            .keys
            .values()
            .filter(|visible| **visible != KeyContents::Missing)
            .count();
        verdict.check(observed.stats.keys <= visible, last.at, || {
            format!(
                "n{node} ({}) is idle and stores {} keys, of which readers saw {visible}",
                observed.origin, observed.stats.keys
            )
        });
    }
}

/// Whether a command was refused for lack of a majority after the faults had ended.
fn is_refused_when_calm(history: &History) -> bool {
    use headcount::Error;
    use headcount::presence::TryAgain::{NoMajority, NoVoters, NotCaughtUp};
    let mut answers = history.requests.iter().filter_map(|it| it.answer.as_ref());
    answers.any(|(at, answer)| {
        *at >= history.calm_at
            && matches!(
                answer,
                Err(Error::TryAgain(
                    NoMajority { .. } | NoVoters { .. } | NotCaughtUp { .. }
                ))
            )
    })
}

/// Checks that dead origins have been dropped from all vectors.
fn check_dead_origins(history: &History, last: &Sample, verdict: &mut Verdict) {
    let since = last.at.saturating_sub(
        SETTLE_MS + (QUIET_ROUNDS + FORGETTING_ROUNDS) * history.plan.settings.gossip_ms,
    );
    let idle: Vec<&Sample> = history
        .samples
        .iter()
        .filter(|sample| sample.at >= since)
        .collect();
    let is_down = |sample: &&Sample| {
        sample
            .running()
            .any(|(_, observed)| has_down_member(sample, observed))
    };
    if since < history.calm_at
        || !idle.iter().all(|sample| sample.is_connected())
        || !has_no_writes(&idle)
        || idle.iter().any(is_down)
        || last
            .running()
            .any(|(_, observed)| observed.expects_strangers)
    {
        return;
    }
    // Forgetting begins only when the last hold has ended.
    let mut while_idle = idle.iter().flat_map(|sample| sample.running());
    if let Some((node, observed)) = while_idle.find(|(_, observed)| observed.held) {
        verdict.check(may_have_timed_out(history), last.at, || {
            format!(
                "n{node} ({}) retains all dead origins for a node that timed out, but no node \
                 timed out",
                observed.origin
            )
        });
        return;
    }
    let runs: BTreeSet<Origin> = last
        .running()
        .map(|(_, observed)| observed.origin)
        .collect();
    for (node, observed) in last.running() {
        let dead = history
            .processes
            .iter()
            .map(|process| process.origin)
            .filter(|origin| !runs.contains(origin));
        for origin in dead {
            verdict.check(!observed.vector.contains_key(&origin), last.at, || {
                format!(
                    "n{node} ({}) still tracks {origin}, which is dead, although the cluster has \
                     been idle since {since} ms",
                    observed.origin
                )
            });
        }
    }
}

/// Whether a node may have timed out: for about the grace period, some node considered it Down, or
/// had its writes without having met it.
fn may_have_timed_out(history: &History) -> bool {
    let threshold_ms = history
        .plan
        .settings
        .grace_ms
        .saturating_sub(2 * SAMPLE_INTERVAL_MS);
    let mut silences = Silences {
        history,
        since: BTreeMap::new(),
        met: BTreeSet::new(),
    };
    history.samples.iter().any(|sample| {
        sample
            .running()
            .any(|(_, observed)| silences.longest(sample, observed) >= threshold_ms)
    })
}

/// Since when each node has been silent, keyed by the origins of the observer and of the silent
/// node.
struct Silences<'a> {
    history: &'a History,
    since: BTreeMap<(Origin, Origin), u64>,
    met: BTreeSet<(Origin, Origin)>,
}

impl Silences<'_> {
    /// The longest time for which any peer has been silent to this node.
    fn longest(&mut self, sample: &Sample, observed: &NodeSample) -> u64 {
        self.met.extend(
            observed
                .members
                .keys()
                .map(|other| (observed.origin, *other)),
        );
        let processes = self
            .history
            .processes
            .iter()
            .filter(|process| process.origin != observed.origin);
        let mut longest = 0;
        for process in processes {
            let is_silent = match observed.members.get(&process.origin) {
                Some(state) => *state == MemberState::Down,
                None => self.is_unmet(process.origin, observed, sample),
            };
            let pair = (observed.origin, process.origin);
            if is_silent {
                longest = longest.max(sample.at - *self.since.entry(pair).or_insert(sample.at));
            } else {
                self.since.remove(&pair);
            }
        }
        longest
    }

    /// Whether a node has the writes of an origin that it never met, and no Up peer has reported
    /// that origin Gone, because none has met it or one still lists it.
    fn is_unmet(&self, author: Origin, observed: &NodeSample, sample: &Sample) -> bool {
        let is_up = |origin: &Origin| observed.members.get(origin) == Some(&MemberState::Up);
        let counts = |(_, other): (usize, &NodeSample)| {
            is_up(&other.origin) && other.members.contains_key(&author)
        };
        observed.vector.contains_key(&author)
            && !self.met.contains(&(observed.origin, author))
            && (!observed
                .members
                .keys()
                .any(|one| is_up(one) && self.met.contains(&(*one, author)))
                || sample.running().any(counts))
    }
}

/// The number of a node's pops that a leader may have executed, but that returned no element.
fn pops_in_doubt(history: &History, observed: &NodeSample) -> usize {
    let is_in_doubt = |request: &&RequestRecord| {
        is_pop_in_doubt(request)
            && request
                .process
                .is_some_and(|process| history.lineage(process).contains(&observed.origin))
    };
    history.requests.iter().filter(is_in_doubt).count()
}

/// The number of watches on a node. Each lasts as long as its process, and the followers of a
/// presence topic share one.
fn watch_count(history: &History, observed: &NodeSample) -> usize {
    let is_on_node = |copy: &&WatchedCopy| history.lineage(copy.process).contains(&observed.origin);
    let is_plain_key = |key: &&String| {
        let mut requests = history.requests.iter();
        requests
            .any(|it| matches!(&it.ask, ClientRequest::Watch { key: watched } if watched == *key))
    };
    let keys = history.copies.iter().filter(is_on_node).map(|it| &it.key);
    let (plain, topics): (Vec<_>, Vec<_>) = keys.partition(is_plain_key);
    plain.len() + BTreeSet::from_iter(topics).len()
}

fn has_no_writes(idle: &[&Sample]) -> bool {
    let counts = |sample: &Sample| -> Vec<u64> {
        sample
            .running()
            .map(|(_, observed)| observed.stats.local_ops)
            .collect()
    };
    idle.windows(2)
        .all(|pair| counts(pair[0]) == counts(pair[1]))
}

/// Whether the node considers any member Down, or considers one Up that is not running.
fn has_down_member(sample: &Sample, observed: &NodeSample) -> bool {
    let runs = |origin| sample.running().any(|(_, other)| other.origin == origin);
    observed
        .members
        .iter()
        .any(|(origin, state)| *state == MemberState::Down || !runs(*origin))
}
