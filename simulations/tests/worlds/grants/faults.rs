//! The injected faults, and the three exceptions that they justify:
//!
//! 1. A result may repeat if all nodes that had it are lost. At first, only a majority of the voters
//!    need have it. Once all nodes have been connected and served calls, all have it.
//! 2. If most machines restart without files while others are unreachable, they found another cluster.
//! 3. The seat of a node that may be Down is free, and its holder learns that after the heal.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::history::Machine;

/// How long after a fault has ended the holder of a lost seat may take to learn of it.
pub(super) const SEAT_CHECK_TIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Faults {
    /// In the order of their times.
    pub(super) changes: Vec<(Duration, Change)>,
    /// The periods in which there may be two clusters.
    pub(super) second_clusters: Vec<Range<Duration>>,
    /// The periods in which a machine was paused, or cut off from another.
    pub(super) outages: Vec<(Machine, Range<Duration>)>,
    /// The periods in which no packet passed between some machines and all others.
    pub(super) splits: Vec<(Vec<Machine>, Range<Duration>)>,
}

/// An event that changes how many nodes have a result.
pub(super) enum Change {
    /// From now on, so many nodes have each result that a machine's caller gets. The default is one.
    Quorums(BTreeMap<Machine, usize>),
    /// So many nodes have all results that were returned `before` that time.
    Replicated { before: Duration, copies: usize },
    /// A node has stopped, and has no file or will never start again.
    Loss,
    /// A node has left gracefully, so it has handed over what only it had.
    Leave,
}

impl Faults {
    /// Whether the result of a call on `machine` may have been lost before `deadline`.
    pub(super) fn may_be_lost(
        &self,
        machine: Machine,
        call: &Range<Duration>,
        deadline: Duration,
    ) -> bool {
        if self.may_have_two_clusters(&(call.start..deadline)) {
            return true;
        }
        let mut copies = 1;
        for (at, change) in self.changes.iter().take_while(|(at, _)| *at <= deadline) {
            match change {
                Change::Quorums(quorums) if *at <= call.end => {
                    let quorum = quorums.get(machine).copied().unwrap_or(1);
                    copies = if *at < call.start {
                        quorum
                    } else {
                        quorum.min(copies)
                    };
                }
                Change::Replicated {
                    before,
                    copies: all,
                } if call.end < *before => copies = *all,
                Change::Loss if *at >= call.start && copies == 1 => return true,
                Change::Loss | Change::Leave if *at >= call.start => copies = 1.max(copies - 1),
                Change::Quorums(_) | Change::Replicated { .. } | Change::Loss | Change::Leave => {}
            }
        }
        false
    }

    pub(super) fn may_have_two_clusters(&self, period: &Range<Duration>) -> bool {
        let mut periods = self.second_clusters.iter();
        periods.any(|it| it.start <= period.end && period.start <= it.end)
    }

    /// Whether a seat that `machine` has had `since` then may be free `at` that time.
    pub(super) fn may_have_lost_seat(
        &self,
        machine: Machine,
        since: Duration,
        at: Duration,
    ) -> bool {
        let mut outages = self.outages.iter().filter(|(it, _)| *it == machine);
        outages.any(|(_, outage)| {
            outage.start <= at && at <= outage.end.saturating_add(SEAT_CHECK_TIME)
        }) || self.may_have_two_clusters(&(since..at))
    }
}
