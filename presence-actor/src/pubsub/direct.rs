//! Direct topics: messages addressed to individual nodes.
//!
//! They carry requests between nodes, and the packets of rooms. Their names are reserved: user commands reject them, patterns
//! never match them, and `channels` does not list them. Their messages use the same per-peer queues
//! as all others, so they arrive in order and after the sender's earlier writes. This module tracks
//! which peers receive each topic, and buffers incoming messages until the shell collects them.
//!
//! Invariant: a transient message that was queued for a peer is either sent, or the shell is notified
//! that the peer was lost. A resumable one is sent, or its receiver gets a gap.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use headcount_cluster::{Member, NodeId, Origin, WallMs};

use super::subscription_registry::Promise;
use super::{Delivery, SubscriptionKind, message};
use crate::collections::blob::Blob;
use crate::types::reserved_keys::DIRECT_PREFIX;

/// Whether a topic is a direct one.
pub(crate) fn is_direct(topic: &[u8]) -> bool {
    topic.starts_with(DIRECT_PREFIX)
}

/// A message on a direct topic, encoded once for all peers that it is sent to.
#[derive(Debug, Clone)]
pub struct DirectMessage(pub(crate) Bytes);

impl DirectMessage {
    /// Joins the parts of a payload.
    pub fn new(topic: &[u8], payload: &[&[u8]]) -> Self {
        debug_assert!(is_direct(topic), "{}", topic.escape_ascii());
        Self(message::encode(topic, payload))
    }
}

/// The result of sending a message to one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendOutcome {
    /// The message is queued for the link, or held for the next one.
    Queued(LossCount),
    /// There is no link, and the message is not held.
    NotLinked,
    /// The peer's queue is full (`peer_queue_bytes`).
    Full,
    /// The message is too long for the peer to reassemble.
    TooLong {
        /// The longest message that the peer accepts, in bytes.
        limit: usize,
    },
}

/// A peer that receives a topic, as the sender of a resumable message sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The peer's name.
    pub node: NodeId,
    /// Whether it can be reached.
    pub reach: Reach,
}

/// Whether a peer can be reached, and whether this node's replica shows its ephemeral entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// It is linked, and the replica has its writes.
    Current,
    /// It is linked, but the replica may lack its recent writes.
    Stale,
    /// It is Down or has no link. Messages wait for it.
    Held,
    /// It has no link, and messages are only counted, so that it gets a gap if it returns.
    Lost,
}

/// The number of peer losses so far, used as a logical clock. A loss affects only messages that
/// were queued for that peer before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LossCount(pub u64);

/// An event for the shell. Events are delivered in the order in which they occurred.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DirectEvent {
    /// A message of a peer.
    Message {
        /// The peer's name.
        node: NodeId,
        /// The peer.
        from: Origin,
        /// The direct topic.
        topic: Bytes,
        /// The message.
        payload: Bytes,
    },
    /// Messages that were queued for a peer may or may not have arrived, and its replies may never
    /// come. For transient ones, its link has closed or it is Down. For resumable ones, they are no
    /// longer held.
    Lost {
        /// The peer.
        peer: Origin,
        /// The kind of messages that this concerns.
        delivery: Delivery,
        /// The loss count, including this one.
        losses: LossCount,
    },
    /// Resumable messages of a peer may be missing here.
    Gap {
        /// Their topic, unless it may be any.
        topic: Option<Bytes>,
    },
}

/// The receivers of direct topics, and the buffer of incoming events.
#[derive(Debug, Default)]
pub(crate) struct DirectTopics {
    /// The topics that this node receives, each with the interest version that announced it.
    local_topics: BTreeMap<Blob, u64>,
    /// Those whose receivers have finished waiting for the peers, by that version.
    promised: BTreeMap<u64, (Blob, WallMs)>,
    /// The topics that peers last reported receiving. Kept after a link closes, so that an
    /// unreachable peer is reported as missing.
    peer_topics: BTreeMap<Blob, BTreeMap<NodeId, Origin>>,
    /// Peers to which something was sent since they were last lost, indexed by [`Delivery`].
    addressed: [BTreeSet<Origin>; 2],
    losses: LossCount,
    events: Vec<DirectEvent>,
}

impl DirectTopics {
    /// Makes this node a receiver of a topic, which peers learn with the interest version `version`.
    /// Returns whether that is new.
    pub(crate) fn subscribe(&mut self, topic: &[u8], version: u64) -> bool {
        *self.local_topics.entry(topic.into()).or_insert(version) == version
    }

    /// Stops receiving a topic. Returns whether this node was receiving it.
    pub(crate) fn unsubscribe(&mut self, topic: &[u8]) -> bool {
        let Some(version) = self.local_topics.remove(topic) else {
            return false;
        };
        self.promised.remove(&version);
        true
    }

    /// Records that a topic's receiver has stopped waiting for the peers.
    pub(crate) fn end_wait(&mut self, topic: &[u8], now: WallMs) {
        if let Some(version) = self.local_topics.get(topic) {
            self.promised.insert(*version, (topic.into(), now));
        }
    }

    /// The promises for the topics whose versions are after `known` and at most `last`.
    pub(crate) fn promises_between(&self, known: u64, last: u64) -> impl Iterator<Item = Promise> {
        let later = (self.promised).range((Bound::Excluded(known), Bound::Unbounded));
        later
            .take_while(move |(version, _)| **version <= last)
            .map(|(_, (topic, since))| ((SubscriptionKind::Topic, topic.clone()), *since))
    }

    /// The topics that this node receives.
    pub(crate) fn local_topics(&self) -> impl Iterator<Item = &Blob> {
        self.local_topics.keys()
    }

    /// Records whether a peer receives a topic. Between two incarnations of a node, the most recent
    /// report wins.
    pub(crate) fn set_receiver(&mut self, peer: &Member, topic: &[u8], receives: bool) {
        if receives {
            self.peer_topics
                .entry(topic.into())
                .or_default()
                .insert(peer.node.clone(), peer.origin());
        } else if let Some(peers) = self.peer_topics.get_mut(topic) {
            peers.retain(|_, origin| *origin != peer.origin());
            if peers.is_empty() {
                self.peer_topics.remove(topic);
            }
        }
    }

    /// Forgets what a peer receives.
    pub(crate) fn forget(&mut self, peer: Origin) {
        self.peer_topics.retain(|_, peers| {
            peers.retain(|_, origin| *origin != peer);
            !peers.is_empty()
        });
    }

    /// The peers that receive a topic.
    pub(crate) fn receivers(&self, topic: &[u8]) -> impl Iterator<Item = (&NodeId, Origin)> {
        self.peer_topics
            .get(topic)
            .into_iter()
            .flatten()
            .map(|(node, origin)| (node, *origin))
    }

    /// The peer with this name, when it receives a topic.
    pub(crate) fn receiver(&self, topic: &[u8], node: &NodeId) -> Option<Origin> {
        self.peer_topics.get(topic)?.get(node).copied()
    }

    /// Records that a message was queued for a peer.
    pub(crate) fn record_queued(&mut self, peer: Origin, delivery: Delivery) -> SendOutcome {
        self.addressed[delivery as usize].insert(peer);
        SendOutcome::Queued(self.losses)
    }

    /// Records that one kind of messages in flight to and from a peer may be lost.
    pub(crate) fn record_loss(&mut self, peer: Origin, delivery: Delivery) {
        if self.addressed[delivery as usize].remove(&peer) {
            self.losses.0 += 1;
            self.events.push(DirectEvent::Lost {
                peer,
                delivery,
                losses: self.losses,
            });
        }
    }

    /// Reports that resumable messages on a topic, or on any, may be missing.
    pub(crate) fn notify_gap(&mut self, topic: Option<&[u8]>) {
        if !self.local_topics.is_empty() {
            let topic = topic.map(Bytes::copy_from_slice);
            self.events.push(DirectEvent::Gap { topic });
        }
    }

    /// Buffers a message received in a frame.
    pub(crate) fn push_message(
        &mut self,
        node: NodeId,
        from: Origin,
        frame: &Bytes,
        topic: &[u8],
        payload: &[u8],
    ) {
        let [topic, payload] = [topic, payload].map(|part| message::share_or_copy(frame, part));
        self.events.push(DirectEvent::Message {
            node,
            from,
            topic,
            payload,
        });
    }

    /// Drains the events received since the last call.
    pub(crate) fn take_events(&mut self) -> Vec<DirectEvent> {
        std::mem::take(&mut self.events)
    }
}
