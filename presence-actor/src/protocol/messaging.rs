//! Pub/sub commands: `SUBSCRIBE`, `PUBLISH`, `PUBSUB` and their relatives, direct messages and
//! keyspace notifications. [`PubSub`](super::topics::PubSub) executes them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::{NodeId, Origin, WallMs};

use super::State;
use super::peers::Peer;
use super::topics::check_topic;
use crate::format::dot::Owner;
use crate::format::subscription_kind::SubscriptionKind;
use crate::pubsub::direct::{DirectEvent, DirectMessage, Route, SendOutcome};
use crate::pubsub::listener::{MessageListener, SHARD_PREFIX};
use crate::pubsub::subscription_registry::{HandleId, SubscriptionId};
use crate::pubsub::{Delivery, Event, Mailbox, QueueBudget, Reader, glob};
use crate::types::database::Database;
use crate::types::error::Result;
use crate::types::notification_flags::NotificationFlags;

impl State {
    /// `PUBLISH topic message`.
    #[inline]
    pub fn publish(&mut self, topic: &[u8], payload: &[u8]) -> Result<usize> {
        self.publish_as(topic, payload, Delivery::Resumable)
    }

    #[inline]
    pub(crate) fn publish_as(
        &mut self,
        topic: &[u8],
        payload: &[u8],
        delivery: Delivery,
    ) -> Result<usize> {
        self.check_publish(topic, payload)?;
        Ok(self.fan_out_as(topic, payload, None, delivery))
    }

    #[inline]
    pub(crate) fn check_publish(&self, topic: &[u8], payload: &[u8]) -> Result<()> {
        check_topic(&self.replica, topic)?;
        self.limits.check_message(payload)
    }

    /// Publishes a message that was validated and encoded outside the lock. Its last
    /// `payload_bytes` bytes are the payload.
    pub(crate) fn publish_encoded(
        &mut self,
        topic: &[u8],
        message: &Bytes,
        payload_bytes: usize,
        delivery: Delivery,
    ) -> Result<usize> {
        self.check_open()?;
        Ok(self.fan_out_as(
            topic,
            &message[message.len() - payload_bytes..],
            Some(message),
            delivery,
        ))
    }

    /// `PUBSUB CHANNELS [pattern]`.
    pub fn channels(&self, pattern: Option<&[u8]>) -> Result<Vec<Bytes>> {
        check_topic(&self.replica, pattern.unwrap_or_default())?;
        let is_match = |topic: &[u8]| pattern.is_none_or(|pattern| glob::matches(pattern, topic));
        let topics = self.subscribed(SubscriptionKind::Topic, |topic| {
            !topic.starts_with(SHARD_PREFIX) && is_match(topic)
        });
        Ok(topics.into_iter().map(Bytes::copy_from_slice).collect())
    }

    /// Adds a subscriber. Returns its id, its queue, and the interest version that peers must
    /// acknowledge before delivery is guaranteed.
    pub(crate) fn subscribe(
        &mut self,
        kind: SubscriptionKind,
        name: &[u8],
        handle_id: HandleId,
        session: Owner,
        reader: Reader,
    ) -> Result<(SubscriptionId, Arc<Mailbox<Event>>, u64)> {
        self.pubsub.subscribe(
            &self.replica,
            &mut self.peers,
            kind,
            name,
            handle_id,
            session,
            reader,
        )
    }

    /// Subscribes a listener to all of the names, or to none on error. Returns the subscription ids.
    pub fn listen(
        &mut self,
        kind: SubscriptionKind,
        names: &[&[u8]],
        listener: &Arc<dyn MessageListener>,
    ) -> Result<Vec<SubscriptionId>> {
        self.pubsub
            .listen(&self.replica, &mut self.peers, kind, names, listener)
    }

    /// Ends one subscription.
    pub fn unsubscribe(&mut self, kind: SubscriptionKind, name: &[u8], id: SubscriptionId) {
        self.pubsub.unsubscribe(&mut self.peers, kind, name, id);
    }

    /// The memory budget of this node's subscriber queues.
    pub fn queue_budget(&self) -> Arc<QueueBudget> {
        Arc::clone(self.pubsub.queue_budget())
    }

    /// Publishes a resumable message that was validated earlier.
    pub(super) fn fan_out(&mut self, topic: &[u8], payload: &[u8]) {
        self.fan_out_as(topic, payload, None, Delivery::Resumable);
    }

    #[inline]
    fn fan_out_as(
        &mut self,
        topic: &[u8],
        payload: &[u8],
        encoded: Option<&Bytes>,
        delivery: Delivery,
    ) -> usize {
        self.pubsub.fan_out(
            &mut self.replica,
            &mut self.peers,
            &mut self.stats,
            topic,
            payload,
            encoded,
            delivery,
        )
    }

    /// The topics or patterns that satisfy `is_match` and have a subscriber anywhere in the
    /// cluster.
    pub fn subscribed(
        &self,
        kind: SubscriptionKind,
        is_match: impl Fn(&[u8]) -> bool,
    ) -> BTreeSet<&[u8]> {
        self.pubsub.subscribed(&self.peers, kind, is_match)
    }

    /// `PUBSUB NUMSUB topic`, counted across the cluster.
    pub fn subscribers(&self, topic: &[u8]) -> usize {
        self.pubsub.subscribers(&self.peers, topic)
    }

    /// How many subscribers of exactly this topic are on [held](Self::held_nodes) peers.
    pub fn held_subscribers(&self, topic: &[u8]) -> usize {
        self.pubsub.held_subscribers(&self.peers, topic)
    }

    /// The peers that are Down or have no link, and for which messages are still held, and those that
    /// have returned but are still hidden.
    pub fn held_nodes(&self) -> impl Iterator<Item = &NodeId> {
        let is_held = |peer: &&Peer| peer.is_held() || self.is_returning(peer.member.origin());
        let held = self.peers.values().filter(is_held);
        held.map(|peer| &peer.member.node)
    }

    /// The peers that have not acknowledged the messages that are held for them.
    pub fn nodes_with_backlog(&self) -> impl Iterator<Item = &NodeId> {
        let waiting = self.peers.values().filter(|peer| peer.has_backlog());
        waiting.map(|peer| &peer.member.node)
    }

    /// How many messages from each publisher were dropped here because the writes that preceded
    /// them did not arrive in time.
    pub fn messages_dropped_from_peers(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.pubsub.messages_dropped_from_peers()
    }

    /// Registers this node as a receiver of a direct topic. Returns the interest version: a peer
    /// that has acknowledged it knows of the registration.
    ///
    /// # Errors
    /// [`Error::TooLarge`](crate::Error::TooLarge), [`Error::Closed`](crate::Error::Closed).
    pub fn register_receiver(&mut self, topic: &[u8]) -> Result<u64> {
        self.pubsub
            .register_receiver(&self.replica, &mut self.peers, topic)
    }

    /// Records that the receiver of a direct topic has stopped waiting for the peers. It gets a gap if
    /// one that confirms the topic later has routed a message to it meanwhile.
    pub fn end_receiver_wait(&mut self, topic: &[u8], now: WallMs) {
        self.pubsub.end_receiver_wait(topic, now);
    }

    /// Reports this node's position to the peers, and returns a new interest version. A peer that has
    /// confirmed it has the writes so far, or knows that it lacks some, and routes accordingly.
    pub fn announce_writes(&mut self) -> u64 {
        self.pubsub.announce_writes(&mut self.peers)
    }

    /// Stops receiving a direct topic.
    pub fn unregister_receiver(&mut self, topic: &[u8]) {
        self.pubsub.unregister_receiver(&mut self.peers, topic);
    }

    /// Stops receiving all direct topics. Returns the interest version that includes this change.
    pub fn unregister_all_receivers(&mut self) -> u64 {
        self.pubsub.unregister_all_receivers(&mut self.peers)
    }

    /// The peers that receive a direct topic, except those that are neither linked nor Up.
    pub fn receivers(&self, topic: &[u8]) -> impl Iterator<Item = (&NodeId, Origin)> {
        self.pubsub.receivers(&self.peers, topic)
    }

    /// Lists all peers that receive a direct topic, for a resumable message that is about to be sent.
    pub fn route_message(&mut self, topic: &[u8], now: WallMs) -> Vec<Route> {
        self.pubsub.route(&self.replica, &self.peers, topic, now)
    }

    /// The named peer's origin if it receives the direct topic, whether or not it is linked.
    pub fn receiver(&self, topic: &[u8], node: &NodeId) -> Option<Origin> {
        self.pubsub.receiver(topic, node)
    }

    /// Publishes a message to one peer, whether or not it receives the topic.
    pub fn publish_to(
        &mut self,
        peer: Origin,
        message: &DirectMessage,
        delivery: Delivery,
    ) -> SendOutcome {
        self.pubsub.publish_to(
            &mut self.replica,
            &mut self.peers,
            &mut self.stats,
            peer,
            message,
            delivery,
        )
    }

    /// Whether this node still holds its messages for the peers that it does not know yet.
    pub fn is_early(&self) -> bool {
        self.pubsub.is_early()
    }

    /// While this node [is early](Self::is_early), publishes a resumable message to all receivers of its
    /// topic. Otherwise it returns false.
    pub fn broadcast_early(&mut self, message: &DirectMessage) -> bool {
        (self.pubsub).broadcast_early(&mut self.replica, &mut self.peers, &mut self.stats, message)
    }

    /// Whether this node has messages or writes that may reach the cluster only when it is ready.
    pub fn has_early_output(&self) -> bool {
        self.pubsub.has_early_messages() || self.ready().is_none() && self.last_seq() > 0
    }

    /// Takes what has arrived on direct topics since the last call.
    pub fn take_arrivals(&mut self) -> Vec<DirectEvent> {
        self.pubsub.take_arrivals()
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

    /// Publishes an event about a stored key, if its class is enabled. headcount's own keys have no
    /// events.
    pub fn notify_keyspace_event(&mut self, class: NotificationFlags, event: &str, key: &[u8]) {
        // A command that found the key expired has removed it before its own write.
        self.notify_removed_expired();
        self.publish_event(class, event, key);
    }

    /// Publishes `expired` for the keys that this node has removed since the last call.
    #[inline]
    pub(crate) fn notify_removed_expired(&mut self) {
        if !self.removed_expired.is_empty() {
            self.publish_expired();
        }
    }

    #[cold]
    fn publish_expired(&mut self) {
        for key in std::mem::take(&mut self.replica.removed_expired) {
            self.publish_event(NotificationFlags::EXPIRED, "expired", &key);
        }
    }

    /// An event is an ordinary message from the one node that caused it, so it reaches each subscriber
    /// after the write that it reports.
    fn publish_event(&mut self, class: NotificationFlags, event: &str, stored: &[u8]) {
        let flags = self.notification_flags();
        let Some(database) = Database::of(stored).filter(|_| flags.contains(class)) else {
            return;
        };
        let key = database.client_key(stored);
        let number = database.number();
        if flags.contains(NotificationFlags::KEYSPACE_CHANNELS) {
            let channel = [format!("__keyspace@{number}__:").as_bytes(), key].concat();
            self.fan_out(&channel, event.as_bytes());
        }
        if flags.contains(NotificationFlags::KEYEVENT_CHANNELS) {
            let channel = format!("__keyevent@{number}__:{event}");
            self.fan_out(channel.as_bytes(), key);
        }
    }
}
