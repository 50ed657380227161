//! Direct topics, whose messages are addressed to individual nodes: receiving such messages, and
//! publishing them to chosen peers.

use headcount_cluster::{NodeId, Origin};

use crate::core::State;
use crate::core::peers::Peer;
use crate::error::Result;
use crate::outbox::EnqueueOutcome;
use crate::pubsub::direct::{DirectEvent, DirectMessage, SendOutcome};
use crate::pubsub::interest::SubscriptionKind;

impl State {
    /// Registers this node as a receiver of a direct topic. Returns the interest version: a peer
    /// that has acknowledged it knows of the registration.
    ///
    /// # Errors
    /// [`Error::TooLarge`](crate::Error::TooLarge), [`Error::Closed`](crate::Error::Closed).
    pub fn register_receiver(&mut self, topic: &[u8]) -> Result<u64> {
        self.check_open()?;
        self.limits.check_topic_bytes(topic)?;
        if self.direct.subscribe(topic) {
            self.broadcast_interest(SubscriptionKind::Topic, topic, 1);
        }
        Ok(self.interest_version)
    }

    /// Stops receiving a direct topic.
    pub fn unregister_receiver(&mut self, topic: &[u8]) {
        if self.direct.unsubscribe(topic) {
            self.broadcast_interest(SubscriptionKind::Topic, topic, 0);
        }
    }

    /// Stops receiving all direct topics. Returns the interest version that includes this change.
    pub fn unregister_all_receivers(&mut self) -> u64 {
        for topic in self.direct.local_topics().cloned().collect::<Vec<_>>() {
            self.unregister_receiver(&topic);
        }
        self.interest_version
    }

    /// The peers that receive a direct topic, except those that are neither linked nor Up.
    pub fn receivers(&self, topic: &[u8]) -> impl Iterator<Item = (&NodeId, Origin)> {
        let is_available = |origin| {
            self.peers
                .get(&origin)
                .is_some_and(|peer| peer.is_linked() || peer.up)
        };
        self.direct
            .receivers(topic)
            .filter(move |(_, origin)| is_available(*origin))
    }

    /// The named peer's origin if it receives the direct topic, whether or not it is linked.
    pub fn receiver(&self, topic: &[u8], node: &NodeId) -> Option<Origin> {
        self.direct.receiver(topic, node)
    }

    /// Whether the named peer is linked, or `None` if there is no such peer. Scans all
    /// peers.
    pub fn is_linked(&self, node: &NodeId) -> Option<bool> {
        self.peers
            .values()
            .filter(|peer| peer.member.node == *node)
            .map(Peer::is_linked)
            .max()
    }

    /// Whether the queue to the named peer would be more than half full with a message of this size.
    pub fn is_congested(&self, node: &NodeId, bytes: usize) -> bool {
        let peers = self.peers.values().filter(|peer| peer.member.node == *node);
        peers
            .map(|peer| peer.outbox().message_bytes())
            .any(|queued| queued > 0 && queued + bytes > self.limits.peer_queue_bytes / 2)
    }

    /// Publishes a message to one peer, whether or not it receives the topic.
    pub fn publish_to(&mut self, peer: Origin, message: &DirectMessage) -> SendOutcome {
        self.replica.fence();
        let (after, queue_bytes) = (self.last_seq(), self.limits.peer_queue_bytes);
        if !self.peers.get(&peer).is_some_and(Peer::is_linked) {
            return SendOutcome::NotLinked;
        }
        let sent = match self
            .peers
            .send_message(peer, after, &message.0, queue_bytes)
        {
            EnqueueOutcome::Queued => return self.direct.record_queued(peer),
            EnqueueOutcome::Full => SendOutcome::Full,
            EnqueueOutcome::TooLong => SendOutcome::TooLong {
                limit: self.peers[&peer].outbox().max_message_bytes(),
            },
        };
        self.stats.messages_dropped += 1;
        sent
    }

    /// Takes what has arrived on direct topics since the last call.
    pub fn take_arrivals(&mut self) -> Vec<DirectEvent> {
        self.direct.take_events()
    }
}
