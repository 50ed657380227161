//! Acknowledgement collection. A *round* collects the sockets' replies to one packet.
//!
//! Each socket's reply is a separate message, prefixed with the round number. The packet is sent to
//! each node in a command, and the node's response to that command is its *final response*: no more
//! replies follow from that node. Replies are sent under their own request name and are handled on
//! arrival. If they waited in the namespace's command queue, the final response could overtake
//! them. A node may put its last reply inside its final response, so that the reply and the end of
//! the round arrive together.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::channel::mpsc::{self, UnboundedReceiver, UnboundedSender};
use parking_lot::Mutex;

use super::command_replies::CommandReplies;
use headcount_rpc::{IncomingRequest, ReceiverEvent, RequestError, RequestReceiver, envelope};

/// The open rounds of a namespace on this node.
#[derive(Debug, Default)]
pub(crate) struct AckRounds {
    open: Mutex<BTreeMap<u64, UnboundedSender<Bytes>>>,
    started: AtomicU64,
}

impl AckRounds {
    /// Starts a round. `send` receives the round number and sends the command.
    pub(crate) fn start(
        self: &Arc<Self>,
        send: impl FnOnce(u64) -> Result<CommandReplies, RequestError>,
    ) -> Result<AckRound, RequestError> {
        let number = self.started.fetch_add(1, Ordering::Relaxed);
        let (sender, incoming) = mpsc::unbounded();
        self.open.lock().insert(number, sender);
        let nodes = send(number).inspect_err(|_| drop(self.open.lock().remove(&number)))?;
        Ok(AckRound {
            rounds: Arc::clone(self),
            number,
            failed_nodes: 0,
            nodes,
            incoming,
            buffered: VecDeque::new(),
        })
    }

    /// Adds a socket's reply to its round. Replies to finished rounds are dropped.
    pub(crate) fn push_reply(&self, number: u64, reply: Bytes) {
        if let Some(round) = self.open.lock().get(&number) {
            let _ = round.unbounded_send(reply);
        }
    }

    /// Returns the receiver for replies from other nodes.
    pub(crate) fn receiver(self: Arc<Self>) -> RequestReceiver {
        Arc::new(move |event| {
            // Gaps can be ignored: the sender of a lost reply still ends the round.
            let ReceiverEvent::Request(IncomingRequest { from, value, .. }) = event else {
                return;
            };
            match envelope::decode(&value) {
                Ok((number, reply)) => self.push_reply(number, reply),
                Err(error) => {
                    tracing::warn!(peer = %from, "a socket's reply from {from} was ignored: {error}");
                }
            }
        })
    }
}

/// The encoded replies to one packet. Ends when every node has sent its final response, been lost
/// or skipped, or timed out.
pub(crate) struct AckRound {
    rounds: Arc<AckRounds>,
    number: u64,
    pub(super) nodes: CommandReplies,
    failed_nodes: usize,
    incoming: UnboundedReceiver<Bytes>,
    buffered: VecDeque<Bytes>,
}

impl AckRound {
    pub(crate) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let (is_open, mut inline_replies) = (!self.nodes.has_ended(), Vec::new());
        while is_open && let Poll::Ready(Some(response)) = self.nodes.poll_next_unpin(context) {
            // A node that has just closed the namespace has no sockets.
            self.failed_nodes += usize::from(!matches!(
                response,
                Ok(_) | Err(RequestError::NotServed { .. })
            ));
            // A final response without a reply is empty, or contains only the codec's version byte.
            inline_replies.extend(response.ok().filter(|response| response.len() > 1));
        }
        while is_open && let Poll::Ready(Some(reply)) = self.incoming.poll_next_unpin(context) {
            self.buffered.push_back(reply);
        }
        self.buffered.extend(inline_replies);
        if self.has_ended() || !self.buffered.is_empty() {
            Poll::Ready(self.buffered.pop_front())
        } else {
            Poll::Pending
        }
    }

    /// The number of nodes that have failed or timed out so far.
    #[cfg(feature = "socketioxide")]
    pub(crate) fn failed_nodes(&self) -> usize {
        self.failed_nodes
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.nodes.has_ended() && self.buffered.is_empty()
    }
}

impl Drop for AckRound {
    fn drop(&mut self) {
        self.rounds.open.lock().remove(&self.number);
    }
}
