//! Gap notifications, which warn local subscribers that messages from other nodes may be missing.
//!
//! Transient messages can be lost from the moment a link breaks until the peer has received this
//! node's subscriptions again. For the others, see [`resumption`](super::resumption). The first gap
//! is reported immediately, so that subscribers see it before any message from the next link. Links
//! often break together, so further gaps are reported at most once per second.

use headcount_cluster::Origin;

use super::PubSub;
use crate::format::wire::Frame;
use crate::protocol::Replica;
use crate::protocol::peers::Peers;
use crate::pubsub::direct;
use crate::pubsub::message::Delivery;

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
    /// Records that a link broke. The peer's transient messages may be lost until it has received this
    /// node's subscriptions again.
    pub(crate) fn record_broken_link(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        peer: Origin,
    ) {
        if let Some(peer) = peers.get_mut(peer).filter(|peer| peer.is_linked()) {
            peer.broken_links += 1;
            self.record_gap(replica, Delivery::Transient);
        }
    }

    /// Handles a peer's acknowledgement of this node's subscriptions, up to an interest version.
    pub(crate) fn handle_interest_ack(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        from: Origin,
        version: u64,
    ) {
        let Some(peer) = peers.get_mut(from) else {
            return;
        };
        let initial = peer.link.initial_interest;
        let known = peer.interest_acked;
        if version < initial || Some(version) < known {
            return; // a frame without a version confirms nothing
        }
        peer.interest_acked = Some(version);
        self.confirm_after_writes(replica, peer, version);
        self.check_unawaited(peer, known.unwrap_or(0), version);
        let has_relinked = std::mem::take(&mut peer.broken_links) > 0;
        if has_relinked {
            self.record_gap(replica, Delivery::Transient);
        }
        let late = match known {
            Some(known) => {
                let relinked_at = if has_relinked { initial } else { known };
                let mut late = self.topics.notify_confirmed_late(relinked_at, version);
                if has_relinked && known < initial {
                    late.extend(self.topics.notify_subscribed_between(known, initial));
                }
                if !late.is_empty() {
                    // A listener that has missed no message may still have loaded too early.
                    self.topics.notify_gap_channel();
                }
                late.extend(self.direct.promises_between(known, version));
                late
            }
            // A node that has restarted is not ready yet, and has published nothing.
            None if std::mem::take(&mut peer.was_separated) && peer.ready || has_relinked => {
                self.record_gap(replica, Delivery::Resumable);
                self.repeat_after_merge(replica, peer);
                return self.check_all_names(peers, from);
            }
            None => Vec::new(),
        };
        self.check_late_names(peers, from, late);
    }

    /// Notifies a peer if this node has published without knowing of its subscriptions.
    pub(crate) fn report_earlier_publishes(&self, peers: &mut Peers, to: Origin) {
        if self.publish_times.has_published() {
            peers.send(to, &Frame::EarlierPublishes);
        }
    }

    pub(crate) fn handle_earlier_publishes(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        from: Origin,
    ) {
        self.record_gap(replica, Delivery::Resumable);
        if let Some(peer) = peers.get(&from) {
            self.repeat_after_merge(replica, peer);
        }
        self.check_all_names(peers, from);
    }

    /// Records a gap for the subscribers of one kind of message.
    pub(super) fn record_gap(&mut self, replica: &Replica, delivery: Delivery) {
        self.gaps[delivery as usize].is_pending = true;
        self.direct_gaps.is_pending |= delivery == Delivery::Resumable;
        self.notify_gaps(replica);
    }

    /// Records that all subscribers must reload again.
    pub(super) fn record_repeat(&mut self) {
        // A gap that is still to come serves as the repeat.
        self.repeated_gaps.is_pending |= !self.gaps[Delivery::Resumable as usize].is_pending;
        self.direct_gaps.is_pending = true;
    }

    /// Notifies subscribers that messages may be missing, if a notification is due.
    pub(super) fn notify_gaps(&mut self, replica: &Replica) {
        let round = replica.uptime.round();
        for delivery in [Delivery::Resumable, Delivery::Transient] {
            if self.gaps[delivery as usize].take_due(round) {
                self.topics.notify_gap(delivery);
            }
        }
        if self.repeated_gaps.take_due(round) {
            self.topics.repeat_broadcast_gap();
        }
        if self.direct_gaps.take_due(round) {
            self.direct.notify_gap(None);
        }
    }

    /// Notifies the subscribers of a topic, or all of them, that messages were lost.
    pub(super) fn notify_missed(&mut self, topic: Option<&[u8]>, count: u64) {
        if topic.is_none_or(direct::is_direct) {
            self.direct.notify_gap(topic);
        }
        if !topic.is_some_and(direct::is_direct) {
            self.topics.notify_missed(topic, count);
        }
    }

    pub(crate) fn handle_member_down(&mut self, peer: Origin) {
        self.direct.record_loss(peer, Delivery::Transient);
    }
}
