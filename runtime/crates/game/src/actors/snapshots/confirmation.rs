//! When the snapshot of an actor or a durable room counts as confirmed.
//!
//! The Raft log decides. After its snapshot, the host replaces its claim with
//! itself, which *fences* the snapshot. The log orders that entry and every takeover. If the fence is
//! first, the entry depends on the snapshot, so the next host has it. Otherwise the comparison fails.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use headcount_cluster::platform::executor::{sleep, timeout_at};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::actors::ActorError;
use crate::actors::instance::cell::ActorCell;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Numbers the requests for a fence, so that concurrent ones share an atomic command.
#[derive(Default)]
pub(crate) struct Fences {
    requested: AtomicU64,
    /// Locked while a command is in flight.
    completed: Mutex<u64>,
}

impl ActorCell {
    /// Waits until the last snapshot that went to all nodes would survive this host.
    /// It retries for `home_wait`. Call it only from a task, because concurrent
    /// calls wait for each other.
    pub(in crate::actors) async fn confirm_save(&self) -> Result<(), ActorError> {
        let deadline = Instant::now() + self.kind.services.dispatcher.limits().home_wait;
        loop {
            if self.fence(deadline).await {
                return Ok(());
            }
            if self.exit().is_some() {
                return Err(self.exited_unconfirmed());
            }
            sleep(RETRY_INTERVAL).await;
            if Instant::now() >= deadline {
                let reason = "too few nodes have confirmed its snapshot";
                return Err(ActorError::unknown(&self.id, reason));
            }
        }
    }

    pub(super) fn exited_unconfirmed(&self) -> ActorError {
        let reason = "it stopped on this host before its snapshot was confirmed";
        ActorError::unknown(&self.id, reason)
    }

    /// Writes the claim again, after this node's writes so far. Returns whether it was still there.
    async fn fence(&self, deadline: Instant) -> bool {
        let Fences {
            requested,
            completed,
        } = &self.fences;
        let number = requested.fetch_add(1, Ordering::AcqRel) + 1;
        let fence = async {
            let mut completed = completed.lock().await;
            if *completed < number {
                let (last, claim) = (requested.load(Ordering::Acquire), self.claim());
                if self
                    .kind
                    .swap_claim(&self.id, Some(&claim), Some(&claim))
                    .await
                    == Ok(true)
                {
                    *completed = last;
                }
            }
            *completed >= number
        };
        timeout_at(deadline, fence).await == Ok(true)
    }
}
