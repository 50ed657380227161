//! Allowed anomalies: when an atomic command may return the same result twice.
//!
//! A result may never be repeated if the cluster is stable between the two replies. Otherwise the
//! manual lists the exceptions: most voters ended (possibly all that had the first result), a node
//! started without reaching any other and continued alone, or, with `home_requires = "any"`, the
//! faults left a side without a majority for 30 s.
//!
//! Once all running nodes have been connected and converged after the first reply, each has the
//! result and those exceptions no longer apply. Only two exceptions remain: a node became ready
//! without that data, or all of those nodes ended.

use std::collections::{BTreeMap, BTreeSet};

use headcount::membership::MemberState;
use headcount_cluster::Origin;

use super::majority_loss::Majority;
use crate::verification::checkers::leadership::{Leadership, divergences};
use crate::verification::checkers::stable_periods::{SAMPLE_INTERVAL_MS, Stability};
use crate::verification::checkers::time::clock_bounds::Clocks;
use crate::verification::history::{History, NodeSample, ReadyRecord, RequestRecord, Sample};

/// A history, with the times at which its nodes had converged.
pub(super) struct Anomalies<'a> {
    pub(super) history: &'a History,
    pub(super) clocks: Clocks,
    converged: Vec<Converged<'a>>,
    /// The times at which all nodes had converged, and each had a data file.
    persistent: Vec<u64>,
    majority: Majority<'a>,
    leadership: Leadership<'a>,
    /// The periods in which a side may have proceeded without a majority.
    divergences: Vec<(u64, u64)>,
    stability: Stability<'a>,
}

/// A sample in which all running nodes were connected and held the same data.
struct Converged<'a> {
    sample: &'a Sample,
    /// Stays the same while some process survives from one such sample to the next, so no converged
    /// data is lost.
    generation: usize,
}

/// When a request was issued and when it completed. Both are the same if it never completed.
pub(super) fn span(request: &RequestRecord) -> (u64, u64) {
    (
        request.at,
        request.answer.as_ref().map_or(request.at, |(at, _)| *at),
    )
}

impl<'a> Anomalies<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        let mut converged: Vec<Converged<'a>> = Vec::new();
        let is_converged = |sample: &&Sample| sample.is_connected() && sample.has_converged();
        for sample in history.samples.iter().filter(is_converged) {
            let generation = converged.last().map_or(0, |previous| {
                let survives = |(_, observed): (usize, &NodeSample)| {
                    history
                        .lineage(observed.origin)
                        .iter()
                        .any(|origin| sample.is_running(*origin))
                };
                previous.generation + usize::from(!previous.sample.running().any(survives))
            });
            converged.push(Converged { sample, generation });
        }
        let has_files = |sample: &&Sample| {
            sample
                .running()
                .filter(|(_, observed)| observed.stats.disk_bytes > 0)
                .count()
                == history.plan.nodes
        };
        let persistent = converged
            .iter()
            .map(|it| it.sample)
            .filter(has_files)
            .map(|sample| sample.at)
            .collect();
        let (clocks, stability) = (Clocks::new(history), Stability::new(history));
        Self {
            history,
            clocks,
            converged,
            persistent,
            majority: Majority::new(history),
            leadership: Leadership::new(&stability),
            divergences: divergences(&stability),
            stability,
        }
    }

    /// Whether two results were required to differ.
    pub(super) fn must_differ(&self, one: &RequestRecord, other: &RequestRecord) -> bool {
        let (first, second) = if span(one).1 <= span(other).1 {
            (one, other)
        } else {
            (other, one)
        };
        self.must_reflect(first, second.at, span(second).1) || self.is_persisted(one, other)
    }

    /// Whether all nodes had a data file and only stopped cleanly between two replies. No
    /// result is then lost, even in a full cluster shutdown.
    fn is_persisted(&self, one: &RequestRecord, other: &RequestRecord) -> bool {
        let (from, to) = (one.at.min(other.at), span(one).1.max(span(other).1));
        let began = self.persistent[..self.persistent.partition_point(|at| *at <= from)].last();
        !self.may_diverge(from, to) && began.is_some_and(|began| self.is_orderly(*began, to))
    }

    /// Whether a side may have proceeded without a majority in this period.
    pub(super) fn may_diverge(&self, from: u64, to: u64) -> bool {
        let mut periods = self.divergences.iter();
        periods.any(|(began, ended)| *began <= to && from <= *ended)
    }

    /// Like `must_differ`, but ignores any convergence between the two replies.
    pub(super) fn must_differ_at_once(&self, one: &RequestRecord, other: &RequestRecord) -> bool {
        let (from, by) = (one.at.min(other.at), span(one).1.max(span(other).1));
        self.has_single_leader(from, by)
    }

    /// Whether the cluster was fully connected and free of faults in this period.
    pub(super) fn is_quiet(&self, from: u64, to: u64) -> bool {
        self.stability.is_quiet(from, to)
    }

    /// Whether the running nodes had to have a leader throughout this period.
    pub(super) fn has_majority(&self, from: u64, to: u64) -> bool {
        self.history
            .samples_between(from, to)
            .iter()
            .all(|sample| self.leadership.is_required(sample.at))
    }

    /// Whether the only events in this period were starts and graceful leaves.
    pub(super) fn is_orderly(&self, from: u64, to: u64) -> bool {
        self.stability.is_orderly(from, to)
    }

    /// Whether a request went to a single leader, which executed it once.
    pub(super) fn is_executed_once(&self, request: &RequestRecord) -> bool {
        let (from, by) = span(request);
        self.stability.is_quiet_so_far(from, by) || self.has_single_leader(from, by)
    }

    /// Whether there was one leader at a time, each knowing its predecessor's results.
    fn has_single_leader(&self, from: u64, by: u64) -> bool {
        self.is_quiet(from, by) || self.keeps_majority(from, by)
    }

    /// Whether none of the exceptions applies to this period.
    pub(super) fn keeps_majority(&self, from: u64, by: u64) -> bool {
        !self.may_diverge(from, by) && !self.majority.is_lost(from, by)
    }

    /// Whether a request issued at `at` and executed by `by` had to reflect the result of
    /// `earlier`.
    pub(super) fn must_reflect(&self, earlier: &RequestRecord, at: u64, by: u64) -> bool {
        self.has_single_leader(earlier.at.min(at), by)
            || self
                .last_fully_replicated(earlier, at)
                .is_some_and(|since| !self.is_lost(since, by))
    }

    /// Whether the process of `reader` was running when all nodes had the result of `earlier`, and
    /// it was not lost since.
    pub(super) fn was_replicated_to(
        &self,
        reader: &RequestRecord,
        earlier: &RequestRecord,
    ) -> bool {
        let is_same = |observed: &NodeSample| {
            reader
                .process
                .is_some_and(|process| self.history.lineage(observed.origin).contains(&process))
        };
        self.last_fully_replicated(earlier, reader.at)
            .is_some_and(|since| {
                since.running().any(|(_, observed)| is_same(observed))
                    && !self.is_lost(since, reader.at)
            })
    }

    /// The last time before `at` at which all nodes had converged.
    pub(super) fn converged_before(&self, at: u64) -> Option<u64> {
        let until = self
            .converged
            .partition_point(|settled| settled.sample.at < at);
        Some(self.converged[..until].last()?.sample.at)
    }

    /// The last time up to `from` at which all nodes had converged, if the same processes stay Up
    /// and linked until `to`.
    pub(super) fn steady_since(&self, from: u64, to: u64) -> Option<u64> {
        let begin = self.converged[..self
            .converged
            .partition_point(|settled| settled.sample.at <= from)]
            .last()?
            .sample;
        let origins: Vec<Origin> = begin
            .running()
            .map(|(_, observed)| observed.origin)
            .collect();
        let is_steady = |sample: &Sample| {
            let reaches = |observed: &NodeSample, other: &Origin| {
                observed.members.get(other) == Some(&MemberState::Up)
                    && observed.linked.binary_search(other).is_ok()
            };
            let reaches_all = |observed: &NodeSample| {
                origins
                    .iter()
                    .all(|other| observed.origin == *other || reaches(observed, other))
            };
            sample
                .running()
                .map(|(_, observed)| observed.origin)
                .eq(origins.iter().copied())
                && sample.running().all(|(_, observed)| reaches_all(observed))
        };
        let after = self
            .history
            .samples
            .partition_point(|sample| sample.at < begin.at);
        let mut samples = self.history.samples[after..]
            .iter()
            .take_while(|sample| sample.at <= to);
        // A node that goes Down between the last of these samples and `to` is counted in the next
        // sample.
        let next = self
            .history
            .samples
            .iter()
            .find(|sample| sample.at >= to)
            .or(self.history.samples.last())?;
        let suspects = |(node, before): (usize, &NodeSample)| {
            let same_process = next.nodes[node]
                .as_ref()
                .filter(|observed| observed.origin == before.origin);
            same_process.is_some_and(|observed| observed.suspicions > before.suspicions)
        };
        (samples.all(is_steady) && !begin.running().any(suspects)).then_some(begin.at)
    }

    /// The last sample up to `by` in which all running nodes had a request's effect. Its caller has
    /// it from the reply on.
    fn last_fully_replicated(&self, earlier: &RequestRecord, by: u64) -> Option<&'a Sample> {
        let (at, _) = earlier.answer.as_ref()?;
        let lineage = self.history.lineage(earlier.process?);
        // A sample in the millisecond of the reply may precede the request.
        let after = self
            .converged
            .partition_point(|settled| settled.sample.at <= *at);
        let until = self
            .converged
            .partition_point(|settled| settled.sample.at <= by);
        let settled = self.converged.get(after..until)?;
        let has_result = |settled: &&Converged| {
            lineage
                .iter()
                .any(|origin| settled.sample.is_running(*origin))
        };
        let first = settled.iter().find(has_result)?;
        settled
            .iter()
            .rfind(|last| last.generation == first.generation)
            .map(|last| last.sample)
    }

    /// Whether the data that all nodes had in `since` may be lost or unknown to a leader: all of
    /// those nodes have ended, or a node is ready without all of it.
    fn is_lost(&self, since: &Sample, to: u64) -> bool {
        let origins: BTreeSet<Origin> = since
            .running()
            .map(|(_, observed)| observed.origin)
            .collect();
        if origins.iter().all(|origin| {
            self.history
                .ended_at(*origin)
                .is_some_and(|until| until <= to)
        }) {
            return true;
        }
        let had: BTreeMap<Origin, u64> = since
            .running()
            .next()
            .map_or_default(|(_, observed)| observed.vector.clone());
        let after = self
            .history
            .samples
            .partition_point(|sample| sample.at <= since.at);
        let later = &self.history.samples[after..];
        // An origin that is in no vector has been forgotten, and joining nodes may not learn of it.
        let is_forgotten = |origin: &Origin, then: &Sample| {
            !then
                .running()
                .any(|(_, observed)| observed.vector.contains_key(origin))
        };
        let lacks = |knows: &dyn Fn(Origin) -> Option<u64>, then: &Sample| {
            had.iter().any(|(origin, seq)| {
                knows(*origin).is_none_or(|it| it < *seq) && !is_forgotten(origin, then)
            })
        };
        let became_ready = self
            .history
            .ready_records
            .iter()
            .filter(|it| since.at <= it.at && it.at <= to);
        let lacks_at_first = |it: &ReadyRecord| {
            let before = self.history.samples_until(it.at).last();
            before.is_some_and(|before| lacks(&|origin| it.knew.get(&origin).copied(), before))
        };
        let lacks_later = |sample: &Sample| {
            let joiners = sample
                .running()
                .filter(|(_, observed)| observed.ready && !origins.contains(&observed.origin));
            joiners
                .into_iter()
                .any(|(_, observed)| lacks(&|origin| observed.applied_seq(origin), sample))
        };
        became_ready
            .filter(|it| !origins.contains(&it.origin))
            .any(lacks_at_first)
            || later
                .iter()
                .take_while(|sample| sample.at <= to + SAMPLE_INTERVAL_MS)
                .any(lacks_later)
    }
}

impl Sample {
    /// Whether a process runs under this origin.
    fn is_running(&self, origin: Origin) -> bool {
        self.running()
            .any(|(_, observed)| observed.origin == origin)
    }
}
