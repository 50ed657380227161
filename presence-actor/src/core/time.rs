//! What time brings: gossip rounds, keys whose deadline has passed, and peers whose clock is ahead.

use headcount_cluster::{Hlc, Origin, WallMs};

use super::State;
use super::event::StateEvent;
use crate::blob::Blob;
use crate::dot::OriginIx;
use crate::store::authors::Standing;
use crate::store::entry::Entry;

impl State {
    /// Does all that is due once in a gossip round.
    pub fn handle_gossip(&mut self, now: WallMs) {
        self.replica.life.handle_round(now);
        self.replica.busiest_keys.end_round();
        self.busiest_topics.end_round();
        self.tell_gap();
        self.count_loneliness();
        self.repair_round();
        self.end_hold();
        self.attend_keepers(now);
        self.cap_journal();
        self.prune();
        self.forget_origins(now);
        self.bury_strangers(now);
        self.remove_orphans(now);
        self.homed_gossip(now);
        self.update_readiness();
        self.notice();
    }

    /// Removes keys whose deadline has passed, where that is this node's task: one slice of them.
    pub fn handle_time(&mut self, now: WallMs) {
        self.replica.tell_expired(now);
        for _ in 0..self.portions.slice_rows {
            let Some(key) = self.replica.keyspace.deadlines.pop_due(now) else { break };
            self.remove_or_wait(key, now);
        }
    }

    /// Removes deadlines whose data is gone, where this node is the key's home.
    pub(crate) fn remove_orphans(&mut self, now: WallMs) {
        for key in std::mem::take(&mut self.replica.keyspace.orphans) {
            if !self.keyspace.keys.get(&key).is_some_and(Entry::is_orphan) {
                continue;
            }
            if self.is_home(&key) && !self.disk.awaits_files {
                self.replica.remove_orphan(&key, now);
            } else {
                self.replica.keyspace.orphans.insert(key);
            }
        }
    }

    /// Removes an expired key, or leaves that to the node that has the task.
    fn remove_or_wait(&mut self, key: Blob, now: WallMs) {
        let Some(entry) = self.keyspace.keys.get(&key) else { return };
        let Some(deadline) = entry.deadline(&self.origins) else { return };
        if deadline.at > now {
            self.replica.keyspace.deadlines.set(&key, Some(deadline.at));
        } else if self.removes(&key, deadline.set_by) {
            self.replica.remove_observed(&key, now);
        } else {
            self.replica.keyspace.deadlines.wait_for_removal(key);
        }
    }

    /// Whether it is this node that removes a key: the origin of the deadline does, or the key's home among
    /// the nodes that are Up when that origin is Gone.
    fn removes(&self, key: &[u8], set_by: OriginIx) -> bool {
        if set_by == self.me || self.origins.standing(set_by) != Standing::Gone {
            return set_by == self.me;
        }
        // A later file may have a later deadline.
        self.is_home(key) && !self.disk.awaits_files
    }

    /// A moment for the clock from a peer's stamp.
    pub(crate) fn observe_stamp(&mut self, stamp: Hlc, from: Origin, now: WallMs) {
        if let Err(ahead) = self.replica.clock.observe(stamp, now) {
            self.stats.clocks_ahead += 1;
            if self.notices.is_clock_to_be_told(from, now) {
                self.events.push_back(StateEvent::ClockAhead { peer: from, ahead_ms: ahead.ahead_ms });
            }
        }
    }
}
