//! Stall detection: notices pauses of this process by its late gossip rounds.
//!
//! After a pause, its threads run before it has read what the peers have written meanwhile.

use std::time::Duration;

use headcount_cluster::WallMs;

use crate::protocol::Replica;

/// Long enough for a join on another node to have returned without this one.
pub(super) const SHORT_STALL: Duration = Duration::from_millis(500);

/// Long enough for a peer to have closed its link, and to have built up a backlog.
pub(super) const LONG_STALL: Duration = Duration::from_secs(2);

/// How long it may take after a stall to learn what has happened during it.
const RECOVERY: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Stalls {
    /// Shorter stalls are ignored.
    min_length: Duration,
    last_round_at: Option<WallMs>,
    last_ended_at: Option<WallMs>,
}

impl Stalls {
    pub(super) fn new(min_length: Duration) -> Self {
        Self {
            min_length,
            last_round_at: None,
            last_ended_at: None,
        }
    }

    pub(super) fn handle_round(&mut self, replica: &Replica) {
        let now = replica.uptime.last_round_at();
        if self.is_round_overdue(replica, now) {
            self.last_ended_at = Some(now);
        }
        self.last_round_at = Some(now);
    }

    pub(super) fn is_recent(&self, replica: &Replica, now: WallMs) -> bool {
        let is_recent = |at| Duration::from_millis(now.since_ms(at)) <= RECOVERY;
        self.is_round_overdue(replica, now) || self.last_ended_at.is_some_and(is_recent)
    }

    fn is_round_overdue(&self, replica: &Replica, now: WallMs) -> bool {
        let limit = self.min_length + replica.limits.gossip_interval;
        (self.last_round_at).is_some_and(|at| Duration::from_millis(now.since_ms(at)) > limit)
    }
}
