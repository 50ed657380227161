//! Finds the stable periods of a history, which several guarantees depend on, and follows processes
//! across incarnations.
//!
//! Samples show single moments, and the plan shows which faults were active between them. A period
//! is *quiet* if the cluster is fully connected in every sample, no process started or ended, and
//! no active fault can break a link or cause a suspicion. It is quiet *between two* nodes if that
//! holds for those nodes and the network between them, regardless of the others. A quiet period is
//! quiet between any two running nodes.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;

use headcount::membership::MemberState;
use headcount::node::LEAVE_DEADLINE;
use headcount_cluster::Origin;

use crate::shared::plan::{ClientRequest, Fault, HandleKind};
use crate::verification::history::{
    History, NodeSample, Process, ProcessEnd, RequestRecord, Sample,
};

/// The fault-free margin required around a quiet period: the timeout of a silent link, plus one
/// sample interval.
pub(super) const MARGIN_MS: u64 = 5_000;

/// The maximum interval between samples. A process is known only from its first sample on.
pub(super) const SAMPLE_INTERVAL_MS: u64 = 1_000;

/// How long a leaving process may keep running.
pub(super) const LEAVE_TIMEOUT_MS: u64 = LEAVE_DEADLINE.as_millis() as u64;

/// The longest time that a leaving process waits for replies from the leader, and to deliver the
/// messages that it holds.
pub(super) const FLUSH_TIMEOUT_MS: u64 = LEAVE_TIMEOUT_MS / 2;

/// The longest message delay that affects neither links nor the failure detector.
pub(super) const MAX_HARMLESS_DELAY_MS: u32 = 500;

impl Sample {
    /// The running nodes.
    pub(super) fn running(&self) -> impl Iterator<Item = (usize, &NodeSample)> + Clone {
        self.nodes
            .iter()
            .enumerate()
            .filter_map(|(node, observed)| Some((node, observed.as_ref()?)))
    }

    /// Whether all running nodes are ready, linked and Up for each other, and none is paused or
    /// loading a snapshot.
    pub(super) fn is_connected(&self) -> bool {
        self.is_connected_among(|_| true)
    }

    /// Like `is_connected`, but allows snapshot loads.
    pub(super) fn is_connected_ignoring_loads(&self) -> bool {
        self.are_connected(|_| true)
    }

    /// Like [`is_connected`](Self::is_connected), for a subset of the nodes.
    pub(super) fn is_connected_among(&self, include: impl Fn(&NodeSample) -> bool) -> bool {
        self.running()
            .all(|(_, observed)| !include(observed) || !observed.loading)
            && self.are_connected(include)
    }

    fn are_connected(&self, include: impl Fn(&NodeSample) -> bool) -> bool {
        are_connected(|| {
            self.running()
                .map(|(_, observed)| observed)
                .filter(|observed| include(observed))
        })
    }

    /// Whether two nodes are running, ready, linked and Up for each other, and neither is paused.
    fn is_pair_connected(&self, pair: [usize; 2]) -> bool {
        let observed = || pair.iter().filter_map(|node| self.nodes[*node].as_ref());
        observed().count() == pair.len() && are_connected(observed)
    }
}

fn are_connected<'a, I: Iterator<Item = &'a NodeSample>>(included: impl Fn() -> I) -> bool {
    let reaches = |observed: &NodeSample, other: &NodeSample| {
        observed.origin == other.origin
            || (observed.members.get(&other.origin) == Some(&MemberState::Up)
                && observed.linked.binary_search(&other.origin).is_ok())
    };
    included().all(|observed| {
        observed.ready && !observed.paused && included().all(|other| reaches(observed, other))
    })
}

impl Process {
    /// Whether it could still receive data at `at` or later. A leaving process does so until its
    /// leave message, although it is no longer sampled.
    pub(super) fn could_receive(&self, at: u64) -> bool {
        self.until.is_none_or(|(until, end)| {
            at <= until
                + if end == ProcessEnd::Left {
                    LEAVE_TIMEOUT_MS
                } else {
                    0
                }
        })
    }
}

impl History {
    /// An origin, followed by the later origins of the same process.
    pub(super) fn lineage(&self, origin: Origin) -> Vec<Origin> {
        let mut lineage = vec![origin];
        let mut processes = self
            .processes
            .iter()
            .skip_while(|process| process.origin != origin);
        let Some(mut process) = processes.next() else {
            return lineage;
        };
        for next in processes {
            let continues = matches!(process.until, Some((_, ProcessEnd::Reincarnated)));
            if continues && next.node == process.node {
                lineage.push(next.origin);
                process = next;
            }
        }
        lineage
    }

    /// The samples before `at`. Samples are sorted by time.
    pub(super) fn samples_before(&self, at: u64) -> &[Sample] {
        &self.samples[..self.samples.partition_point(|sample| sample.at < at)]
    }

    /// The samples up to and including `at`.
    pub(super) fn samples_until(&self, at: u64) -> &[Sample] {
        &self.samples[..self.samples.partition_point(|sample| sample.at <= at)]
    }

    /// The samples from one time to another.
    pub(super) fn samples_between(&self, from: u64, to: u64) -> &[Sample] {
        self.samples_until(to)
            .get(self.samples_before(from).len()..)
            .unwrap_or_default()
    }

    /// The later requests that ended the session of `by`. Empty if `by` did not use a session.
    pub(super) fn session_ends<'a>(
        &'a self,
        by: &'a RequestRecord,
    ) -> impl Iterator<Item = &'a RequestRecord> {
        let uses_session = matches!(
            by.ask,
            ClientRequest::Command {
                via: HandleKind::Session,
                ..
            }
        );
        let later = uses_session.then(|| {
            self.requests
                .iter()
                .skip_while(|request| !std::ptr::eq(*request, by))
        });
        let ends = |request: &&RequestRecord| {
            request.client == by.client
                && request.at >= by.at
                && request.ask == ClientRequest::EndSession
        };
        later.into_iter().flatten().filter(ends)
    }

    /// When an origin's process ended, under any incarnation, or `None` if it ran to the end.
    pub(super) fn ended_at(&self, origin: Origin) -> Option<u64> {
        let last = *self.lineage(origin).last()?;
        self.processes
            .iter()
            .find(|process| process.origin == last)?
            .until
            .map(|(until, _)| until)
    }
}

/// An index of a history's faults. It is queried for every pair of replies, so whatever is
/// independent of the queried period is computed once.
pub(super) struct Stability<'a> {
    pub(super) history: &'a History,
    /// Each fault, with its start and the end of its effects.
    faults: Vec<(u64, u64, &'a Fault)>,
    /// The faults other than processes starting and stopping.
    disturbances: Intervals,
    /// All nodes.
    all: Timeline,
    /// The pairs of nodes that have been queried so far.
    pairs: RefCell<BTreeMap<[usize; 2], Timeline>>,
}

impl<'a> Stability<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        let planned: Vec<(u64, &Fault)> = history.plan.faults().collect();
        let ends = |at: u64, fault: &Fault| until(&planned, history.calm_at, at, fault);
        let faults: Vec<(u64, u64, &Fault)> = planned
            .iter()
            .map(|(at, fault)| (*at, ends(*at, fault), *fault))
            .collect();
        let is_process_fault = |fault: &Fault| {
            matches!(
                fault,
                Fault::Start { .. }
                    | Fault::Crash { .. }
                    | Fault::PowerOff { .. }
                    | Fault::Leave { .. }
            )
        };
        Self {
            history,
            disturbances: Intervals::new(
                faults.iter().filter(|(.., fault)| !is_process_fault(fault)),
            ),
            all: Timeline::new(history, &faults, None),
            pairs: RefCell::default(),
            faults,
        }
    }

    /// Each fault, with its start and the end of its effects.
    pub(super) fn faults(&self) -> impl Iterator<Item = (u64, u64, &Fault)> {
        self.faults
            .iter()
            .map(|(at, until, fault)| (*at, *until, *fault))
    }

    /// Whether the cluster was fully connected and free of faults in this period, and for a margin
    /// around it.
    pub(super) fn is_quiet(&self, from: u64, to: u64) -> bool {
        self.all
            .is_steady(self.history, from.saturating_sub(MARGIN_MS), to + MARGIN_MS)
    }

    /// Like `is_quiet`, but ignores faults after the period, which cannot affect what had completed
    /// by then.
    pub(super) fn is_quiet_so_far(&self, from: u64, to: u64) -> bool {
        self.all
            .is_steady(self.history, from.saturating_sub(MARGIN_MS), to)
    }

    /// Like `is_quiet_so_far`, for two nodes (possibly the same) and the network between them,
    /// ignoring other faults. They may be loading a snapshot, because a loading node still receives
    /// the other's messages.
    pub(super) fn is_quiet_between(&self, one: usize, other: usize, from: u64, to: u64) -> bool {
        let pair = [one.min(other), one.max(other)];
        let mut pairs = self.pairs.borrow_mut();
        let timeline = pairs
            .entry(pair)
            .or_insert_with(|| Timeline::new(self.history, &self.faults, Some(pair)));
        timeline.is_steady(self.history, from.saturating_sub(MARGIN_MS), to)
    }

    /// Whether no fault that can break or delay traffic between live processes was active in this
    /// period.
    pub(super) fn is_undisturbed(&self, from: u64, to: u64) -> bool {
        let is_over = from
            .checked_sub(MARGIN_MS)
            .is_some_and(|begin| !self.disturbances.any_active(begin, to));
        (is_over || !self.disturbances.any_started(to))
            && !self
                .all
                .may_break_snapshot(self.history, from.saturating_sub(MARGIN_MS), to)
    }

    /// Whether the only events in this period were starts and graceful leaves.
    pub(super) fn is_orderly(&self, from: u64, to: u64) -> bool {
        let died = |(at, fault): (u64, &Fault)| {
            from <= at + MARGIN_MS
                && at <= to
                && matches!(fault, Fault::Crash { .. } | Fault::PowerOff { .. })
        };
        self.is_undisturbed(from, to) && !self.history.plan.faults().any(died)
    }
}

/// The fault timeline of all nodes, or of a pair.
struct Timeline {
    /// The pair, or `None` for all nodes.
    pair: Option<[usize; 2]>,
    /// When their processes began and ended, in order.
    process_changes: Vec<u64>,
    faults: Intervals,
    /// When the first fault that may break a snapshot between them was injected.
    breaks_from: Option<u64>,
    /// For each sample, the running count of samples that were not fully connected.
    disconnected: OnceCell<Vec<usize>>,
}

impl Timeline {
    fn new(history: &History, faults: &[(u64, u64, &Fault)], pair: Option<[usize; 2]>) -> Self {
        let own = || {
            faults
                .iter()
                .filter(|(.., fault)| pair.is_none_or(|pair| affects_pair(pair, fault)))
        };
        let processes = history
            .processes
            .iter()
            .filter(|process| pair.is_none_or(|pair| pair.contains(&process.node)));
        let process_changes =
            processes.flat_map(|process| [Some(process.from), process.until.map(|(at, _)| at)]);
        let mut process_changes: Vec<u64> = process_changes.flatten().collect();
        process_changes.sort_unstable();
        let mut breaks = own().filter(|(.., fault)| matches!(fault, Fault::BreakSnapshot { .. }));
        let breaks_from = breaks.next().map(|(at, ..)| *at);
        Self {
            pair,
            process_changes,
            faults: Intervals::new(own()),
            breaks_from,
            disconnected: OnceCell::new(),
        }
    }

    fn is_steady(&self, history: &History, begin: u64, end: u64) -> bool {
        !self.faults.any_active(begin, end)
            && self.process_changes.partition_point(|at| *at < begin)
                >= self.process_changes.partition_point(|at| *at <= end)
            && self.is_always_connected(history, begin, end)
            && !self.may_break_snapshot(history, begin, end)
    }

    /// Whether this period has samples, and all of them are fully connected.
    fn is_always_connected(&self, history: &History, from: u64, to: u64) -> bool {
        let is_linked = |sample: &Sample| {
            self.pair.map_or_else(
                || sample.is_connected(),
                |pair| sample.is_pair_connected(pair),
            )
        };
        let disconnected = self.disconnected.get_or_init(|| {
            let disconnected = history.samples.iter().scan(0, |disconnected, sample| {
                *disconnected += usize::from(!is_linked(sample));
                Some(*disconnected)
            });
            disconnected.collect()
        });
        let (before, end) = (
            history.samples_before(from).len(),
            history.samples_until(to).len(),
        );
        let until = |end: usize| end.checked_sub(1).map_or(0, |last| disconnected[last]);
        before < end && until(before) == until(end)
    }

    /// Whether a fault may have broken a snapshot transfer among them, which briefly breaks a link,
    /// between the samples around this period. The samples do not record whose transfer it was.
    fn may_break_snapshot(&self, history: &History, from: u64, to: u64) -> bool {
        let broken = |sample: Option<&Sample>| sample.map(|sample| sample.broken_snapshots);
        let first = || {
            history
                .samples_before(from)
                .last()
                .or(history.samples.first())
        };
        let last = || {
            history
                .samples
                .get(history.samples_until(to).len())
                .or(history.samples.last())
        };
        self.breaks_from.is_some_and(|begun| begun <= to) && broken(first()) != broken(last())
    }
}

/// Whether a fault affects one of these two nodes or the network between them.
pub(super) fn affects_pair(pair: [usize; 2], fault: &Fault) -> bool {
    let (from, to) = fault.ends();
    pair.contains(&from) && pair.contains(&to)
}

/// Possibly overlapping intervals, sorted by start. Each element holds a start and the latest end
/// so far.
struct Intervals(Vec<(u64, u64)>);

impl Intervals {
    /// Collects the intervals of these faults.
    fn new<'a>(faults: impl Iterator<Item = &'a (u64, u64, &'a Fault)>) -> Self {
        let last_ends = faults.scan(0, |last, (at, until, _)| {
            *last = (*until).max(*last);
            Some((*at, *last))
        });
        Self(last_ends.collect())
    }

    /// Whether any interval has started by `by`.
    fn any_started(&self, by: u64) -> bool {
        self.0.first().is_some_and(|(at, _)| *at <= by)
    }

    /// Whether any interval overlaps the period.
    fn any_active(&self, from: u64, to: u64) -> bool {
        let begun = &self.0[..self.0.partition_point(|(at, _)| *at <= to)];
        begun.last().is_some_and(|(_, end)| *end >= from)
    }
}

/// The time until which a fault can break or delay traffic.
fn until(faults: &[(u64, &Fault)], calm_at: u64, at: u64, fault: &Fault) -> u64 {
    let healed = calm_at.max(at);
    let ends = |ends: &dyn Fn(&Fault) -> bool| {
        let later = &faults[faults.partition_point(|(then, _)| *then < at)..];
        let end = later
            .iter()
            .find(|(_, other)| *other != fault && ends(other));
        end.map_or(healed, |(then, _)| *then)
    };
    match *fault {
        Fault::Pause { node } => ends(&|other| {
            [
                Fault::Resume { node },
                Fault::Crash { node },
                Fault::PowerOff { node },
            ]
            .contains(other)
        }),
        Fault::Cut { from, to } => ends(&|other| *other == Fault::Mend { from, to }),
        Fault::Narrow { from, to, .. } => ends(&|other| *other == Fault::Widen { from, to }),
        Fault::Delay { max_ms, .. } if max_ms <= MAX_HARMLESS_DELAY_MS => 0,
        // The last delayed message is still in flight when the fault ends.
        Fault::Delay {
            from, to, max_ms, ..
        } => {
            let is_other = |other: &Fault| matches!(*other, Fault::Delay { from: f, to: t, .. } if (f, t) == (from, to));
            ends(&is_other) + u64::from(max_ms)
        }
        Fault::Lose { from, to, percent } => {
            let is_other = |other: &Fault| matches!(*other, Fault::Lose { from: f, to: t, percent: p } if (f, t) == (from, to) && p != percent);
            if percent == 0 { 0 } else { ends(&is_other) }
        }
        // Clogged data keeps its arrival time, regardless of later faults.
        Fault::Clog { ms, .. } => at + u64::from(ms),
        Fault::Start { .. }
        | Fault::Crash { .. }
        | Fault::PowerOff { .. }
        | Fault::Leave { .. }
        | Fault::Resume { .. }
        | Fault::Mend { .. }
        | Fault::Widen { .. } => at,
        // Duplicate datagrams and clock skew break nothing. A snapshot breaks only when one is
        // transferred: see `may_break_snapshot`.
        Fault::Repeat { .. } | Fault::SetClock { .. } | Fault::BreakSnapshot { .. } => 0,
    }
}
