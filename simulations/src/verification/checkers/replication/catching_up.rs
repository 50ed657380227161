//! Checks that a node with a bandwidth catches up at the speed of its link, while writes continue.
//!
//! Its *backlog* is one snapshot if it receives any, and otherwise what it missed. After an outage
//! or a start, the node:
//! - is current within twice the time that the spare bandwidth needs for the backlog, plus
//!   [`RECONNECT_MS`], and then stays current;
//! - receives at most 10 % more than it needs until then. Duplicates that arrive later count too;
//! - receives at most one snapshot.
//!
//! The evidence is the bytes that the network delivered and the values that clients read, never a
//! node's own counters. A healthy peer that writes nothing shows what the writes cost, including
//! framing, heartbeats and acknowledgements. Plans without such a peer are not checked, nor are
//! those with other faults than partitions and restarts.

use std::collections::BTreeMap;

use headcount::Command;

use super::staleness::{MAX_STALENESS_MS, marker_reads};
use crate::shared::bandwidth;
use crate::shared::plan::{Fault, commands};
use crate::shared::stage::Received;
use crate::verification::checkers::Verdict;
use crate::verification::checkers::stable_periods::Stability;
use crate::verification::history::History;

/// The time allowed for reconnecting and for finding out what is missing.
const RECONNECT_MS: u64 = 5_000;

/// The share of the needed bytes that may arrive twice.
const MAX_EXCESS_PERCENT: u64 = 10;

/// What a snapshot may need for a string in addition to its key and value.
const ENTRY_OVERHEAD_BYTES: usize = 32;

/// The time allowed for catching up on `backlog` bytes, with `spare` bytes per second.
pub(crate) fn catch_up_limit_ms(backlog: u64, spare: u64) -> u64 {
    RECONNECT_MS + 2 * backlog * 1_000 / spare.max(1)
}

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "lag",
        "a node catches up at the speed of its link, and receives little twice",
    );
    if let Some(recovery) = Recovery::find(history) {
        recovery.check_time(&mut verdict);
        recovery.check_excess(&mut verdict);
        recovery.check_snapshots(&mut verdict);
    }
    verdict
}

/// The return of the node that has a bandwidth.
struct Recovery<'a> {
    history: &'a History,
    node: usize,
    bandwidth: u64,
    healthy_peer: usize,
    /// When its absence began and ended.
    left_at: u64,
    back_at: u64,
    /// The time and the staleness of its last stale read.
    last_stale: (u64, u64),
    /// When the traffic of the fault phase has drained, and the final requests have not begun.
    drained_at: u64,
    snapshot_bytes: u64,
}

impl<'a> Recovery<'a> {
    fn find(history: &'a History) -> Option<Self> {
        let plan = &history.plan;
        let (node, bandwidth) = bandwidth::of_plan(plan)?;
        let is_absence = |(_, fault): (u64, &Fault)| match *fault {
            Fault::Cut { from, to } | Fault::Mend { from, to } => from == node || to == node,
            other => [
                Fault::Crash { node },
                Fault::PowerOff { node },
                Fault::Start { node },
            ]
            .contains(&other),
        };
        let is_idle = |peer: &usize| {
            let mut requests = history.requests.iter();
            !requests.any(|it| it.node == *peer && it.at < history.calm_at)
        };
        let stability = Stability::new(history);
        let back_at = stability.faults().map(|(_, until, _)| until).max()?;
        let reads = marker_reads(history, node);
        let is_read = reads.last()?.request.process.is_some();
        if !plan.faults().all(is_absence) || !is_read || back_at >= history.calm_at {
            return None;
        }
        let last_stale = reads
            .iter()
            .map(|read| (read.request.done_at(), read.staleness_ms))
            .rfind(|(at, staleness)| *at >= back_at && *staleness > MAX_STALENESS_MS);
        Some(Self {
            history,
            node,
            bandwidth,
            healthy_peer: (0..node).rfind(is_idle)?,
            left_at: plan.faults().next()?.0,
            back_at,
            last_stale: last_stale.unwrap_or((back_at, 0)),
            drained_at: plan.final_requests_at().saturating_sub(1),
            snapshot_bytes: snapshot_bytes(history),
        })
    }

    fn check_time(&self, verdict: &mut Verdict) {
        let calm_at = self.history.calm_at;
        let load = self.received(self.healthy_peer, self.back_at, calm_at);
        let gossip = self.received(self.node, self.back_at, calm_at);
        let used = (load.streams + gossip.datagrams) * 1_000 / (calm_at - self.back_at);
        let spare = self.bandwidth.saturating_sub(used);
        let backlog = self.needed_until(self.back_at);
        let limit = catch_up_limit_ms(backlog, spare);
        // Any node catches up once the writes have stopped.
        if self.back_at + limit >= calm_at {
            return;
        }
        let (at, staleness) = self.last_stale;
        verdict.check(at <= self.back_at + limit, at, || {
            format!(
                "n{} is {staleness} ms behind {} ms after its return; with {spare} of {} B/s to \
                 spare, the limit for its backlog of {backlog} bytes is {limit} ms",
                self.node,
                at - self.back_at,
                self.bandwidth
            )
        });
    }

    fn check_excess(&self, verdict: &mut Verdict) {
        let received = self.received(self.node, self.left_at, self.drained_at);
        let excess = received
            .streams
            .saturating_sub(self.needed_until(self.drained_at));
        let (at, _) = self.last_stale;
        let needed = self.needed_until(at);
        verdict.check(100 * excess <= MAX_EXCESS_PERCENT * needed, at, || {
            format!(
                "n{} needed {needed} bytes to catch up, and received {excess} more; the limit is \
                 {MAX_EXCESS_PERCENT} %",
                self.node
            )
        });
    }

    fn check_snapshots(&self, verdict: &mut Verdict) {
        let received = self.received_snapshots();
        // One snapshot can have both values of a key that is overwritten during its scan.
        let limit = self.snapshot_bytes * (100 + MAX_EXCESS_PERCENT) / 100;
        verdict.check(received <= limit, self.last_stale.0, || {
            format!(
                "n{} received {received} bytes of snapshots, but one has at most {limit}",
                self.node
            )
        });
    }

    /// The bytes that bring the node from its state before the absence to that of the cluster at
    /// this time.
    fn needed_until(&self, at: u64) -> u64 {
        let written_since = |from| self.received(self.healthy_peer, from, at).streams;
        if self.received_snapshots() == 0 {
            return written_since(self.left_at);
        }
        // A snapshot includes what was written before the node had reconnected.
        let samples = self.history.samples_between(self.back_at, self.drained_at);
        let disconnected = samples
            .iter()
            .take_while(|it| self.received(self.node, self.back_at, it.at).streams == 0);
        self.snapshot_bytes + written_since(disconnected.last().map_or(self.back_at, |it| it.at))
    }

    fn received_snapshots(&self) -> u64 {
        self.received(self.node, self.left_at, self.drained_at)
            .snapshots
    }

    /// What a machine received between the last samples up to two times.
    fn received(&self, node: usize, from: u64, to: u64) -> Received {
        let [before, after] = [from.min(to), to].map(|at| {
            let sample = self.history.samples_until(at).len().saturating_sub(1);
            self.history.samples[sample].received[node]
        });
        Received {
            datagrams: after.datagrams - before.datagrams,
            streams: after.streams - before.streams,
            snapshots: after.snapshots - before.snapshots,
        }
    }
}

/// The most that one snapshot of the strings which clients have set can take.
fn snapshot_bytes(history: &History) -> u64 {
    let mut sizes = BTreeMap::new();
    for request in &history.requests {
        if let Some(Command::Set { key, value, .. }) = commands::parse(&request.ask) {
            let bytes = key.len() + value.len() + ENTRY_OVERHEAD_BYTES;
            sizes.insert(key, bytes as u64);
        }
    }
    sizes.values().sum()
}
