//! Acknowledgement collection. A *round* collects the sockets' replies to one packet.
//!
//! Each socket's reply is a separate message, prefixed with the round number. A node's response to the command itself
//! is its *final response*: no more replies follow from that node. Replies use their own request name and are handled
//! on arrival, because in the command queue the final response could overtake them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::channel::mpsc::{self, UnboundedReceiver, UnboundedSender};
use parking_lot::Mutex;

use crate::rpc::{Heard, Incoming, Receiver, Replies, RequestError, envelope};

/// Rounds numbered from here accept a node's last reply inside its final response, so that the reply and the end of the
/// round arrive together. Nodes of version 0.1.1 count from zero and ignore the content of a final response.
pub(crate) const TAKES_LAST_WORDS: u64 = 1 << 63;

/// The open rounds of a namespace on this node.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    open: Mutex<BTreeMap<u64, UnboundedSender<Bytes>>>,
    begun: AtomicU64,
}

impl Rounds {
    /// Starts a round. `send` receives the round number and sends the command.
    pub(crate) fn begin(
        self: &Arc<Self>,
        ask: impl FnOnce(u64) -> Result<Replies<Bytes>, RequestError>,
    ) -> Result<Round, RequestError> {
        let number = TAKES_LAST_WORDS + self.begun.fetch_add(1, Ordering::Relaxed);
        let (sender, coming) = mpsc::unbounded();
        self.open.lock().insert(number, sender);
        let nodes = ask(number).inspect_err(|_| drop(self.open.lock().remove(&number)))?;
        Ok(Round { rounds: Arc::clone(self), number, awaited: nodes.expected(), nodes, coming, come: VecDeque::new() })
    }

    /// Adds a socket's reply to its round. Replies to finished rounds are dropped.
    pub(crate) fn take(&self, number: u64, reply: Bytes) {
        if let Some(round) = self.open.lock().get(&number) {
            let _ = round.unbounded_send(reply);
        }
    }

    /// Returns the receiver for replies from other nodes.
    pub(crate) fn receiver(self: Arc<Self>) -> Receiver {
        Arc::new(move |heard| {
            // Gaps can be ignored: the sender of a lost reply still ends the round.
            let Heard::Request(Incoming { from, value, .. }) = heard else { return };
            match envelope::open(&value) {
                Ok((number, reply)) => self.take(number, reply),
                Err(error) => tracing::warn!(peer = %from, "a socket's reply from {from} was ignored: {error}"),
            }
        })
    }
}

/// The encoded replies to one packet. Ends when every node has sent its final response, been lost or timed out.
pub(crate) struct Round {
    rounds: Arc<Rounds>,
    number: u64,
    pub(super) nodes: Replies<Bytes>,
    /// The number of nodes that may still send replies.
    awaited: usize,
    coming: UnboundedReceiver<Bytes>,
    come: VecDeque<Bytes>,
}

impl Round {
    pub(crate) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let (is_open, mut last_words) = (self.awaited > 0, Vec::new());
        while is_open && let Poll::Ready(Some((_, word))) = self.nodes.poll_next_unpin(context) {
            self.awaited -= 1;
            // A final response without a reply is empty, or contains only the codec's version byte.
            last_words.extend(word.ok().filter(|word| word.len() > 1));
        }
        while is_open && let Poll::Ready(Some(reply)) = self.coming.poll_next_unpin(context) {
            self.come.push_back(reply);
        }
        self.come.extend(last_words);
        if self.has_ended() || !self.come.is_empty() { Poll::Ready(self.come.pop_front()) } else { Poll::Pending }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.awaited == 0 && self.come.is_empty()
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        self.rounds.open.lock().remove(&self.number);
    }
}
