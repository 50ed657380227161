//! Gap notifications, which warn local subscribers that messages from other nodes may be missing.
//!
//! Messages can be lost from the moment a link breaks until the peer has received this node's
//! subscriptions again. The first gap is reported immediately, so that subscribers see it before
//! any message from the next link. Links often break together, so further gaps are reported at most
//! once per second.

use headcount_cluster::Origin;

use super::PubSub;
use crate::core::Replica;
use crate::core::event::{Events, StateEvent};
use crate::core::peers::Peers;

/// Minimum gossip rounds between two gap notifications: one second at the default interval.
const GAP_ROUNDS: u64 = 5;

/// Tracks whether there is a gap that has not been reported to subscribers.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    is_pending: bool,
    /// The earliest gossip round for the next notification.
    next_round: u64,
}

impl Gaps {
    /// Whether subscribers should be notified now.
    fn take_due(&mut self, round: u64) -> bool {
        let is_due = self.is_pending && round >= self.next_round;
        if is_due {
            *self = Self {
                is_pending: false,
                next_round: round + GAP_ROUNDS,
            };
        }
        is_due
    }
}

impl PubSub {
    /// Records that a link broke. The peer's messages may be lost until it has received this node's
    /// subscriptions again.
    pub(crate) fn record_broken_link(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        peer: Origin,
    ) {
        if let Some(peer) = peers.get_mut(peer).filter(|peer| peer.is_linked()) {
            peer.broken_links += 1;
            self.record_gap(replica);
        }
    }

    /// Handles a peer's acknowledgement of this node's subscriptions, up to an interest version.
    pub(crate) fn handle_interest_ack(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        events: &mut Events,
        from: Origin,
        version: u64,
    ) {
        let Some(peer) = peers.get_mut(from) else {
            return;
        };
        peer.link.interest_acked = peer.link.interest_acked.max(version);
        if std::mem::take(&mut peer.broken_links) > 0 {
            if self.topics.has_listeners() {
                let peer = peer.member.node.clone();
                events.push_back(StateEvent::ListenersMissedMessages { peer });
            }
            self.record_gap(replica);
        }
    }

    fn record_gap(&mut self, replica: &Replica) {
        self.gaps.is_pending = true;
        self.notify_gap(replica);
    }

    /// Notifies all subscribers that messages may be missing, if a notification is due.
    pub(super) fn notify_gap(&mut self, replica: &Replica) {
        if self.gaps.take_due(replica.uptime.round()) {
            self.topics.notify_gap();
            self.direct.notify_gap();
        }
    }

    /// Handles a peer's report that it has dropped messages for this node.
    pub(crate) fn handle_missed(&self, topic: Option<&[u8]>, count: u64) {
        self.topics.notify_missed(topic, count);
    }

    pub(crate) fn handle_member_down(&mut self, peer: Origin) {
        self.direct.record_loss(peer);
    }
}
