//! What sockets reply to a packet.
//!
//! Each reply travels by itself as soon as it is there, and a node says when no more will come of its sockets: when
//! each has replied, has dropped the packet, or is gone. The asking node knows from that, and from the loss of a node,
//! when all is said. Replies travel under a name of their own and are taken as they arrive: in the queue of orders the
//! node's last word would overtake them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::channel::mpsc::{self, UnboundedReceiver, UnboundedSender};
use headcount_cluster::NodeId;
use parking_lot::Mutex;

use super::namespace::Namespace;
use crate::requests::carrier::To;
use crate::requests::{Exchange, Heard, Incoming, Owed, Replies, ServeError, Serving, envelope};

/// The replies that one packet is still to get from this node's sockets. The last handle to it that is dropped says
/// that there are no more.
pub(super) struct Round {
    pub(super) namespace: Arc<Namespace>,
    /// The node that waits; `None` for this one.
    pub(super) asker: Option<NodeId>,
    pub(super) number: u64,
    /// What the asking node hears at the end.
    pub(super) end: Option<Owed>,
}

impl Round {
    /// Sends on what a socket has replied.
    pub(super) fn reply(&self, socket: &str, payload: &Bytes) {
        match &self.asker {
            None => self.namespace.acks.lock().take(self.number, socket.to_owned(), payload.clone()),
            Some(asker) => {
                let head = envelope::seal(&(self.number, socket));
                let (namespace, to) = (&self.namespace, To::Nodes(vec![asker.clone()]));
                namespace.exchange.tell(&to, &topic_of(&namespace.name), &[&head, payload]);
            }
        }
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        if let Some(end) = self.end.take() {
            end.give(Bytes::new());
        }
    }
}

impl fmt::Debug for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Round").field("asker", &self.asker).field("number", &self.number).finish_non_exhaustive()
    }
}

/// What replies for a namespace travel under.
fn topic_of(namespace: &str) -> String {
    format!("rooms-acks:{namespace}")
}

/// Takes replies for a namespace, until the result is dropped.
pub(super) async fn receive(
    exchange: &Arc<Exchange>,
    namespace: &str,
    rounds: &Arc<Mutex<OpenRounds>>,
) -> Result<Serving, ServeError> {
    let rounds = Arc::clone(rounds);
    let receiver = Arc::new(move |heard| {
        // The node that sent a lost reply ends the round all the same.
        let Heard::Request(Incoming { from, value, .. }) = heard else { return };
        match envelope::open::<(u64, String)>(&value) {
            Ok(((number, socket), payload)) => rounds.lock().take(number, socket, payload),
            Err(error) => tracing::warn!(peer = %from, "a socket's reply from {from} was ignored: {error}"),
        }
    });
    exchange.serve(&topic_of(namespace), receiver).await
}

/// The rounds of this node that wait for replies.
#[derive(Debug, Default)]
pub(super) struct OpenRounds {
    rounds: BTreeMap<u64, UnboundedSender<(String, Bytes)>>,
    last: u64,
}

impl OpenRounds {
    pub(super) fn begin(&mut self) -> (u64, UnboundedReceiver<(String, Bytes)>) {
        self.last += 1;
        let (sender, replies) = mpsc::unbounded();
        self.rounds.insert(self.last, sender);
        (self.last, replies)
    }

    /// A socket has replied. Late replies find no round.
    pub(super) fn take(&mut self, number: u64, socket: String, payload: Bytes) {
        if let Some(round) = self.rounds.get(&number) {
            let _ = round.unbounded_send((socket, payload));
        }
    }

    pub(super) fn end(&mut self, number: u64) {
        self.rounds.remove(&number);
    }
}

/// The replies to a packet, as they come. The stream ends when every socket that was asked has replied or is gone, or
/// at the deadline.
#[must_use = "replies that nobody waits for are dropped"]
pub struct Acks {
    pub(super) namespace: Arc<Namespace>,
    pub(super) number: u64,
    pub(super) expected: usize,
    pub(super) replies: UnboundedReceiver<(String, Bytes)>,
    /// One for each node, when its sockets have said all.
    pub(super) nodes: Replies<Bytes>,
    pub(super) ended: bool,
}

impl Acks {
    /// How many sockets were chosen, as this node knew when it sent the packet.
    pub fn expected(&self) -> usize {
        self.expected
    }

    /// The nodes of which not all is said: not yet, or not at all once the stream has ended, because they died or the
    /// deadline came first.
    pub fn missing(&self) -> impl Iterator<Item = &NodeId> {
        self.nodes.missing()
    }

    /// The next reply, with the id of its socket; `None` after the last. Safe to cancel: no reply is lost.
    pub async fn recv(&mut self) -> Option<(String, Bytes)> {
        while !self.ended {
            tokio::select! {
                biased;
                reply = self.replies.next() => return reply,
                node = self.nodes.recv() => self.ended = node.is_none(),
            }
        }
        // The replies of a node come before its last word.
        self.replies.try_recv().ok()
    }
}

impl Drop for Acks {
    fn drop(&mut self) {
        self.namespace.acks.lock().end(self.number);
    }
}

impl fmt::Debug for Acks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acks").field("expected", &self.expected).finish_non_exhaustive()
    }
}
