//! When the snapshot of an actor or a durable room counts as confirmed.

use std::time::Duration;

use headcount_cluster::executor::{sleep, timeout_at};
use tokio::time::Instant;

use super::ActorError;
use super::cell::ActorCell;
use super::conflicts::Conflict;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl ActorCell {
    /// Waits until the last snapshot that went to all nodes would survive this host, and also a heal
    /// that this side wins. It retries for `home_wait`.
    pub(super) async fn confirm_save(&self) -> Result<(), ActorError> {
        let deadline = Instant::now() + self.kind.services.dispatcher.limits().home_wait;
        while !(self.is_replicated().await? && self.protect_claim(deadline).await) {
            if Instant::now() >= deadline {
                let reason = "not all nodes have confirmed its snapshot";
                return Err(ActorError::unknown(&self.id, reason));
            }
        }
        Ok(())
    }

    /// Waits a limited time for the other nodes to apply this node's writes. Fails if the instance
    /// has exited.
    pub(super) async fn is_replicated(&self) -> Result<bool, ActorError> {
        // Without a lease, another host may have restored an earlier snapshot.
        let store = &self.kind.services.store;
        if store.confirm_replication().await && self.can_act() && self.has_sole_claim() {
            return Ok(true);
        }
        if self.exit().is_some() {
            return Err(self.exited_unconfirmed());
        }
        sleep(RETRY_INTERVAL).await;
        Ok(false)
    }

    pub(super) fn exited_unconfirmed(&self) -> ActorError {
        let reason = "it stopped on this host before its snapshot was confirmed";
        ActorError::unknown(&self.id, reason)
    }

    /// False during a vote, and from a lost vote until the host has stopped this instance.
    fn has_sole_claim(&self) -> bool {
        Conflict::read(&self.kind, &self.id).is_none()
            && matches!(self.kind.claim(&self.id), Ok(Some(it)) if it.is_same_instance(&self.claim()))
    }

    /// Renews the claim if another side of a partition may replace it unnoticed. The host renews all
    /// its claims too, but a second or two after the first save could be confirmed.
    async fn protect_claim(&self, deadline: Instant) -> bool {
        if !self.kind.services.may_be_on_larger_side() {
            return true;
        }
        let claim = self.claim();
        let renewal = self.kind.swap_claim(&self.id, Some(&claim), Some(&claim));
        let is_renewed = timeout_at(deadline, renewal).await == Ok(Ok(true));
        if !is_renewed {
            sleep(RETRY_INTERVAL).await;
        }
        is_renewed
    }
}
