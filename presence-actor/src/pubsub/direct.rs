//! Direct topics: messages addressed to individual nodes.
//!
//! They carry requests between nodes. Their names are reserved: user commands reject them, patterns
//! never match them, and `channels` does not list them. Their messages use the same per-peer queues
//! as all others, so they arrive in order and after the sender's earlier writes. This module tracks
//! which peers receive each topic, and buffers incoming messages until the shell collects them.
//!
//! Invariant: a message that was queued for a peer is either sent, or the shell is notified that
//! the peer was lost.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headcount_cluster::{Member, NodeId, Origin};

use super::message;
use crate::collections::blob::Blob;

/// The prefix of every direct topic.
pub const DIRECT_PREFIX: &[u8] = b"\0headcount:";

/// The direct topic for replies. Each reply identifies its request, so they need no ordering.
pub const REPLY_TOPIC: &[u8] = b"\0headcount:reply";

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
    /// The message is queued for the link.
    Queued(LossCount),
    /// There is no link.
    NotLinked,
    /// The peer's queue is full (`peer_queue_bytes`).
    Full,
    /// The message is too long for the peer, which is older than 0.1.2.
    TooLong {
        /// The longest message that the peer accepts, in bytes.
        limit: usize,
    },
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
    /// The link to a peer closed, or the peer is Down or Gone. Messages queued for it may or may
    /// not have arrived, and its replies may never come.
    Lost {
        /// The peer.
        peer: Origin,
        /// The loss count, including this one.
        losses: LossCount,
    },
    /// Messages of a peer may be missing here.
    Gap,
}

/// The receivers of direct topics, and the buffer of incoming events.
#[derive(Debug, Default)]
pub(crate) struct DirectTopics {
    /// The topics that this node receives.
    local_topics: BTreeSet<Blob>,
    /// The topics that peers last reported receiving. Kept after a link closes, so that an
    /// unreachable peer is reported as missing.
    peer_topics: BTreeMap<Blob, BTreeMap<NodeId, Origin>>,
    /// Peers to which something was sent since they were last lost.
    addressed: BTreeSet<Origin>,
    losses: LossCount,
    events: Vec<DirectEvent>,
}

impl DirectTopics {
    /// Makes this node a receiver of a topic. Returns whether that is new.
    pub(crate) fn subscribe(&mut self, topic: &[u8]) -> bool {
        self.local_topics.insert(topic.into())
    }

    /// Stops receiving a topic. Returns whether this node was receiving it.
    pub(crate) fn unsubscribe(&mut self, topic: &[u8]) -> bool {
        self.local_topics.remove(topic)
    }

    /// The topics that this node receives.
    pub(crate) fn local_topics(&self) -> impl Iterator<Item = &Blob> {
        self.local_topics.iter()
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
    pub(crate) fn record_queued(&mut self, peer: Origin) -> SendOutcome {
        self.addressed.insert(peer);
        SendOutcome::Queued(self.losses)
    }

    /// Records that messages in flight to and from a peer may be lost.
    pub(crate) fn record_loss(&mut self, peer: Origin) {
        if self.addressed.remove(&peer) {
            self.losses.0 += 1;
            self.events.push(DirectEvent::Lost {
                peer,
                losses: self.losses,
            });
        }
    }

    /// Messages of a peer may be missing.
    pub(crate) fn notify_gap(&mut self) {
        if !self.local_topics.is_empty() {
            self.events.push(DirectEvent::Gap);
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
