//! Pub/sub: the subscriptions of this node and of its peers, and the delivery of messages.
//!
//! `direct` sends messages to single nodes, `causal_buffer` buffers messages that arrive before
//! their publisher's writes, and `gaps` notifies subscribers of lost messages. `interest`
//! exchanges subscriptions with the peers, `late_interest` finds out whether a delay in that has
//! cost a message, and `resumption` handles broken links. `catch_up` makes confirmations and gaps
//! follow their publisher's writes. `early_messages` holds those that precede readiness.

mod catch_up;
mod causal_buffer;
mod direct;
mod early_messages;
mod gaps;
mod interest;
mod late_interest;
mod resumption;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::Origin;

use self::catch_up::Targets;
use self::causal_buffer::CausalBuffer;
use self::early_messages::EarlyMessages;
use self::gaps::Gaps;
use self::late_interest::LateNames;
use crate::format::dot::Owner;
use crate::format::subscription_kind::SubscriptionKind;
use crate::protocol::Replica;
use crate::protocol::peers::outbox::EnqueueOutcome;
use crate::protocol::peers::{Peer, Peers};
use crate::pubsub::direct::DirectTopics;
use crate::pubsub::interest::PeerInterest;
use crate::pubsub::listener::MessageListener;
use crate::pubsub::publish_times::PublishTimes;
use crate::pubsub::subscription_registry::{ClosedTopics, HandleId, SubscriptionId, Topics};
use crate::pubsub::{Delivery, Event, Mailbox, QueueBudget, Reader, message};
use crate::telemetry::hot_names::HotNames;
use crate::telemetry::stats::Stats;
use crate::types::error::Result;
use crate::types::limits::Limits;

/// A node's state for pub/sub.
#[derive(Debug)]
pub(crate) struct PubSub {
    /// The local subscribers.
    topics: Topics,
    interest: PeerInterest,
    direct: DirectTopics,
    causal_buffer: CausalBuffer,
    /// Indexed by [`Delivery`].
    gaps: [Gaps; 2],
    direct_gaps: Gaps,
    repeated_gaps: Gaps,
    targets: Targets,
    publish_times: PublishTimes,
    late_names: BTreeMap<Origin, LateNames>,
    early: Option<EarlyMessages>,
    is_ready: bool,
    /// The topics and payloads that wait for the commit of a transaction or round.
    held: Vec<(Bytes, Bytes)>,
    /// Counts only messages published on this node, so that the numbers of several nodes can be
    /// summed.
    hot_topics: HotNames,
}

impl PubSub {
    pub(crate) fn new(limits: &Limits, seed: u64) -> Self {
        Self {
            topics: Topics::new(limits, seed),
            interest: PeerInterest::new(seed),
            direct: DirectTopics::default(),
            causal_buffer: CausalBuffer::default(),
            gaps: Default::default(),
            direct_gaps: Gaps::default(),
            repeated_gaps: Gaps::default(),
            targets: Targets::default(),
            publish_times: PublishTimes::new(seed),
            late_names: BTreeMap::new(),
            early: None,
            is_ready: false,
            held: Vec::new(),
            hot_topics: HotNames::default(),
        }
    }

    pub(crate) fn subscription_count(&self) -> usize {
        self.topics.count()
    }

    pub(crate) fn queue_budget(&self) -> &Arc<QueueBudget> {
        self.topics.budget()
    }

    pub(crate) fn hot_topics(&self) -> &HotNames {
        &self.hot_topics
    }

    /// Periodic work of a gossip round.
    pub(crate) fn tick(&mut self, replica: &Replica, peers: &mut Peers, stats: &mut Stats) {
        self.hot_topics.end_round();
        self.publish_times.handle_round(&replica.uptime);
        self.resumption_round(replica, peers, stats);
        self.end_early_messages(peers);
        self.forget_unawaited(peers);
        self.notify_gaps(replica);
    }

    /// Does one slice of background work. Returns whether more remains.
    pub(crate) fn work(&mut self, budget: usize) -> bool {
        self.interest.sweep(budget);
        self.topics.sweep_gaps(budget) || self.interest.has_retired_entries()
    }

    /// Removes all subscriptions. Their streams end when the result is dropped.
    pub(crate) fn close(&mut self, peers: &mut Peers) -> ClosedTopics {
        peers.finish_messages();
        self.topics.close()
    }

    pub(crate) fn topics(&self) -> &Topics {
        &self.topics
    }

    pub(crate) fn end_session(&mut self, peers: &mut Peers, session: Owner) {
        for (kind, name) in self.topics.remove_session(session) {
            self.interest_changed(peers, kind, &name);
        }
    }

    /// Allocates the identifier that a new handle shares with its clones.
    pub(crate) fn new_handle_id(&mut self) -> HandleId {
        self.topics.next_handle_id()
    }

    /// Adds a subscriber. Returns its id, its queue, and the interest version that peers must
    /// acknowledge before delivery is guaranteed.
    #[allow(clippy::too_many_arguments)] // two are the borrowed parts
    pub(crate) fn subscribe(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        kind: SubscriptionKind,
        name: &[u8],
        handle_id: HandleId,
        session: Owner,
        reader: Reader,
    ) -> Result<(SubscriptionId, Arc<Mailbox<Event>>, u64)> {
        check_topic(replica, name)?;
        replica.limits.check_subscriptions(self.topics.count())?;
        let capacity = replica.limits.subscriber_queue;
        let (id, mailbox) = self
            .topics
            .add(kind, name, handle_id, session, reader, capacity);
        self.interest_changed(peers, kind, name);
        Ok((id, mailbox, self.interest_version()))
    }

    pub(crate) fn listen(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        kind: SubscriptionKind,
        names: &[&[u8]],
        listener: &Arc<dyn MessageListener>,
    ) -> Result<Vec<SubscriptionId>> {
        for (before, name) in (self.topics.count()..).zip(names) {
            check_topic(replica, name)?;
            replica.limits.check_subscriptions(before)?;
        }
        let listen = |name: &&[u8]| {
            let id = self.topics.add_listener(kind, name, Arc::clone(listener));
            self.interest_changed(peers, kind, name);
            id
        };
        Ok(names.iter().map(listen).collect())
    }

    pub(crate) fn unsubscribe(
        &mut self,
        peers: &mut Peers,
        kind: SubscriptionKind,
        name: &[u8],
        id: SubscriptionId,
    ) {
        if self.topics.remove(kind, name, id) {
            self.interest_changed(peers, kind, name);
        }
    }

    /// Ends the subscriptions of a handle and its clones to a topic.
    pub(crate) fn unsubscribe_handle(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        topic: &[u8],
        handle_id: HandleId,
    ) -> Result<usize> {
        replica.check_open()?;
        let ended = self
            .topics
            .remove_by_handle(SubscriptionKind::Topic, topic, handle_id);
        if ended > 0 {
            self.interest_changed(peers, SubscriptionKind::Topic, topic);
        }
        Ok(ended)
    }

    /// Delivers a message here and queues it for the peers. Returns the number of its subscribers.
    #[allow(clippy::too_many_arguments)] // four are the borrowed parts
    pub(crate) fn fan_out(
        &mut self,
        replica: &mut Replica,
        peers: &mut Peers,
        stats: &mut Stats,
        topic: &[u8],
        payload: &[u8],
        encoded: Option<&Bytes>,
        delivery: Delivery,
    ) -> usize {
        if replica.is_staging() {
            return self.hold_message(replica, peers, topic, payload);
        }
        stats.messages_published += 1;
        self.hot_topics.record(topic);
        self.publish_times.record(topic);
        let mut recipients = self.deliver(stats, topic, payload, |payload| match encoded {
            Some(message) => message::share_or_copy(message, payload),
            None => Bytes::copy_from_slice(payload),
        });
        let mut early = (self.early.as_mut()).filter(|_| delivery == Delivery::Resumable);
        if self.interest.is_empty() && early.is_none() {
            return recipients;
        }
        let (mut encoded, encode) = (encoded.cloned(), || message::encode(topic, &[payload]));
        if let Some(early) = &mut early {
            early.hold(replica, stats, encoded.get_or_insert_with(encode));
        }
        for (origin, subscribers) in self.interest.subscribed_peers(topic) {
            let message = encoded.get_or_insert_with(encode);
            if early.as_ref().is_some_and(|it| !it.has_served(origin))
                || send_message(replica, peers, stats, origin, message, delivery)
            {
                recipients += subscribers as usize;
            }
        }
        if peers.take_grown_backlog() {
            self.limit_backlogs(replica, peers, stats);
        }
        recipients
    }

    /// Delivers a message to local subscribers. `keep` converts the payload into the buffer that
    /// they retain.
    #[inline]
    fn deliver(
        &self,
        stats: &mut Stats,
        topic: &[u8],
        payload: &[u8],
        keep: impl FnOnce(&[u8]) -> Bytes,
    ) -> usize {
        let delivered = self.topics.deliver(topic, payload, keep);
        stats.messages_delivered += delivered.subscribers as u64;
        stats.messages_dropped += delivered.dropped as u64;
        delivered.subscribers
    }

    pub(crate) fn subscribed(
        &self,
        peers: &Peers,
        kind: SubscriptionKind,
        is_match: impl Fn(&[u8]) -> bool,
    ) -> BTreeSet<&[u8]> {
        let names = self
            .topics
            .names()
            .map(|(kind, name, _)| (kind, name))
            .chain(self.interest.names(|peer| !peers.is_unlinked(peer)));
        names
            .filter(|(of, name)| *of == kind && is_match(name))
            .map(|(_, name)| &**name)
            .collect()
    }

    pub(crate) fn subscribers(&self, peers: &Peers, topic: &[u8]) -> usize {
        self.topics.subscribers(SubscriptionKind::Topic, topic) as usize
            + self
                .interest
                .subscribers(topic, |peer| !peers.is_unlinked(peer))
    }

    /// How many subscribers of exactly this topic are on held peers.
    pub(crate) fn held_subscribers(&self, peers: &Peers, topic: &[u8]) -> usize {
        let is_held = |peer| peers.get(&peer).is_some_and(Peer::is_held);
        self.interest.subscribers(topic, is_held)
    }

    /// Holds a message until the commit. Returns the number of its subscribers.
    fn hold_message(
        &mut self,
        replica: &mut Replica,
        peers: &Peers,
        topic: &[u8],
        payload: &[u8],
    ) -> usize {
        replica.staged_bytes += size_of::<(Bytes, Bytes)>() + topic.len() + payload.len();
        let message = [topic, payload].map(Bytes::copy_from_slice);
        self.held.push(message.into());
        let accepts = |peer: &Peer| peer.is_linked() || peer.outbox().is_holding();
        let on_peers: u32 = (self.interest.subscribed_peers(topic).iter())
            .filter(|(origin, _)| peers.get(origin).is_some_and(accepts))
            .map(|(_, subscribers)| subscribers)
            .sum();
        self.topics.count_matching(topic) + on_peers as usize
    }

    pub(crate) fn take_held_messages(&mut self) -> Vec<(Bytes, Bytes)> {
        std::mem::take(&mut self.held)
    }

    pub(crate) fn held_count(&self) -> usize {
        self.held.len()
    }

    /// Drops the held messages after the first `count`, because their transaction is rolled back.
    pub(crate) fn truncate_held(&mut self, count: usize) {
        self.held.truncate(count);
    }
}

/// Queues a message for a peer, or else a gap. Returns whether the message is queued.
#[inline]
fn send_message(
    replica: &mut Replica,
    peers: &mut Peers,
    stats: &mut Stats,
    to: Origin,
    message: &Bytes,
    delivery: Delivery,
) -> bool {
    replica.fence();
    let (after, queue_bytes) = (replica.last_seq(), replica.limits.peer_queue_bytes);
    let outcome = peers.send_message(to, after, message, delivery, queue_bytes);
    match outcome {
        EnqueueOutcome::Queued => return true,
        EnqueueOutcome::Unreachable => return false,
        EnqueueOutcome::Full | EnqueueOutcome::TooLong => {}
    }
    let Some(peer) = peers.get_mut(to) else {
        return false;
    };
    peer.report_missed(message::topic_of(message));
    stats.messages_dropped += 1;
    false
}

#[inline]
pub(super) fn check_topic(replica: &Replica, topic: &[u8]) -> Result<()> {
    replica.check_open()?;
    replica.limits.check_topic(topic)
}
