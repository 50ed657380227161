//! Staged transactions, which can be rolled back as if they had never run.
//!
//! The replica can undo its own changes (`replica/writes/transaction.rs`). Effects that cannot be undone
//! are held until the commit: messages, and the record of popped elements.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use headcount_cluster::WallMs;

use super::State;

impl State {
    /// Runs `write` as one transaction, which reads its own writes. If it fails or panics, nothing
    /// of it is stored, replicated, saved, published or reported to watchers.
    ///
    /// It must not process frames or time, start another transaction, or execute other nodes' calls.
    pub fn transaction<T, E>(
        &mut self,
        now: WallMs,
        write: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        assert!(
            !self.is_in_staged_transaction(),
            "transactions cannot be nested"
        );
        self.notify_removed_expired();
        let (savepoint, messages) = (self.replica.begin_staging(now), self.pubsub.held_count());
        let outcome = catch_unwind(AssertUnwindSafe(|| write(self)));
        let pops = std::mem::take(&mut self.held_pops);
        if let Ok(Ok(_)) = outcome {
            self.replica.commit_staged(&savepoint);
            // The effects of a round wait for its own commit.
            if !self.is_in_round() {
                for pop in pops {
                    self.replica.atomic_write = Some(pop);
                    self.process_atomic_write();
                }
                for (topic, payload) in self.pubsub.take_held_messages() {
                    self.fan_out(&topic, &payload);
                }
            }
        } else {
            self.replica.roll_back(savepoint, now);
            self.pubsub.truncate_held(messages);
        }
        outcome.unwrap_or_else(|panic| resume_unwind(panic))
    }
}
