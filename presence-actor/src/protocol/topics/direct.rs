//! Direct topics, whose messages are addressed to individual nodes: receiving such messages, and
//! publishing them to chosen peers.

use headcount_cluster::{NodeId, Origin, WallMs};

use super::PubSub;
use crate::format::subscription_kind::SubscriptionKind;
use crate::protocol::Replica;
use crate::protocol::peers::outbox::EnqueueOutcome;
use crate::protocol::peers::{Peer, Peers};
use crate::pubsub::direct::{DirectEvent, DirectMessage, Reach, Route, SendOutcome};
use crate::pubsub::{Delivery, message};
use crate::replica::store::authors::OriginStatus;
use crate::telemetry::stalls::StallLength;
use crate::telemetry::stats::Stats;
use crate::types::error::Result;
use crate::types::limits::MAX_REASSEMBLED_BYTES;

impl PubSub {
    pub(crate) fn register_receiver(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        topic: &[u8],
    ) -> Result<u64> {
        replica.check_open()?;
        replica.limits.check_topic_bytes(topic)?;
        if self.direct.subscribe(topic, self.interest_version() + 1) {
            self.broadcast_interest(peers, SubscriptionKind::Topic, topic, 1);
        }
        Ok(self.interest_version())
    }

    pub(crate) fn end_receiver_wait(&mut self, topic: &[u8], now: WallMs) {
        self.direct.end_wait(topic, now);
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

    /// Lists all receivers for a resumable message. This counts as publishing it, because a receiver
    /// that is not known yet misses it.
    pub(crate) fn route(
        &mut self,
        replica: &Replica,
        peers: &Peers,
        topic: &[u8],
        now: WallMs,
    ) -> Vec<Route> {
        self.publish_times.record(topic);
        let has_stalled = replica.stalls.is_recent(StallLength::Short, now);
        let route = |(node, origin): (&NodeId, Origin)| {
            let peer = peers.get(&origin)?;
            Some(Route {
                node: node.clone(),
                reach: reach_of(replica, origin, peer, has_stalled),
            })
        };
        self.direct.receivers(topic).filter_map(route).collect()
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
        DirectMessage(message): &DirectMessage,
        delivery: Delivery,
    ) -> SendOutcome {
        replica.fence();
        let (after, queue_bytes) = (replica.last_seq(), replica.limits.peer_queue_bytes);
        let outcome = peers.send_message(peer, after, message, delivery, queue_bytes);
        let sent = match outcome {
            EnqueueOutcome::Queued => {
                let queued = self.direct.record_queued(peer, delivery);
                if peers.take_grown_backlog() {
                    self.limit_backlogs(replica, peers, stats);
                }
                return queued;
            }
            EnqueueOutcome::Unreachable => return SendOutcome::NotLinked,
            EnqueueOutcome::Full => SendOutcome::Full,
            EnqueueOutcome::TooLong => SendOutcome::TooLong {
                limit: MAX_REASSEMBLED_BYTES,
            },
        };
        if delivery == Delivery::Resumable
            && let Some(peer) = peers.get_mut(peer)
        {
            peer.report_missed(message::topic_of(message));
        }
        stats.messages_dropped += 1;
        sent
    }

    pub(crate) fn take_arrivals(&mut self) -> Vec<DirectEvent> {
        self.direct.take_events()
    }
}

fn reach_of(replica: &Replica, origin: Origin, peer: &Peer, has_stalled: bool) -> Reach {
    let lacks_writes = || replica.origins.applied(origin) < peer.position().seq;
    let is_shown = |ix| replica.origins.status(ix) == OriginStatus::Up;
    let is_hidden = || !replica.origins.find(origin).is_some_and(is_shown);
    if peer.is_held() {
        Reach::Held
    } else if !peer.is_linked() {
        Reach::Lost
    } else if has_stalled || !peer.is_established() || lacks_writes() || is_hidden() {
        Reach::Stale
    } else {
        Reach::Current
    }
}
