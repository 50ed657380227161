//! Cluster membership, cached so that handles can read it without a round trip to the node's
//! thread.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};

use super::identity::IdentityCache;
use futures::{Stream, StreamExt};
use headcount_cluster::platform::executor;
use headcount_cluster::platform::sync_stream::SyncStream;
use headcount_cluster::{
    Cluster, ClusterStats, GoneReason, Member, MemberDetails, MemberState, SeedCensus,
};
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio::time::Instant;

/// The number of events buffered for a slow receiver. Beyond it the oldest are dropped; `current()`
/// remains correct.
const MAX_QUEUED_EVENTS: usize = 1024;

/// The current members of the cluster, and a stream of membership changes. The stream ends when the
/// node stops.
///
/// A receiver that falls more than 1,024 events behind misses the oldest.
/// [`current`](Self::current) is always up to date.
pub struct Members {
    pub(super) cache: Arc<MembershipCache>,
    pub(super) events: SyncStream<MemberEvent>,
}

impl Members {
    /// Receives the next change, or `None` once the node has stopped. Cancel safe: dropping the
    /// future loses no event.
    pub async fn recv(&mut self) -> Option<MemberEvent> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<MemberEvent, TryRecvError> {
        executor::try_recv(self)
    }

    /// Returns the members that are Up or Down: this node first, then the others sorted by name.
    pub fn current(&self) -> Vec<(Member, MemberState)> {
        self.cache.members.lock().clone()
    }
}

impl Stream for Members {
    type Item = MemberEvent;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<MemberEvent>> {
        self.events.poll_next_unpin(context)
    }
}

impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Members")
            .field("current", &self.current())
            .finish_non_exhaustive()
    }
}

/// A change of a member's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberEvent {
    /// The member.
    pub member: Member,
    /// Its new state.
    pub state: MemberState,
    /// The reason, if the new state is Gone.
    pub reason: Option<GoneReason>,
}

/// State that the node's thread publishes for handles to read.
#[derive(Debug)]
pub(crate) struct MembershipCache {
    /// This node first.
    pub(super) members: Mutex<Vec<(Member, MemberState)>>,
    pub(super) cluster: Mutex<ClusterStats>,
    /// When this node last rejected a connection because of a problem that an operator must fix.
    pub(crate) refused_at: Mutex<Option<Instant>>,
    /// See [`Cluster::dead_seeds`].
    pub(crate) dead_seeds: Mutex<Vec<(String, String)>>,
    /// See [`Cluster::seed_census`].
    pub(crate) seed_census: Mutex<SeedCensus>,
    pub(super) identity: Mutex<IdentityCache>,
    pub(super) details: Mutex<Vec<MemberDetails>>,
    pub(super) events: broadcast::Sender<MemberEvent>,
}

impl MembershipCache {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        Self {
            members: Mutex::new(vec![(cluster.me(), MemberState::Up)]),
            cluster: Mutex::new(cluster.stats()),
            refused_at: Mutex::default(),
            dead_seeds: Mutex::default(),
            seed_census: Mutex::default(),
            identity: Mutex::default(),
            details: Mutex::default(),
            events: broadcast::Sender::new(MAX_QUEUED_EVENTS),
        }
    }

    pub(crate) fn refresh(&self, cluster: &Cluster) {
        let stats = cluster.stats();
        if stats.refused.mistakes() > self.cluster.lock().refused.mistakes() {
            *self.refused_at.lock() = Some(Instant::now());
        }
        *self.cluster.lock() = stats;
        *self.dead_seeds.lock() = cluster.dead_seeds();
        *self.seed_census.lock() = cluster.seed_census();
        self.identity.lock().refresh(cluster);
        *self.details.lock() = cluster.details();
    }

    pub(crate) fn update_member(
        &self,
        member: Member,
        state: MemberState,
        reason: Option<GoneReason>,
    ) {
        let mut members = self.members.lock();
        members.retain(|(known, _)| *known != member);
        if state != MemberState::Gone {
            members.push((member.clone(), state));
            members[1..].sort_by(|a, b| a.0.cmp(&b.0));
        }
        drop(members);
        // Sending fails if there is no receiver, which is harmless.
        let _ = self.events.send(MemberEvent {
            member,
            state,
            reason,
        });
    }

    pub(crate) fn update_me(&self, me: Member) {
        self.members.lock()[0].0 = me;
    }
}
