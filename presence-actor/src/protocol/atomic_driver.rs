//! The driver of atomic commands: lets Raft decide when queued calls are executed, unless the node
//! is standalone.
//!
//! It is above both [`atomic`](super::atomic) and [`consensus`](super::consensus), so that the first
//! need not know the second.

use headcount_cluster::{Origin, WallMs};

use crate::protocol::State;

impl State {
    /// Advances pending atomic commands. Call it after every input. Queued commands are executed
    /// one slice at a time.
    #[inline]
    pub fn drive_atomic(&mut self, now: WallMs) {
        if self.atomic.needs_poll || self.has_atomic_work() {
            self.drive_atomic_slice(now);
        }
    }

    fn drive_atomic_slice(&mut self, now: WallMs) {
        let mut budget = self.batch_sizes.slice_entries;
        while std::mem::take(&mut self.atomic.needs_poll) || self.has_atomic_work() && budget > 0 {
            budget = self.drive_atomic_once(budget, now);
        }
    }

    #[cold] // beside all the writes after which there is nothing to do
    fn drive_atomic_once(&mut self, budget: usize, now: WallMs) -> usize {
        self.advance_calls(now);
        if self.is_standalone() {
            self.execute_queued(budget, now)
        } else {
            let budget = self.drive_consensus(budget, now);
            self.drive_seats(budget, now)
        }
    }

    /// Whether there is something to do without a new input.
    #[inline]
    pub(crate) fn has_atomic_work(&self) -> bool {
        self.can_advance_calls()
            || self.has_round_to_start()
            || self.has_seat_work()
            || self.is_standalone() && self.next_queued().is_some()
    }

    /// Periodic work of a gossip round.
    pub(crate) fn atomic_round(&mut self, now: WallMs) {
        if !self.is_standalone() {
            self.consensus_round();
        }
        self.calls_round(now);
    }

    /// Handles a new or closed link.
    pub(crate) fn atomic_link_changed(&mut self, peer: Origin, now: WallMs) {
        self.calls_link_changed(peer, now);
        self.consensus_link_changed(peer);
        self.seats_link_changed(peer, now);
    }
}
