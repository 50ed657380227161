//! Early messages: those that a node publishes before it is ready, and so before it knows all subscribers.
//!
//! They are held, and each peer gets those that it subscribes to once its first set of subscriptions has
//! arrived. Invariant: until then, that peer gets no resumable message, so the order is kept.

use std::collections::BTreeSet;

use bytes::Bytes;
use headcount_cluster::{NodeId, Origin};

use super::PubSub;
use crate::protocol::Replica;
use crate::protocol::peers::Peers;
use crate::pubsub::direct::{self, DirectMessage};
use crate::pubsub::{Delivery, message};
use crate::telemetry::stats::Stats;

/// What a held message counts besides its bytes, as in a peer's backlog.
const OVERHEAD_BYTES: usize = 128;

#[derive(Debug, Default)]
pub(super) struct EarlyMessages {
    /// Encoded.
    messages: Vec<Bytes>,
    bytes: usize,
    has_overflowed: bool,
    /// The peers that have got them, and get later ones directly.
    served: BTreeSet<Origin>,
    /// Their names. A later incarnation may be the same process, and so gets a gap instead.
    served_names: BTreeSet<NodeId>,
}

impl EarlyMessages {
    /// Beyond `peer_queue_bytes`, it drops this message and all later ones.
    #[cold]
    pub(super) fn hold(&mut self, replica: &Replica, stats: &mut Stats, message: &Bytes) {
        self.bytes += message.len() + OVERHEAD_BYTES;
        self.has_overflowed |=
            !self.messages.is_empty() && self.bytes > replica.limits.peer_queue_bytes;
        if self.has_overflowed {
            stats.messages_dropped += 1;
        } else {
            self.messages.push(message.clone());
        }
    }

    pub(super) fn has_served(&self, peer: Origin) -> bool {
        self.served.contains(&peer)
    }
}

impl PubSub {
    /// Makes a cluster node hold its messages until it is ready.
    pub(crate) fn expect_peers(&mut self) {
        self.early = Some(EarlyMessages::default());
    }

    /// Whether a message would now be held.
    pub(crate) fn is_early(&self) -> bool {
        self.early.is_some()
    }

    pub(crate) fn has_early_messages(&self) -> bool {
        (self.early.as_ref()).is_some_and(|it| !it.messages.is_empty())
    }

    /// Holds a resumable message for all receivers of its direct topic, and sends it to those that are
    /// known. It does nothing, and returns false, once the node is ready.
    pub(crate) fn broadcast_early(
        &mut self,
        replica: &mut Replica,
        peers: &mut Peers,
        stats: &mut Stats,
        message: &DirectMessage,
    ) -> bool {
        let Some(early) = &mut self.early else {
            return false;
        };
        let topic = message::topic_of(&message.0);
        early.hold(replica, stats, &message.0);
        self.publish_times.record(topic);
        let receivers = self.direct.receivers(topic).map(|(_, peer)| peer);
        let served: Vec<Origin> = receivers.filter(|it| early.has_served(*it)).collect();
        for peer in served {
            self.publish_to(replica, peers, stats, peer, message, Delivery::Resumable);
        }
        true
    }

    /// Sends a peer its early messages, if its first set of subscriptions has just become complete.
    pub(crate) fn send_early_messages(
        &mut self,
        replica: &mut Replica,
        peers: &mut Peers,
        stats: &mut Stats,
        to: Origin,
    ) {
        let has_interest = peers.get(&to).is_some_and(|it| it.link.has_interest);
        let is_due = |it: &mut EarlyMessages| has_interest && it.served.insert(to);
        let Some(mut early) = self.early.take_if(is_due) else {
            return;
        };
        let is_first = early.served_names.insert(peers[&to].member.node.clone());
        for message in early.messages.iter().filter(|_| is_first) {
            let topic = message::topic_of(message);
            if direct::is_direct(topic) {
                if self.direct.receivers(topic).any(|(_, peer)| peer == to) {
                    let message = DirectMessage(message.clone());
                    self.publish_to(replica, peers, stats, to, &message, Delivery::Resumable);
                }
            } else if (self.interest.subscribed_peers(topic).iter()).any(|it| it.0 == to) {
                let delivery = Delivery::Resumable;
                super::send_message(replica, peers, stats, to, message, delivery);
            }
        }
        if early.has_overflowed || !is_first && !early.messages.is_empty() {
            self.report_earlier_publishes(peers, to);
        }
        self.early = Some(early);
        self.end_early_messages(peers);
    }

    /// Discards them once the node is ready and each linked peer has got them. A peer that links later
    /// gets a [gap](Self::report_earlier_publishes).
    pub(super) fn end_early_messages(&mut self, peers: &Peers) {
        let is_over = |early: &mut EarlyMessages| {
            let mut linked = peers.iter().filter(|(_, peer)| peer.is_linked());
            self.is_ready && linked.all(|(origin, _)| early.has_served(*origin))
        };
        self.early.take_if(is_over);
    }
}
