//! Recoveries: what a node remembers of the [generations](super::generation) that it has started
//! without a quorum of the earlier voters.
//!
//! Leases and actors rely on every committed write, and on there being one leader. Such a generation
//! can break either assumption, and they compensate for that.

use headcount_cluster::WallMs;

use super::succession::may_proceed;
use crate::format::consensus::Generation;
use crate::protocol::State;

#[derive(Debug, Default)]
pub(super) struct RecoveryHistory {
    /// The last promise that has been examined.
    promised: Generation,
    lost_writes_at: Option<WallMs>,
    proceeded_at: Option<WallMs>,
}

impl State {
    /// When this process last took part in a generation that may lack committed writes, because the
    /// absent voters were a quorum.
    pub fn lost_writes_at(&self) -> Option<WallMs> {
        self.consensus.history.lost_writes_at
    }

    /// When this process last took part in a generation whose absent voters may be running, as after
    /// `PROCEED` or `FORGET`.
    pub fn proceeded_at(&self) -> Option<WallMs> {
        self.consensus.history.proceeded_at
    }

    /// Examines a new promise, while the earlier voters are still known.
    pub(super) fn record_recovery(&mut self, now: WallMs) {
        let promised = self.consensus.promised;
        if promised <= self.consensus.known.generation
            || std::mem::replace(&mut self.consensus.history.promised, promised) == promised
        {
            return;
        }
        let status = self.status();
        let participants = self.participants(&status);
        let may_lack_writes =
            self.consensus.known.exists() && !self.has_half_of_logs(&participants);
        // A voter whose log has been taken over is forgotten too, but it cannot be running.
        let has_proceeded = may_proceed(&participants)
            || !self.consensus.forgotten.is_subset(&self.consensus.retired);
        let history = &mut self.consensus.history;
        if may_lack_writes {
            history.lost_writes_at = Some(now);
        }
        if has_proceeded {
            history.proceeded_at = Some(now);
        }
    }
}
