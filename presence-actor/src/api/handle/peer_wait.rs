//! The wait of a new subscription or request handler for the peers to confirm it.
//!
//! A paused peer stays Up for seconds, and must not delay players on the other nodes. The
//! application's subscriptions therefore stop waiting for a peer that sends nothing, and get a gap
//! when it confirms them after all. Internal ones are part of calls between healthy nodes, so they
//! also stop waiting for a peer that has missed a short deadline, until it has caught up.

use std::time::Duration;

use super::Shared;
use crate::protocol::State;
use crate::pubsub::SubscriptionKind;

/// Longer than a round trip between most regions.
const RESPONSIVE_TIMEOUT: Duration = Duration::from_millis(250);

/// How long a peer that owes a confirmation may send nothing before it counts as silent.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(450);

/// How often a longer wait checks whether a slow peer has gone silent.
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_millis(40);

/// Which peers a subscription waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerWait {
    /// All reachable peers that have not gone silent.
    All,
    /// Those that confirm promptly. The others still learn of the subscription before they receive
    /// any later message from this node.
    Responsive,
}

impl PeerWait {
    /// The longest wait, given the limit `subscribe_wait`.
    pub fn timeout(self, subscribe_wait: Duration) -> Duration {
        match self {
            Self::All => subscribe_wait,
            Self::Responsive => subscribe_wait.min(RESPONSIVE_TIMEOUT),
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

    /// Waits for a limited time until peers have acknowledged an interest version.
    pub async fn wait_for_interest(&self, version: u64, wait: PeerWait) {
        let mut time_left = wait.timeout(self.read(|state, _| state.limits().subscribe_wait));
        let is_confirmed = |state: &State| match wait {
            PeerWait::All => state
                .peers
                .have_acked_or_gone_silent(&state.replica, version),
            PeerWait::Responsive => state.peers.have_responsive_acked(&state.replica, version),
        };
        let mut timeout = SILENCE_TIMEOUT.min(time_left);
        while !self.wait_until(timeout, is_confirmed).await {
            time_left -= timeout;
            if time_left.is_zero() {
                tracing::debug!(version, "not every peer confirmed a subscription in time");
                self.write_topics(|state| state.peers.mark_interest_overdue(version));
                self.notify_progress();
                return;
            }
            self.write(|state, now| state.peers.mark_silent(version, SILENCE_TIMEOUT, now));
            self.notify_progress();
            timeout = SILENCE_CHECK_INTERVAL.min(time_left);
        }
    }
}
