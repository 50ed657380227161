//! The members of the cluster, as handles read them without asking the node's thread.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use headcount_cluster::{Cluster, ClusterStats, GoneReason, Member, MemberDetails, MemberState};
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio::time::Instant;

/// Member events that wait for a slow listener. Beyond it the oldest are dropped, and `current()` is still right.
const MEMBER_EVENTS: usize = 1024;

/// The members of the cluster as they are now, and a stream of their changes. The stream ends with the node.
///
/// A reader that falls more than a thousand events behind misses the oldest; [`current`](Self::current) is always
/// right.
pub struct Members {
    pub(super) view: Arc<View>,
    pub(super) events: BoxStream<'static, MemberEvent>,
}

impl Members {
    /// The next change; `None` when the node has ended. Safe to cancel: a dropped future takes no event along.
    pub async fn recv(&mut self) -> Option<MemberEvent> {
        self.next().await
    }

    /// The members that are Up or Down: this node first, then the others by name.
    pub fn current(&self) -> Vec<(Member, MemberState)> {
        self.view.members.lock().clone()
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
        f.debug_struct("Members").field("current", &self.current()).finish_non_exhaustive()
    }
}

/// A change of a member's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberEvent {
    /// The member.
    pub member: Member,
    /// Its state from now on.
    pub state: MemberState,
    /// The reason, when it is Gone.
    pub reason: Option<GoneReason>,
}

/// What handles read of the node's thread without asking it.
#[derive(Debug)]
pub(crate) struct View {
    /// This node first.
    pub(super) members: Mutex<Vec<(Member, MemberState)>>,
    pub(super) cluster: Mutex<ClusterStats>,
    /// When this node last refused a caller for what an operator has to mend.
    pub(crate) refused_at: Mutex<Option<Instant>>,
    pub(super) details: Mutex<Vec<MemberDetails>>,
    pub(super) events: broadcast::Sender<MemberEvent>,
}

impl View {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        Self {
            members: Mutex::new(vec![(cluster.me(), MemberState::Up)]),
            cluster: Mutex::new(cluster.stats()),
            refused_at: Mutex::default(),
            details: Mutex::default(),
            events: broadcast::Sender::new(MEMBER_EVENTS),
        }
    }

    pub(crate) fn refresh(&self, cluster: &Cluster) {
        let stats = cluster.stats();
        if stats.refused.mistakes() > self.cluster.lock().refused.mistakes() {
            *self.refused_at.lock() = Some(Instant::now());
        }
        *self.cluster.lock() = stats;
        *self.details.lock() = cluster.details();
    }

    pub(crate) fn note_member(&self, member: Member, state: MemberState, reason: Option<GoneReason>) {
        let mut members = self.members.lock();
        members.retain(|(known, _)| *known != member);
        if state != MemberState::Gone {
            members.push((member.clone(), state));
            members[1..].sort_by(|a, b| a.0.cmp(&b.0));
        }
        drop(members);
        // Nobody has to listen.
        let _ = self.events.send(MemberEvent { member, state, reason });
    }

    pub(crate) fn note_me(&self, me: Member) {
        self.members.lock()[0].0 = me;
    }
}
