//! The wait of a call for peers to acknowledge its writes or subscriptions.
//!
//! A paused or saturated peer stays Up for seconds, and must not delay players on the other nodes.
//! The core decides which peers are overdue (`protocol/peers/overdue.rs`). A subscription that has
//! skipped one gets a gap when that peer confirms it after all.

use std::time::Duration;

use headcount_cluster::platform::executor;

use super::Shared;
use crate::protocol::{Audience, Awaited, State};
use crate::pubsub::SubscriptionKind;
use crate::simulation;
use crate::types::ack::Ack;
use crate::types::error::{Error, Result};

/// Longer than a round trip between most regions.
const RESPONSIVE_TIMEOUT: Duration = Duration::from_millis(250);

/// How long a call waits for the peers that do not hold its subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerWait {
    /// Until they are overdue, or for `subscribe_wait` if that was raised.
    Prompt,
    /// Briefly, whatever the settings, because this is one step of a call between healthy nodes.
    /// The others still get what was awaited before any later message from this node.
    Responsive,
}

impl PeerWait {
    /// The longest wait, given the limit `subscribe_wait`.
    pub fn timeout(self, subscribe_wait: Duration) -> Duration {
        match self {
            Self::Prompt => subscribe_wait,
            Self::Responsive => subscribe_wait.min(RESPONSIVE_TIMEOUT),
        }
    }

    fn audience(self) -> Audience {
        match self {
            Self::Prompt => Audience::Prompt,
            Self::Responsive => Audience::Responsive,
        }
    }
}

impl Shared {
    /// Waits for a limited time until peers know of the local subscriptions to these names. Returns
    /// at once if an earlier subscription to each name has already waited.
    pub async fn confirm_subscriptions(
        &self,
        kind: SubscriptionKind,
        names: &[impl AsRef<[u8]>],
        wait: PeerWait,
    ) {
        let names = || names.iter().map(AsRef::as_ref);
        let pending = self.read(|state, _| state.pubsub.pending_version(kind, names()));
        if let Some(version) = pending {
            self.wait_for_interest(version, wait).await;
            let now = self.now();
            self.write_topics(|state| state.pubsub.end_wait(&state.peers, kind, names(), now));
        }
    }

    /// Waits for a limited time until peers have acknowledged an interest version, and their earlier
    /// writes have been applied.
    pub async fn wait_for_interest(&self, version: u64, wait: PeerWait) {
        self.write_topics(|state| state.update_overdue(self.now()));
        let awaited = Awaited::Interest(wait.audience());
        if self.wait_for_acks(awaited, version, wait).await.is_err() {
            tracing::debug!(version, "not every peer confirmed a subscription in time");
        }
    }

    /// Waits until the prompt peers have applied this node's writes so far.
    ///
    /// # Errors
    /// [`Error::NotConfirmed`] after `subscribe_wait`.
    pub async fn replicate(&self) -> Result<()> {
        self.wait_for_writes(Audience::Prompt, PeerWait::Prompt)
            .await
    }

    /// Like [`replicate`](Self::replicate), for a caller that continues after a timeout.
    pub async fn wait_for_replication(&self) {
        drop(self.replicate().await);
    }

    /// The same with [`PeerWait::Responsive`].
    pub async fn wait_briefly_for_replication(&self) {
        drop(
            self.wait_for_writes(Audience::Responsive, PeerWait::Responsive)
                .await,
        );
    }

    /// The same, and also waits for all reachable peers that are overdue.
    pub async fn wait_for_full_replication(&self) {
        drop(self.wait_for_writes(Audience::All, PeerWait::Prompt).await);
    }

    /// Waits for all reachable peers, overdue or not, and returns whether this node's writes would
    /// survive it. Being cut off does not count as success while a peer is still Up, or while
    /// a required majority is missing.
    pub async fn confirm_replication(&self) -> bool {
        let (seq, wait) = self.read(|state, _| (state.last_seq(), state.limits().subscribe_wait));
        self.request_acks();
        let is_confirmed = |state: &State| {
            let is_alone = || state.peers.needed_for(Ack::All) == Ok(0);
            state.peers.is_replicated(&state.replica, seq)
                && (state.peers.count_acked(seq) > 0 || is_alone())
        };
        self.wait_until(wait, is_confirmed).await && !self.read(|state, _| state.lacks_majority())
    }

    /// Waits until the prompt peers have applied this node's operations up to `seq`. Returns whether
    /// one has, or there is none that could, and this node's side has a majority.
    pub async fn confirm_prompt_copy(&self, seq: u64) -> bool {
        let awaited = Awaited::Writes(Audience::Prompt);
        let has_copy = |state: &State| {
            let is_alone = || !state.peers.counted().any(|peer| peer.up && peer.ready);
            state.peers.count_acked(seq) > 0 || is_alone()
        };
        let is_acked = |state: &State| state.peers.acked_through(&state.replica, awaited) >= seq;
        if !self.read(|state, _| is_acked(state) && has_copy(state)) {
            self.request_acks();
            drop(self.wait_for_acks(awaited, seq, PeerWait::Prompt).await);
        }
        self.read(|state, _| has_copy(state) && !state.lacks_majority())
    }

    async fn wait_for_writes(&self, audience: Audience, wait: PeerWait) -> Result<()> {
        let seq = self.read(|state, _| state.last_seq());
        self.request_acks();
        self.wait_for_acks(Awaited::Writes(audience), seq, wait)
            .await
    }

    async fn wait_for_acks(&self, awaited: Awaited, position: u64, wait: PeerWait) -> Result<()> {
        let check = |state: &State, _| {
            let acked = || state.peers.acked_positions(&state.replica, awaited);
            let confirmed = acked().filter(|it| *it >= position).count();
            let wanted = acked().count();
            if confirmed < wanted {
                return Err(Error::NotConfirmed { confirmed, wanted });
            }
            Ok(())
        };
        let mut waiter = self.ack_waiters.register(awaited, position);
        if self.read(check).is_ok() {
            return Ok(());
        }
        let timeout = wait.timeout(self.read(|state, _| state.limits().subscribe_wait));
        let woken = executor::timeout(simulation::timeout(timeout), waiter.woken()).await;
        woken.or_else(|_| self.read(check))
    }
}
