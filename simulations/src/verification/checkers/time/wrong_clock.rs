//! Tolerance of one wrong clock: finds the moment up to which the cluster's time must equal the
//! true time.
//!
//! The guarantee ends for the rest of the run when a second clock is wrong, or when a node with a
//! wrong clock may have had too few ready, linked peers to compare its clock with. The wrong time
//! may then spread to other nodes.

use crate::shared::plan::Fault;
use crate::verification::checkers::stable_periods::Stability;
use crate::verification::history::{History, NodeSample, Process, ProcessEnd};

/// The error of the time between a writer and a reader: each may be a second from the true time.
pub(super) const MAX_ERROR_MS: u64 = 2_000;

/// How long peers may use the reading of a clock that has been corrected.
const STALE_READING_MS: u64 = 5_000;

/// A period in which a machine's clock was wrong.
struct Skew {
    node: usize,
    from: u64,
    until: u64,
}

/// The time until which every ready node must use the true time.
pub(super) fn true_time_until(history: &History) -> u64 {
    let skews = skews(history);
    let stability = Stability::new(history);
    let mut ends = Vec::new();
    for skew in &skews {
        let overlaps = |other: &Skew| {
            other.node != skew.node && (other.from..other.until).contains(&skew.from)
        };
        if skews.iter().any(overlaps) || !had_peer(history, skew) {
            ends.push(skew.from);
        }
        let starts = history.processes.iter().filter(|process| {
            process.node == skew.node
                && (skew.from..skew.until).contains(&process.from)
                && !is_reincarnation(history, process)
        });
        ends.extend(
            starts
                .filter(|process| !joins_established_cluster(&stability, process))
                .map(|process| process.from),
        );
    }
    // A process is first sampled some time after it starts.
    ends.into_iter()
        .min()
        .map_or(u64::MAX, |end| end.saturating_sub(STALE_READING_MS))
}

fn skews(history: &History) -> Vec<Skew> {
    let mut skews: Vec<Skew> = Vec::new();
    for (at, fault) in history.plan.faults() {
        let Fault::SetClock { node, ahead_ms } = *fault else {
            continue;
        };
        if let Some(previous) = skews.iter_mut().rfind(|skew| skew.node == node) {
            previous.until = previous.until.min(at + STALE_READING_MS);
        }
        if ahead_ms != 0 {
            skews.push(Skew {
                node,
                from: at,
                until: history.calm_at + STALE_READING_MS,
            });
        }
    }
    skews
}

/// Whether the process whose clock is stepped, if there is one, has had a peer. A lone node follows
/// its own clock.
fn had_peer(history: &History, skew: &Skew) -> bool {
    let is_running = |process: &&Process| {
        process.node == skew.node && process.from <= skew.from && process.could_receive(skew.from)
    };
    history.processes.iter().filter(is_running).all(|process| {
        let has_peer = |observed: &NodeSample| {
            observed.origin == process.origin && observed.ready && !observed.linked.is_empty()
        };
        history
            .samples_between(process.from, skew.from)
            .iter()
            .any(|sample| sample.nodes[skew.node].as_ref().is_some_and(has_peer))
    })
}

fn is_reincarnation(history: &History, process: &Process) -> bool {
    let ends_here = Some((process.from, ProcessEnd::Reincarnated));
    history
        .processes
        .iter()
        .any(|other| other.node == process.node && other.until == ends_here)
}

/// Whether a process found established peers as it started, with no fault in between.
fn joins_established_cluster(stability: &Stability, process: &Process) -> bool {
    let history = stability.history;
    let ready_in = history.samples.iter().find_map(|sample| {
        let observed = sample.nodes[process.node]
            .as_ref()
            .filter(|observed| observed.origin == process.origin && observed.ready)?;
        Some((sample.at, observed))
    });
    let (Some(before), Some((ready_at, observed))) =
        (history.samples_before(process.from).last(), ready_in)
    else {
        return false;
    };
    let established = before.running().filter(|(_, other)| {
        other.ready && !other.linked.is_empty() && observed.linked.contains(&other.origin)
    });
    established.count() >= 2 && stability.is_undisturbed(before.at, ready_at)
}
