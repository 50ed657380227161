//! What sockets reply to a packet, in a [round](super::rounds).
//!
//! A node says its last word when each of its chosen sockets has replied, has dropped the packet, or is gone.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::NodeId;

use super::namespace::Namespace;
use super::rounds::Round;
use crate::requests::carrier::To;
use crate::requests::{Owed, envelope};

/// The replies that one packet is still to get from this node's sockets. The last handle to it that is dropped says
/// that there are no more.
#[derive(Debug)]
pub(super) struct Replying {
    pub(super) namespace: Arc<Namespace>,
    /// The node that waits; `None` for this one.
    pub(super) asker: Option<NodeId>,
    pub(super) number: u64,
    /// What the asking node hears at the end.
    pub(super) end: Option<Owed>,
}

impl Replying {
    /// Sends on what a socket has replied.
    pub(super) fn reply(&self, socket: &str, payload: &Bytes) {
        let (namespace, socket) = (&self.namespace, envelope::seal(&socket));
        let Some(asker) = self.asker.clone() else {
            return namespace.rounds.take(self.number, [&socket[..], payload].concat().into());
        };
        let reply = [&envelope::seal(&self.number)[..], &socket, payload];
        namespace.exchange.tell(&To::Nodes(vec![asker]), &topic_of(&namespace.name), &reply);
    }
}

impl Drop for Replying {
    fn drop(&mut self) {
        if let Some(end) = self.end.take() {
            end.give(Bytes::new());
        }
    }
}

/// What replies for a namespace travel under.
pub(super) fn topic_of(namespace: &str) -> String {
    format!("rooms-acks:{namespace}")
}

/// The replies to a packet, as they come. The stream ends when every socket that was asked has replied or is gone, or
/// at the deadline.
#[must_use = "replies that nobody waits for are dropped"]
pub struct Acks {
    /// Replies arrive only while it is open.
    pub(super) _namespace: Arc<Namespace>,
    pub(super) expected: usize,
    pub(super) round: Round,
}

impl Acks {
    /// How many sockets were chosen, as this node knew when it sent the packet.
    pub fn expected(&self) -> usize {
        self.expected
    }

    /// The nodes of which not all is said: not yet, or not at all once the stream has ended, because they died or the
    /// deadline came first.
    pub fn missing(&self) -> impl Iterator<Item = &NodeId> {
        self.round.nodes.missing()
    }

    /// The next reply, with the id of its socket; `None` after the last. Safe to cancel: no reply is lost.
    pub async fn recv(&mut self) -> Option<(String, Bytes)> {
        loop {
            match envelope::open(&std::future::poll_fn(|context| self.round.poll_next(context)).await?) {
                Ok(reply) => return Some(reply),
                Err(error) => tracing::warn!("a socket's reply was ignored: {error}"),
            }
        }
    }
}

impl fmt::Debug for Acks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acks").field("expected", &self.expected).finish_non_exhaustive()
    }
}
