//! The wait of a new subscription or request handler for the peers to confirm it.
//!
//! A paused peer stays Up for seconds. The application's subscriptions wait for it, as documented.
//! Internal ones are part of calls between healthy nodes, so they stop waiting for a peer that has
//! missed a short deadline, until it has caught up.

use std::time::Duration;

use super::Shared;
use crate::core::State;

/// Longer than a round trip between most regions.
const RESPONSIVE_TIMEOUT: Duration = Duration::from_millis(250);

/// Which peers a subscription waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerWait {
    /// All reachable peers.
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
    /// Waits for a limited time until peers have acknowledged an interest version.
    pub async fn wait_for_interest(&self, version: u64, wait: PeerWait) {
        let timeout = wait.timeout(self.read(|state, _| state.limits().subscribe_wait));
        let is_confirmed = |state: &State| match wait {
            PeerWait::All => state.acked_interest_version() >= version,
            PeerWait::Responsive => state.peers.have_responsive_acked(&state.replica, version),
        };
        if !self.wait_until(timeout, is_confirmed).await {
            tracing::debug!(version, "not every peer confirmed a subscription in time");
            self.write_topics(|state| state.peers.mark_interest_overdue(version));
            self.notify_progress();
        }
    }
}
