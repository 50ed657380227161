//! Probe streaks: how long an address has given the same kind of answer.
//!
//! A load balancer is one address for many machines, and a probe samples one of them. If it leads a
//! node to itself, the others may still be running behind a firewall, and if it leads to another
//! cluster, that may be one stale target. Only a long streak shows where most connections end.

use super::ProbeOutcome;

/// The length of a conclusive streak. If only half of the targets give that answer, it has a chance
/// of one in a million. On a local network, these probes fit into the discovery rounds.
const CONCLUSIVE_PROBES: u8 = 20;

/// The last probes of an address that had the same kind of answer.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Streak {
    answer: Answer,
    length: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Answer {
    #[default]
    Failure,
    OwnCluster,
    OtherCluster,
}

impl Streak {
    pub(super) fn record(&mut self, outcome: &ProbeOutcome) {
        let answer = match outcome {
            ProbeOutcome::Accepted(_) | ProbeOutcome::OwnAddress => Answer::OwnCluster,
            ProbeOutcome::Unrelated(_) => Answer::OtherCluster,
            ProbeOutcome::Refused(_)
            | ProbeOutcome::Unreachable(_)
            | ProbeOutcome::DuplicateName => Answer::Failure,
        };
        let before = if answer == self.answer {
            self.length
        } else {
            0
        };
        (self.answer, self.length) = (answer, before.saturating_add(1));
    }

    pub(super) fn is_conclusive(self) -> bool {
        self.length >= CONCLUSIVE_PROBES
    }

    /// Whether further probes are likely to make it conclusive. One that has just begun is not, or
    /// a balancer with mixed answers would be probed without a pause.
    pub(super) fn is_promising(self) -> bool {
        self.length > 1 && !self.is_conclusive()
    }
}
