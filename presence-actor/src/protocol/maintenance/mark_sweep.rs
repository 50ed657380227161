//! Garbage collection of the marks of deleted sorted sets.
//!
//! The leader removes them. As with expiry in Redis, the scan is slow
//! unless it finds much to remove.

use headcount_cluster::WallMs;

use crate::protocol::State;
use crate::protocol::atomic::Chore;

/// The segments, of up to 32 marks, that a gossip round scans in all, and without finding anything.
const MAX_SEGMENTS: usize = 512;
const MAX_IDLE_SEGMENTS: usize = 8;

impl State {
    pub(super) fn sweep_marks(&mut self, now: WallMs) {
        if !self.is_executor() || self.is_incomplete() {
            return;
        }
        let mut idle_segments = 0;
        for _ in 0..MAX_SEGMENTS {
            let (stale, next) = self.stale_marks(self.mark_cursor);
            self.mark_cursor = next;
            idle_segments += usize::from(stale.is_empty());
            for key in stale {
                self.add_chore(Chore::RemoveMark(key), now);
            }
            if next == 0 || idle_segments == MAX_IDLE_SEGMENTS {
                return;
            }
        }
    }
}
