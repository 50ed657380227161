//! Pub/sub commands: `SUBSCRIBE`, `PSUBSCRIBE`, `UNSUBSCRIBE`, `PUBLISH`, `PUBSUB CHANNELS`.
//!
//! `direct` sends messages to single nodes, `causal_buffer` buffers messages that arrive before
//! their publisher's writes, and `gaps` notifies subscribers of lost messages. `notifications`
//! publishes keyspace notifications.

pub(super) mod causal_buffer;
mod direct;
pub(super) mod gaps;
mod notifications;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::core::peers::Peer;
use crate::core::{State, StateEvent};
use crate::dot::Owner;
use crate::error::Result;
use crate::outbox::EnqueueOutcome;
use crate::pubsub::interest::SubscriptionKind;
use crate::pubsub::listener::{MessageListener, SHARD_PREFIX};
use crate::pubsub::subscription_registry::{HandleId, SubscriptionId};
use crate::pubsub::{Event, Mailbox, glob, message};

impl State {
    #[inline]
    fn check_topic(&self, topic: &[u8]) -> Result<()> {
        self.check_open()?;
        self.limits.check_topic(topic)
    }

    /// Adds a subscriber. Returns its id, its queue, and the interest version that peers must
    /// acknowledge before delivery is guaranteed.
    pub(crate) fn subscribe(
        &mut self,
        kind: SubscriptionKind,
        name: &[u8],
        handle_id: HandleId,
        session: Owner,
    ) -> Result<(SubscriptionId, Arc<Mailbox<Event>>, u64)> {
        self.check_topic(name)?;
        self.limits.check_subscriptions(self.topics.count())?;
        let mailbox = Arc::new(Mailbox::new(self.limits.subscriber_queue));
        let id = self
            .topics
            .add(kind, name, handle_id, session, Arc::clone(&mailbox));
        self.interest_changed(kind, name);
        Ok((id, mailbox, self.interest_version))
    }

    /// Subscribes a listener to all of the names, or to none on error. Returns the subscription ids
    /// and the interest version that peers must acknowledge.
    pub fn listen(
        &mut self,
        kind: SubscriptionKind,
        names: &[&[u8]],
        listener: &Arc<dyn MessageListener>,
    ) -> Result<(Vec<SubscriptionId>, u64)> {
        for (before, name) in (self.topics.count()..).zip(names) {
            self.check_topic(name)?;
            self.limits.check_subscriptions(before)?;
        }
        let listen = |name: &&[u8]| {
            let id = self.topics.add_listener(kind, name, Arc::clone(listener));
            self.interest_changed(kind, name);
            id
        };
        Ok((names.iter().map(listen).collect(), self.interest_version))
    }

    /// Ends one subscription.
    pub fn unsubscribe(&mut self, kind: SubscriptionKind, name: &[u8], id: SubscriptionId) {
        if self.topics.remove(kind, name, id) {
            self.interest_changed(kind, name);
        }
    }

    /// Ends the subscriptions of a handle and its clones to a topic.
    pub(crate) fn unsubscribe_handle(
        &mut self,
        topic: &[u8],
        handle_id: HandleId,
    ) -> Result<usize> {
        self.check_open()?;
        let ended = self
            .topics
            .remove_by_handle(SubscriptionKind::Topic, topic, handle_id);
        if ended > 0 {
            self.interest_changed(SubscriptionKind::Topic, topic);
        }
        Ok(ended)
    }

    /// Sends the current local subscriber count of a name to every peer.
    pub(crate) fn interest_changed(&mut self, kind: SubscriptionKind, name: &[u8]) {
        self.broadcast_interest(kind, name, self.topics.subscribers(kind, name));
    }

    /// Sends the given subscriber count of a name to every linked peer.
    pub(crate) fn broadcast_interest(&mut self, kind: SubscriptionKind, name: &[u8], count: u32) {
        self.interest_version += 1;
        let version = self.interest_version;
        self.peers.queue_for_each(Peer::is_linked, |outbox| {
            outbox.enqueue_interest(kind, name, count, version);
        });
    }

    /// `PUBLISH topic message`.
    #[inline]
    pub fn publish(&mut self, topic: &[u8], payload: &[u8]) -> Result<usize> {
        self.check_publish(topic, payload)?;
        Ok(self.fan_out(topic, payload, None))
    }

    #[inline]
    pub(crate) fn check_publish(&self, topic: &[u8], payload: &[u8]) -> Result<()> {
        self.check_topic(topic)?;
        self.limits.check_message(payload)
    }

    /// Publishes a message that was validated and encoded outside the lock. Its last
    /// `payload_bytes` bytes are the payload.
    pub(crate) fn publish_encoded(
        &mut self,
        topic: &[u8],
        message: &Bytes,
        payload_bytes: usize,
    ) -> Result<usize> {
        self.check_open()?;
        Ok(self.fan_out(
            topic,
            &message[message.len() - payload_bytes..],
            Some(message),
        ))
    }

    pub(super) fn fan_out(
        &mut self,
        topic: &[u8],
        payload: &[u8],
        encoded: Option<&Bytes>,
    ) -> usize {
        if self.is_staging() {
            return self.hold_message(topic, payload);
        }
        self.stats.messages_published += 1;
        self.hot_topics.record(topic);
        let mut recipients = self.deliver(topic, payload, |payload| match encoded {
            Some(message) => message::share_or_copy(message, payload),
            None => Bytes::copy_from_slice(payload),
        });
        if self.interest.is_empty() {
            return recipients;
        }
        let mut encoded = encoded.cloned();
        for (origin, subscribers) in self.interest.subscribed_peers(topic) {
            self.replica.fence();
            let after = self.replica.last_seq();
            let message = encoded.get_or_insert_with(|| message::encode(topic, &[payload]));
            let outcome = self.peers.send_message(
                origin,
                after,
                message,
                self.replica.limits.peer_queue_bytes,
            );
            if outcome == EnqueueOutcome::Queued {
                recipients += subscribers as usize;
                continue;
            }
            let Some(peer) = self.peers.get_mut(origin) else {
                continue;
            };
            peer.report_missed(topic);
            self.stats.messages_dropped += 1;
            if outcome == EnqueueOutcome::TooLong
                && !std::mem::replace(&mut peer.link.reported_too_long, true)
            {
                let (peer, limit) = (peer.member.node.clone(), peer.outbox().max_message_bytes());
                self.events.push_back(StateEvent::MessageTooLong {
                    peer,
                    bytes: message.len(),
                    limit,
                });
            }
        }
        recipients
    }

    /// Delivers a message to local subscribers. `keep` converts the payload into the buffer that
    /// they retain.
    #[inline]
    pub(crate) fn deliver(
        &mut self,
        topic: &[u8],
        payload: &[u8],
        keep: impl FnOnce(&[u8]) -> Bytes,
    ) -> usize {
        let delivered = self.topics.deliver(topic, payload, keep);
        self.stats.messages_delivered += delivered.subscribers as u64;
        self.stats.messages_dropped += delivered.dropped as u64;
        delivered.subscribers
    }

    /// `PUBSUB CHANNELS [pattern]`.
    pub fn channels(&self, pattern: Option<&[u8]>) -> Result<Vec<Bytes>> {
        self.check_topic(pattern.unwrap_or_default())?;
        let is_match = |topic: &[u8]| pattern.is_none_or(|pattern| glob::matches(pattern, topic));
        let topics = self.subscribed(SubscriptionKind::Topic, |topic| {
            !topic.starts_with(SHARD_PREFIX) && is_match(topic)
        });
        Ok(topics.into_iter().map(Bytes::copy_from_slice).collect())
    }

    /// The topics or patterns that satisfy `is_match` and have a subscriber anywhere in the
    /// cluster.
    pub fn subscribed(
        &self,
        kind: SubscriptionKind,
        is_match: impl Fn(&[u8]) -> bool,
    ) -> BTreeSet<&[u8]> {
        let names = self
            .topics
            .names()
            .map(|(kind, name, _)| (kind, name))
            .chain(self.interest.names());
        names
            .filter(|(of, name)| *of == kind && is_match(name))
            .map(|(_, name)| &**name)
            .collect()
    }

    /// `PUBSUB NUMSUB topic`, counted across the cluster.
    pub fn subscribers(&self, topic: &[u8]) -> usize {
        self.topics.subscribers(SubscriptionKind::Topic, topic) as usize
            + self.interest.subscribers(topic)
    }
}
