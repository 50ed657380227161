//! Chores: the work of the leader that must be ordered with its commands, but is not a call.
//!
//! The leader leaves a chore to its next round. A standalone node does it at once.

use headcount_cluster::{Origin, WallMs};

use crate::collections::blob::Blob;
use crate::protocol::State;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Chore {
    /// Tells a caller that its call will not be executed, unless it has been.
    Cancel(Origin, u64),
    /// Tells a caller that there is no element for its blocking pop, unless there is.
    ReportEmpty(Origin, u64),
    RemoveExpired(Blob),
    RemoveOrphan(Blob),
    RemoveMark(Blob),
}

impl State {
    /// Leaves a chore to the next round, or does it now on a standalone node.
    pub(crate) fn add_chore(&mut self, chore: Chore, now: WallMs) {
        if self.is_standalone() {
            self.do_chore(chore, now);
        } else if self.is_leader() {
            self.atomic.chores.insert(chore);
            self.wake_atomic();
        }
    }

    pub(crate) fn has_chores(&self) -> bool {
        !self.atomic.chores.is_empty()
    }

    /// Does up to `budget` chores in a round. Returns how many it has done.
    pub(crate) fn do_chores(&mut self, budget: usize, now: WallMs) -> usize {
        let mut done = 0;
        while done < budget
            && let Some(chore) = self.atomic.chores.pop_first()
        {
            self.do_chore(chore, now);
            done += 1;
        }
        done
    }

    fn do_chore(&mut self, chore: Chore, now: WallMs) {
        match chore {
            Chore::Cancel(caller, number) => self.confirm_cancel(caller, number),
            Chore::ReportEmpty(caller, number) => self.report_empty_after_round(caller, number),
            Chore::RemoveExpired(key) => self.remove_if_expired(&key, now),
            Chore::RemoveOrphan(key) => {
                if self.keyspace.orphans.contains(&key) {
                    self.replica.remove_orphan(&key, now);
                }
            }
            Chore::RemoveMark(key) => self.replica.remove_stale_mark(&key, now),
        }
    }
}
