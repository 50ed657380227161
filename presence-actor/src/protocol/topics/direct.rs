//! Direct topics, whose messages are addressed to individual nodes: receiving such messages, and
//! publishing them to chosen peers.

use headcount_cluster::{NodeId, Origin};

use super::PubSub;
use crate::format::subscription_kind::SubscriptionKind;
use crate::protocol::Replica;
use crate::protocol::peers::Peers;
use crate::protocol::peers::outbox::EnqueueOutcome;
use crate::pubsub::Delivery;
use crate::pubsub::direct::{DirectEvent, DirectMessage, SendOutcome};
use crate::telemetry::stats::Stats;
use crate::types::error::Result;

impl PubSub {
    pub(crate) fn register_receiver(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        topic: &[u8],
    ) -> Result<u64> {
        replica.check_open()?;
        replica.limits.check_topic_bytes(topic)?;
        if self.direct.subscribe(topic) {
            self.broadcast_interest(peers, SubscriptionKind::Topic, topic, 1);
        }
        Ok(self.interest_version())
    }

    pub(crate) fn unregister_receiver(&mut self, peers: &mut Peers, topic: &[u8]) {
        if self.direct.unsubscribe(topic) {
            self.broadcast_interest(peers, SubscriptionKind::Topic, topic, 0);
        }
    }

    pub(crate) fn unregister_all_receivers(&mut self, peers: &mut Peers) -> u64 {
        for topic in self.direct.local_topics().cloned().collect::<Vec<_>>() {
            self.unregister_receiver(peers, &topic);
        }
        self.interest_version()
    }

    pub(crate) fn receivers(
        &self,
        peers: &Peers,
        topic: &[u8],
    ) -> impl Iterator<Item = (&NodeId, Origin)> {
        let is_available = |origin| {
            peers
                .get(&origin)
                .is_some_and(|peer| peer.is_linked() || peer.up)
        };
        self.direct
            .receivers(topic)
            .filter(move |(_, origin)| is_available(*origin))
    }

    pub(crate) fn receiver(&self, topic: &[u8], node: &NodeId) -> Option<Origin> {
        self.direct.receiver(topic, node)
    }

    pub(crate) fn publish_to(
        &mut self,
        replica: &mut Replica,
        peers: &mut Peers,
        stats: &mut Stats,
        peer: Origin,
        message: &DirectMessage,
    ) -> SendOutcome {
        replica.fence();
        let (after, queue_bytes) = (replica.last_seq(), replica.limits.peer_queue_bytes);
        let sent =
            match peers.send_message(peer, after, &message.0, Delivery::Transient, queue_bytes) {
                EnqueueOutcome::Queued => return self.direct.record_queued(peer),
                EnqueueOutcome::Unreachable => return SendOutcome::NotLinked,
                EnqueueOutcome::Full => SendOutcome::Full,
                EnqueueOutcome::TooLong => SendOutcome::TooLong {
                    limit: peers[&peer].outbox().max_message_bytes(),
                },
            };
        stats.messages_dropped += 1;
        sent
    }

    pub(crate) fn take_arrivals(&mut self) -> Vec<DirectEvent> {
        self.direct.take_events()
    }
}
