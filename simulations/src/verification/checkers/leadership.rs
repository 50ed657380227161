//! When the faults oblige a cluster to have a leader, and when they allow it to have two.
//!
//! The running nodes must have a leader if they are most voters, or if all absent voters have exited
//! and either half of the voters remain or there are no disks. A leader removes a voter that has exited,
//! or has been absent for a minute. A node has exited if it left or crashed in an undisturbed network.
//!
//! With `home_requires = "any"`, a side also proceeds once it has had no majority for 30 s.

use std::collections::BTreeSet;

use headcount_cluster::Origin;

use super::stable_periods::{
    LEAVE_TIMEOUT_MS, MARGIN_MS, SAMPLE_INTERVAL_MS, Stability, affects_pair,
};
use crate::shared::plan::{Fault, HomeRequires};
use crate::verification::history::{History, Process, ProcessEnd, Sample};

/// The most voters that a cluster chooses.
pub(super) const MAX_VOTERS: usize = 5;

/// How long a voter is Down before the leader removes it.
const REMOVAL_MS: u64 = 60_000;

/// With `any`, how long a side has no majority before it proceeds.
const PROCEED_MS: u64 = 30_000;

/// The time for a failure to be detected, and for the reaction to it.
const REACTION_MS: u64 = 2 * MARGIN_MS;

/// For each sample, whether its running nodes must have a leader if they are connected.
pub(super) struct Leadership<'a> {
    history: &'a History,
    is_required: Vec<bool>,
}

/// The voters that a cluster may have, as the samples pass.
struct Electorate<'a> {
    stability: &'a Stability<'a>,
    /// The machines that may vote.
    candidates: BTreeSet<usize>,
    /// The processes that have caught up with a leader, under all their origins.
    caught_up: BTreeSet<Origin>,
    /// Since when the running nodes have been connected, and have had to have a leader.
    led_since: Option<u64>,
    /// Since when the same processes have been connected.
    connected_since: Option<(u64, Vec<Origin>)>,
}

impl<'a> Leadership<'a> {
    pub(super) fn new(stability: &Stability<'a>) -> Self {
        let history = stability.history;
        let mut electorate = Electorate {
            stability,
            candidates: (0..history.plan.nodes).collect(),
            caught_up: BTreeSet::new(),
            led_since: None,
            connected_since: None,
        };
        let is_required = history.samples.iter().map(|it| electorate.advance(it));
        Self {
            history,
            is_required: is_required.collect(),
        }
    }

    /// Whether a leader is required in the last sample up to `at`.
    pub(super) fn is_required(&self, at: u64) -> bool {
        let passed = self.history.samples_until(at).len();
        self.is_required[..passed].last() == Some(&true)
    }
}

impl History {
    /// Whether the running nodes must have a leader in a sample. To ask often, keep a [`Leadership`].
    pub(super) fn has_majority(&self, sample: &Sample) -> bool {
        Leadership::new(&Stability::new(self)).is_required(sample.at)
    }
}

impl Electorate<'_> {
    /// Returns whether a leader is required in this sample.
    fn advance(&mut self, sample: &Sample) -> bool {
        let origins: Vec<Origin> = sample.running().map(|(_, it)| it.origin).collect();
        let is_connected = sample.is_connected_ignoring_loads() && !origins.is_empty();
        let unchanged = self.connected_since.take().filter(|it| it.1 == origins);
        self.connected_since = is_connected.then(|| unchanged.unwrap_or((sample.at, origins)));
        self.candidates.extend(sample.running().map(|it| it.0));
        let absent = self.candidates.iter().copied();
        let absent: Vec<usize> = absent.filter(|it| sample.nodes[*it].is_none()).collect();
        let is_required = absent.is_empty()
            || self.has_most_voters(sample)
            || self.may_continue_without(&absent, sample)
            || self.has_proceeded(sample.at);
        let is_led = is_required && is_connected;
        self.led_since = is_led.then(|| self.led_since.unwrap_or(sample.at));
        if let Some(led_since) = self.led_since {
            for (_, observed) in sample.running() {
                if !self.caught_up.contains(&observed.origin) {
                    let lineage = self.stability.history.lineage(observed.origin);
                    self.caught_up.extend(lineage);
                }
            }
            for node in absent {
                if self.is_removed(node, led_since, sample.at) {
                    self.candidates.remove(&node);
                }
            }
        }
        is_required
    }

    /// In a larger cluster, all nodes that cannot vote may be among the five voters.
    fn has_most_voters(&self, sample: &Sample) -> bool {
        let running = sample.running();
        let voting = running.filter(|(_, it)| self.caught_up.contains(&it.origin));
        2 * (self.candidates.len() - voting.count()) < self.candidates.len().min(MAX_VOTERS)
    }

    /// Whether the running nodes have seen all the others exit, and need not wait for their disks.
    fn may_continue_without(&self, absent: &[usize], sample: &Sample) -> bool {
        let processes = &self.stability.history.processes;
        let have_seen = |exit: u64| {
            sample.running().all(|(_, observed)| {
                let mut own = processes.iter().filter(|it| it.origin == observed.origin);
                own.any(|it| it.from + MARGIN_MS <= exit)
            })
        };
        let has_disks = sample.running().any(|(_, it)| it.stats.disk_bytes > 0);
        (!has_disks || 2 * absent.len() <= self.candidates.len().min(MAX_VOTERS))
            && (absent.iter()).all(|node| self.exit_of(*node, sample.at).is_some_and(have_seen))
    }

    fn has_proceeded(&self, at: u64) -> bool {
        let since = self.connected_since.as_ref();
        self.stability.history.plan.settings.home_requires == HomeRequires::Any
            && since.is_some_and(|(since, _)| since + PROCEED_MS + REACTION_MS <= at)
    }

    fn is_removed(&self, node: usize, led_since: u64, at: u64) -> bool {
        let ended = self.last_process(node, at).and_then(|it| it.until);
        let absent_since = ended.map_or(0, |(ended, _)| ended).max(led_since);
        absent_since + REMOVAL_MS + REACTION_MS <= at
            || led_since + MARGIN_MS <= at && self.exit_of(node, at).is_some()
    }

    /// When a machine's last process exited, if its peers must know that by `at`.
    fn exit_of(&self, node: usize, at: u64) -> Option<u64> {
        let history = self.stability.history;
        let process = self.last_process(node, at)?;
        let (ended, end) = process.until?;
        let has_lost_power = (history.plan.faults()).any(|(then, it)| {
            *it == Fault::PowerOff { node } && (process.from..=at).contains(&then)
        });
        let known_at = match end {
            ProcessEnd::Died => ended + MARGIN_MS,
            ProcessEnd::Left => ended + LEAVE_TIMEOUT_MS + MARGIN_MS,
            ProcessEnd::Reincarnated => return None,
        };
        let before = history.samples_before(ended).last()?;
        let is_noticed = known_at <= at
            && !has_lost_power
            && before.nodes[node].is_some()
            && before.is_connected()
            && self.stability.is_undisturbed(ended, known_at);
        is_noticed.then_some(ended)
    }

    fn last_process(&self, node: usize, at: u64) -> Option<&Process> {
        let mut processes = self.stability.history.processes.iter();
        processes.rfind(|it| it.node == node && it.from <= at)
    }
}

/// With `any`, the periods in which a side may have proceeded without a majority, and has not met the
/// others again.
pub(super) fn divergences(stability: &Stability<'_>) -> Vec<(u64, u64)> {
    let history = stability.history;
    if history.plan.settings.home_requires == HomeRequires::Majority {
        return Vec::new();
    }
    let mut periods = Vec::new();
    for node in 0..history.plan.nodes {
        let mut since = None;
        for sample in &history.samples {
            let observed = sample.nodes[node].as_ref();
            // A node cannot begin to miss its peers while it is paused.
            let is_waiting = observed.is_some_and(|it| since.is_some() || !it.paused)
                && may_lack_majority(stability, sample, node);
            since = is_waiting.then(|| since.unwrap_or(sample.at));
            if since.is_some_and(|since| since + PROCEED_MS <= sample.at + 2 * SAMPLE_INTERVAL_MS) {
                let mut later = history.samples_between(sample.at, u64::MAX).iter().skip(1);
                let met = later.find(|it| it.is_connected() && it.has_converged());
                periods.push((sample.at, met.map_or(u64::MAX, |it| it.at)));
            }
        }
    }
    periods
}

/// Whether half of the voters may be stopped, or out of a node's reach.
fn may_lack_majority(stability: &Stability<'_>, sample: &Sample, node: usize) -> bool {
    let nodes = stability.history.plan.nodes;
    let is_out_of_reach = |other: &usize| {
        sample.nodes[*other].is_none()
            || stability.faults().any(|(at, until, fault)| {
                (at..until + MARGIN_MS).contains(&sample.at) && affects_pair([node, *other], fault)
            })
    };
    let others = (0..nodes).filter(|it| *it != node);
    2 * others.filter(is_out_of_reach).count() >= nodes.min(MAX_VOTERS)
}
