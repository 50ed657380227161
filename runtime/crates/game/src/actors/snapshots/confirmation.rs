//! When the snapshot of an actor or a durable room counts as confirmed.
//!
//! With `majority`, the Raft log decides. After its snapshot, the host replaces its claim with
//! itself, which *fences* the snapshot. The log orders that entry and every takeover. If the fence is
//! first, the entry depends on the snapshot, so the next host has it. Otherwise the comparison fails.
//!
//! With `any`, all reachable nodes must have the snapshot, and no other claim may be able to replace
//! this one without a [vote](crate::actors::placement::conflicts).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use headcount_cluster::platform::executor::{sleep, timeout_at};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::actors::ActorError;
use crate::actors::instance::cell::ActorCell;
use crate::actors::placement::conflicts::Conflict;
use crate::actors::placement::placement_record::PlacementClaim;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Numbers the requests for a fence, so that concurrent ones share an atomic command.
#[derive(Default)]
pub(crate) struct Fences {
    requested: AtomicU64,
    /// Locked while a command is in flight.
    completed: Mutex<u64>,
}

impl ActorCell {
    /// Waits until the last snapshot that went to all nodes would survive this host, and also a heal
    /// that this side wins. It retries for `home_wait`. Call it only from a task, because concurrent
    /// calls wait for each other.
    pub(in crate::actors) async fn confirm_save(&self) -> Result<(), ActorError> {
        let deadline = Instant::now() + self.kind.services.dispatcher.limits().home_wait;
        loop {
            let is_confirmed = if self.kind.services.requires_majority() {
                self.fence(deadline).await
            } else {
                self.is_confirmed_by_peers(deadline).await
            };
            if is_confirmed {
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

    async fn is_confirmed_by_peers(&self, deadline: Instant) -> bool {
        let services = &self.kind.services;
        // Without a lease, another host may have restored an earlier snapshot.
        if !(services.store.confirm_replication().await && self.can_act() && self.has_sole_claim())
        {
            return false;
        }
        // The original instance could still outrank this one. Either it does, or the doubt ends first.
        let claim = self.claim();
        if claim.is_minority && !services.is_in_minority() {
            let certain = PlacementClaim {
                is_minority: false,
                ..claim.clone()
            };
            let swap = self.kind.swap_claim(&self.id, Some(&claim), Some(&certain));
            if timeout_at(deadline, swap).await == Ok(Ok(true)) {
                self.replace_claim(&claim, certain);
            }
            return false;
        }
        // The other side of a partition must not replace the claim unnoticed. The host renews all its
        // claims too, but a second or two after the first save could be confirmed.
        !services.may_be_on_larger_side() || self.fence(deadline).await
    }

    /// False from the moment that another side is linked until its claims have arrived, during a
    /// vote, and from a lost vote until the host has stopped this instance.
    fn has_sole_claim(&self) -> bool {
        self.kind.services.store.has_merged_all_peers()
            && Conflict::read(&self.kind, &self.id).is_none()
            && matches!(self.kind.claim(&self.id), Ok(Some(it)) if it.is_same_instance(&self.claim()))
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
