//! Allowed anomalies: when an atomic command may return the same result twice.
//!
//! Never if the cluster is stable between the two replies. With `majority`, the manual lists the exceptions: more than
//! half of the nodes ended (possibly all that had the first result), a new node joined a partitioned cluster, or a
//! node started without reaching any other and continued alone. With `any`, every partition is an exception, but nodes
//! starting and stopping are one only after the process that received the first reply has ended
//! ([`handover`](crate::checkers::handover)).
//!
//! Once all running nodes have been connected and converged after the first reply, each has the result and those
//! exceptions no longer apply. Only two remain: a node became ready without that data, or all of those nodes ended.

use std::collections::{BTreeMap, BTreeSet};

use headcount::MemberState;
use headcount_cluster::Origin;

use super::majority::Majority;
use crate::checkers::clocks::Clocks;
use crate::checkers::handover::knows_the_first;
use crate::checkers::stability::{LOOKED_AT_EVERY_MS, Stability};
use crate::history::{Asked, History, Readied, Sample, Seen};
use crate::plan::HomeRequires;

/// A history, with the times at which its nodes had converged.
pub(super) struct Excuses<'a> {
    pub(super) history: &'a History,
    pub(super) clocks: Clocks,
    settled: Vec<Settled<'a>>,
    /// The times at which all nodes had converged, and each had a data file.
    persistent: Vec<u64>,
    majority: Majority<'a>,
    stability: Stability<'a>,
}

/// A sample in which all running nodes were connected and held the same data.
struct Settled<'a> {
    sample: &'a Sample,
    /// Stays the same while some process survives from one such sample to the next, so no converged data is lost.
    age: usize,
}

/// When a request was issued and when it completed. Both are the same if it never completed.
pub(super) fn span(asked: &Asked) -> (u64, u64) {
    (asked.at, asked.answer.as_ref().map_or(asked.at, |(at, _)| *at))
}

impl<'a> Excuses<'a> {
    pub(super) fn of(history: &'a History) -> Self {
        let mut settled: Vec<Settled<'a>> = Vec::new();
        let is_settled = |sample: &&Sample| sample.is_whole() && sample.holds_the_same();
        for sample in history.samples.iter().filter(is_settled) {
            let age = settled.last().map_or(0, |former| {
                let lives =
                    |(_, seen): (usize, &Seen)| history.lineage(seen.origin).iter().any(|origin| sample.runs(*origin));
                former.age + usize::from(!former.sample.running().any(lives))
            });
            settled.push(Settled { sample, age });
        }
        let has_files = |sample: &&Sample| {
            sample.running().filter(|(_, seen)| seen.stats.disk_bytes > 0).count() == history.plan.nodes
        };
        let persistent = settled.iter().map(|it| it.sample).filter(has_files).map(|sample| sample.at).collect();
        let (clocks, stability) = (Clocks::of(history), Stability::of(history));
        Self { history, clocks, settled, persistent, majority: Majority::of(history), stability }
    }

    /// Whether two results were required to differ.
    pub(super) fn must_differ(&self, one: &Asked, other: &Asked) -> bool {
        let (first, second) = if span(one).1 <= span(other).1 { (one, other) } else { (other, one) };
        self.is_in_force(first, second.at, span(second).1)
            || self.is_handed_over(one, other)
            || self.is_saved(one, other)
    }

    /// Whether all nodes had a data file and only stopped cleanly between two replies. With `majority` no result is then
    /// lost, even in a full cluster shutdown.
    fn is_saved(&self, one: &Asked, other: &Asked) -> bool {
        let (from, to) = (one.at.min(other.at), span(one).1.max(span(other).1));
        let began = self.persistent[..self.persistent.partition_point(|at| *at <= from)].last();
        self.history.plan.settings.home_requires == HomeRequires::Majority
            && began.is_some_and(|began| self.is_orderly(*began, to))
    }

    /// Whether nodes only started and stopped between two replies, and the process that got the first one survived.
    fn is_handed_over(&self, one: &Asked, other: &Asked) -> bool {
        let (from, to) = (one.at.min(other.at), span(one).1.max(span(other).1));
        self.history.plan.settings.home_requires == HomeRequires::Any
            && knows_the_first(&self.stability, one, other, (from, to))
    }

    /// Like `must_differ`, but ignores any convergence between the two replies.
    pub(super) fn must_differ_at_once(&self, one: &Asked, other: &Asked) -> bool {
        let (from, by) = (one.at.min(other.at), span(one).1.max(span(other).1));
        self.is_undisputed(from, by)
    }

    /// Whether the cluster was fully connected and free of faults in this period.
    pub(super) fn is_quiet(&self, from: u64, to: u64) -> bool {
        self.stability.is_quiet(from, to)
    }

    /// Whether enough nodes for `home_requires` ran throughout this period. Dead nodes still count towards the total.
    pub(super) fn has_majority(&self, from: u64, to: u64) -> bool {
        self.history.within(from, to).iter().all(|sample| self.history.has_majority(sample))
    }

    /// Whether the only events in this period were starts and graceful leaves.
    pub(super) fn is_orderly(&self, from: u64, to: u64) -> bool {
        self.stability.is_orderly(from, to)
    }

    /// Whether a request went to a single home node, which executed it once.
    pub(super) fn is_done_once(&self, asked: &Asked) -> bool {
        let (from, by) = span(asked);
        self.stability.is_quiet_so_far(from, by) || self.is_undisputed(from, by)
    }

    /// Whether there was one home node at a time, each knowing its predecessor's results.
    fn is_undisputed(&self, from: u64, by: u64) -> bool {
        self.is_quiet(from, by)
            || self.history.plan.settings.home_requires == HomeRequires::Majority && !self.majority.is_lost(from, by)
    }

    /// Whether a request issued at `at` and executed by `by` had to reflect the result of `answered`.
    pub(super) fn is_in_force(&self, answered: &Asked, at: u64, by: u64) -> bool {
        self.is_undisputed(answered.at.min(at), by)
            || self.had_by_all(answered, at).is_some_and(|since| !self.is_lost(since, by))
    }

    /// Whether the process of `asks` was running when all nodes had the result of `answered`, and it was not lost
    /// since.
    pub(super) fn was_had_by(&self, asks: &Asked, answered: &Asked) -> bool {
        let is_same =
            |seen: &Seen| asks.process.is_some_and(|process| self.history.lineage(seen.origin).contains(&process));
        self.had_by_all(answered, asks.at)
            .is_some_and(|since| since.running().any(|(_, seen)| is_same(seen)) && !self.is_lost(since, asks.at))
    }

    /// The last time before `at` at which all nodes had converged.
    pub(super) fn settled_before(&self, at: u64) -> Option<u64> {
        let until = self.settled.partition_point(|settled| settled.sample.at < at);
        Some(self.settled[..until].last()?.sample.at)
    }

    /// The last time up to `from` at which all nodes had converged, if the same processes stay Up and linked until
    /// `to`.
    pub(super) fn steady_since(&self, from: u64, to: u64) -> Option<u64> {
        let begin = self.settled[..self.settled.partition_point(|settled| settled.sample.at <= from)].last()?.sample;
        let there: Vec<Origin> = begin.running().map(|(_, seen)| seen.origin).collect();
        let is_steady = |sample: &Sample| {
            let reaches = |seen: &Seen, other: &Origin| {
                seen.members.get(other) == Some(&MemberState::Up) && seen.linked.binary_search(other).is_ok()
            };
            let holds_all = |seen: &Seen| there.iter().all(|other| seen.origin == *other || reaches(seen, other));
            sample.running().map(|(_, seen)| seen.origin).eq(there.iter().copied())
                && sample.running().all(|(_, seen)| holds_all(seen))
        };
        let after = self.history.samples.partition_point(|sample| sample.at < begin.at);
        let mut samples = self.history.samples[after..].iter().take_while(|sample| sample.at <= to);
        // A node that goes Down between the last of these samples and `to` is counted in the next sample.
        let next = self.history.samples.iter().find(|sample| sample.at >= to).or(self.history.samples.last())?;
        let suspects = |(node, before): (usize, &Seen)| {
            let goes_on = next.nodes[node].as_ref().filter(|seen| seen.origin == before.origin);
            goes_on.is_some_and(|seen| seen.suspicions > before.suspicions)
        };
        (samples.all(is_steady) && !begin.running().any(suspects)).then_some(begin.at)
    }

    /// The last sample up to `by` in which all running nodes had a request's effect. Its caller has it from the reply
    /// on.
    fn had_by_all(&self, answered: &Asked, by: u64) -> Option<&'a Sample> {
        let (at, _) = answered.answer.as_ref()?;
        let lineage = self.history.lineage(answered.process?);
        let after = self.settled.partition_point(|settled| settled.sample.at < *at);
        let until = self.settled.partition_point(|settled| settled.sample.at <= by);
        let settled = self.settled.get(after..until)?;
        let has_it = |settled: &&Settled| lineage.iter().any(|origin| settled.sample.runs(*origin));
        let first = settled.iter().find(has_it)?;
        settled.iter().rfind(|last| last.age == first.age).map(|last| last.sample)
    }

    /// Whether the data that all nodes had in `since` may be lost or unknown to a home node: all of those nodes have
    /// ended, or a node is ready without all of it.
    fn is_lost(&self, since: &Sample, to: u64) -> bool {
        let there: BTreeSet<Origin> = since.running().map(|(_, seen)| seen.origin).collect();
        if there.iter().all(|origin| self.history.ended(*origin).is_some_and(|until| until <= to)) {
            return true;
        }
        let had: BTreeMap<Origin, u64> =
            since.running().next().map(|(_, seen)| seen.vector.clone()).unwrap_or_default();
        let after = self.history.samples.partition_point(|sample| sample.at <= since.at);
        let later = &self.history.samples[after..];
        // An origin that is in no vector has been forgotten, and joining nodes may not learn of it.
        let is_forgotten =
            |origin: &Origin, then: &Sample| !then.running().any(|(_, seen)| seen.vector.contains_key(origin));
        let lacks = |knows: &dyn Fn(Origin) -> Option<u64>, then: &Sample| {
            had.iter().any(|(origin, seq)| knows(*origin).is_none_or(|it| it < *seq) && !is_forgotten(origin, then))
        };
        let readied = self.history.readied.iter().filter(|it| since.at <= it.at && it.at <= to);
        let lacks_at_first = |it: &Readied| {
            let before = self.history.until(it.at).last();
            before.is_some_and(|before| lacks(&|origin| it.knew.get(&origin).copied(), before))
        };
        let lacks_later = |sample: &Sample| {
            let joiners = sample.running().filter(|(_, seen)| seen.ready && !there.contains(&seen.origin));
            joiners.into_iter().any(|(_, seen)| lacks(&|origin| seen.knows(origin), sample))
        };
        readied.filter(|it| !there.contains(&it.origin)).any(lacks_at_first)
            || later.iter().take_while(|sample| sample.at <= to + LOOKED_AT_EVERY_MS).any(lacks_later)
    }
}

impl Sample {
    /// Whether a process runs under this origin.
    fn runs(&self, origin: Origin) -> bool {
        self.running().any(|(_, seen)| seen.origin == origin)
    }
}
