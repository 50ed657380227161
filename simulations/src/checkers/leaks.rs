//! G8, no leaks: an idle cluster has no open calls, unacknowledged writes, operation log, topics without subscribers,
//! keys invisible to readers, or dead origins without entries.
//!
//! A cluster is idle once it has been connected and has written nothing for [`QUIET_ROUNDS`] gossip rounds plus
//! [`REST_MS`], after clients cancelled their pending requests halfway through the recovery phase. Nodes keep their log
//! for a Down node, which may return, so the log is not checked while there is one. They also keep origins for a node
//! that timed out. They report this, and the checker accepts it if a node really was silent for that long.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headcount::{MemberState, Reply};
use headcount_cluster::Origin;

use super::stability::LOOKED_AT_EVERY_MS;
use super::topics::Sought;
use super::{Verdict, topics};
use crate::history::{Asked, BEFORE_THE_END_MS, Copied, History, Sample, Seen, Shown};
use crate::model::words;

/// The gossip rounds for which the log is kept after all nodes have it, plus a margin for gossip to spread.
const QUIET_ROUNDS: u64 = 25 + 15;

/// How long an atomic command may take to be settled everywhere, and its cached reply to be dropped.
const REST_MS: u64 = 4_000;

/// The gossip rounds needed to forget an origin: an earlier batch and then its own, each lasting until the log is
/// pruned and all nodes have confirmed it.
const FORGETTING_ROUNDS: u64 = 2 * (25 + 25);

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict =
        Verdict::of("G8", "when idle: no pending requests, interest equals live subscriptions, history pruned");
    let Some(last) = history.samples.last() else { return verdict };
    let since = last.at.saturating_sub(REST_MS + QUIET_ROUNDS * history.plan.settings.gossip_ms);
    let gave_up = history.plan.calm_asks_at();
    let rest: Vec<&Sample> = history.samples.iter().filter(|sample| sample.at >= since).collect();
    if since < gave_up || !rest.iter().all(|sample| sample.is_whole()) || !writes_nothing(&rest) {
        return verdict;
    }
    let live = topics::live(history);
    let known: BTreeSet<Bytes> = live
        .values()
        .flatten()
        .filter_map(|sought| match sought {
            Sought::Topic(topic) => Some(Bytes::copy_from_slice(topic.as_bytes())),
            // As in Redis, patterns are not channels.
            Sought::Pattern(_) => None,
        })
        .collect();
    for (node, seen) in last.running() {
        let mut judge = |what: &str, is: &dyn std::fmt::Debug, expected: &dyn std::fmt::Debug| {
            let (is, expected) = (format!("{is:?}"), format!("{expected:?}"));
            verdict.judge(is == expected, last.at, || {
                format!(
                    "n{node} ({}) has been idle since {since} ms, and its {what} is {is}, not {expected}",
                    seen.origin
                )
            });
        };
        // A pop whose outcome is in doubt is resolved only by a majority.
        let in_doubt = if history.has_majority(last) { 0 } else { pops_in_doubt(history, seen) };
        judge("open_calls", &seen.stats.open_calls, &seen.stats.open_calls.min(in_doubt));
        judge("unconfirmed_ops", &seen.stats.unconfirmed_ops, &0);
        judge("watches", &seen.stats.watches, &watches(history, seen));
        judge("subscriptions", &seen.stats.subscriptions, &live.get(&seen.origin).map_or(0, Vec::len));
        judge("topics", &seen.topics.iter().collect::<BTreeSet<_>>(), &known.iter().collect::<BTreeSet<_>>());
        if !anybody_is_down(last, seen) {
            judge("oplog_bytes", &seen.stats.oplog_bytes, &0);
        }
    }
    unseen_keys(history, last, &mut verdict);
    the_dead(history, last, &mut verdict);
    verdict
}

/// Checks that no key is stored that readers cannot see. Some node must remove an expired key, even if the node that
/// set its TTL has ended.
fn unseen_keys(history: &History, last: &Sample, verdict: &mut Verdict) {
    // A key that expires at the very end is still being removed, so use the earlier sample that covers all keys.
    let names = |sample: &Sample| -> BTreeSet<String> {
        sample.running().flat_map(|(_, seen)| seen.keys.keys()).cloned().collect()
    };
    let all = names(last);
    let is_of_all = |sample: &&Sample| sample.at + BEFORE_THE_END_MS <= last.at && names(sample) == all;
    let Some(before) = history.samples.iter().rfind(is_of_all) else { return };
    // An absent node's data file may hold a later deadline, so expired keys are kept until it returns.
    for (node, seen) in last.running().filter(|(_, seen)| !anybody_is_down(last, seen) && seen.stats.disks_absent == 0)
    {
        let Some(former) = before.nodes[node].as_ref().filter(|former| former.origin == seen.origin) else { continue };
        let shown = former.keys.values().filter(|shown| **shown != Shown::Missing).count();
        verdict.judge(seen.stats.keys <= shown, last.at, || {
            format!(
                "n{node} ({}) is idle and stores {} keys, of which readers saw {shown}",
                seen.origin, seen.stats.keys
            )
        });
    }
}

/// Checks that dead origins without entries have been dropped from all vectors.
fn the_dead(history: &History, last: &Sample, verdict: &mut Verdict) {
    let since = last.at.saturating_sub(REST_MS + (QUIET_ROUNDS + FORGETTING_ROUNDS) * history.plan.settings.gossip_ms);
    let rest: Vec<&Sample> = history.samples.iter().filter(|sample| sample.at >= since).collect();
    let is_down = |sample: &&Sample| sample.running().any(|(_, seen)| anybody_is_down(sample, seen));
    if since < history.calm_at
        || !rest.iter().all(|sample| sample.is_whole())
        || !writes_nothing(&rest)
        || rest.iter().any(is_down)
        || last.running().any(|(_, seen)| seen.expects_strangers)
    {
        return;
    }
    if let Some((node, seen)) = last.running().find(|(_, seen)| seen.held) {
        verdict.judge(was_somebody_silent(history), last.at, || {
            format!(
                "n{node} ({}) retains all dead origins for a node that timed out, but no node timed out",
                seen.origin
            )
        });
        return;
    }
    let runs: BTreeSet<Origin> = last.running().map(|(_, seen)| seen.origin).collect();
    let authors: BTreeSet<Origin> = last.running().flat_map(|(_, seen)| &seen.authors).copied().collect();
    for (node, seen) in last.running() {
        let dead = history
            .processes
            .iter()
            .map(|process| process.origin)
            .filter(|origin| !runs.contains(origin) && !authors.contains(origin));
        for origin in dead {
            verdict.judge(!seen.vector.contains_key(&origin), last.at, || {
                format!(
                    "n{node} ({}) still tracks {origin}, which is dead and has had no entries since {since} ms",
                    seen.origin
                )
            });
        }
    }
}

/// Whether a node may have timed out: for about the grace period, some node considered it Down, or had its writes
/// without having met it.
fn was_somebody_silent(history: &History) -> bool {
    let long = history.plan.settings.grace_ms.saturating_sub(2 * LOOKED_AT_EVERY_MS);
    let mut silences = Silences { history, since: BTreeMap::new(), met: BTreeSet::new() };
    history.samples.iter().any(|sample| sample.running().any(|(_, seen)| silences.longest(sample, seen) >= long))
}

/// Since when each node has been silent, keyed by the origins of the observer and of the silent node.
struct Silences<'a> {
    history: &'a History,
    since: BTreeMap<(Origin, Origin), u64>,
    met: BTreeSet<(Origin, Origin)>,
}

impl Silences<'_> {
    /// The longest time for which any peer has been silent to this node.
    fn longest(&mut self, sample: &Sample, seen: &Seen) -> u64 {
        self.met.extend(seen.members.keys().map(|other| (seen.origin, *other)));
        let processes = self.history.processes.iter().filter(|process| process.origin != seen.origin);
        let mut longest = 0;
        for process in processes {
            let is_silent = match seen.members.get(&process.origin) {
                Some(state) => *state == MemberState::Down,
                None => self.is_strange(process.origin, seen, sample),
            };
            let pair = (seen.origin, process.origin);
            if is_silent {
                longest = longest.max(sample.at - *self.since.entry(pair).or_insert(sample.at));
            } else {
                self.since.remove(&pair);
            }
        }
        longest
    }

    /// Whether a node has the writes of an origin that it never met, and no Up peer has reported that origin Gone,
    /// because none has met it or one still lists it.
    fn is_strange(&self, who: Origin, seen: &Seen, sample: &Sample) -> bool {
        let is_up = |origin: &Origin| seen.members.get(origin) == Some(&MemberState::Up);
        let counts = |(_, other): (usize, &Seen)| is_up(&other.origin) && other.members.contains_key(&who);
        seen.vector.contains_key(&who)
            && !self.met.contains(&(seen.origin, who))
            && (!seen.members.keys().any(|one| is_up(one) && self.met.contains(&(*one, who)))
                || sample.running().any(counts))
    }
}

/// The number of a node's pops that a home node may have executed, but that returned no element.
fn pops_in_doubt(history: &History, seen: &Seen) -> usize {
    let is_in_doubt = |asked: &&Asked| {
        !matches!(asked.answer, Some((_, Ok(Reply::Bulk(_) | Reply::Array(_)))))
            && words::command(&asked.ask).is_some_and(|command| words::is_pop(&command))
            && asked.process.is_some_and(|process| history.lineage(process).contains(&seen.origin))
    };
    history.asked.iter().filter(is_in_doubt).count()
}

/// The number of watches on a node. Each lasts as long as its process.
fn watches(history: &History, seen: &Seen) -> usize {
    let is_there = |copied: &&Copied| history.lineage(copied.process).contains(&seen.origin);
    history.copied.iter().filter(is_there).count()
}

fn writes_nothing(rest: &[&Sample]) -> bool {
    let counts = |sample: &Sample| -> Vec<u64> { sample.running().map(|(_, seen)| seen.stats.local_ops).collect() };
    rest.windows(2).all(|pair| counts(pair[0]) == counts(pair[1]))
}

/// Whether the node considers any member Down, or considers one Up that is not running.
fn anybody_is_down(sample: &Sample, seen: &Seen) -> bool {
    let runs = |origin| sample.running().any(|(_, other)| other.origin == origin);
    seen.members.iter().any(|(origin, state)| *state == MemberState::Down || !runs(*origin))
}
