//! Acknowledgements: the sockets' replies to a packet, collected in a
//! [round](super::ack_collector).
//!
//! A node sends its final response, which tells the sender that no more replies follow, once each
//! of its selected sockets has replied, dropped the packet or disconnected.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use headcount_cluster::NodeId;
use headcount_cluster::platform::executor;
use headcount_presence::pubsub::Delivery;

use super::ack_collector::AckRound;
use super::namespace::Namespace;
use headcount_rpc::transport::Recipients;
use headcount_rpc::{Responder, envelope};

/// Forwards the local sockets' replies to one packet. Dropping the last handle sends the final
/// response.
#[derive(Debug)]
pub(super) struct AckForwarder {
    pub(super) namespace: Arc<Namespace>,
    /// The requesting node, or `None` for this node.
    pub(super) requester: Option<NodeId>,
    pub(super) number: u64,
    /// The responder for the final response.
    pub(super) responder: Option<Responder>,
}

impl AckForwarder {
    /// Forwards a socket's reply to the requesting node.
    pub(super) fn reply(&self, socket: &str, payload: &Bytes) {
        let (namespace, socket) = (&self.namespace, envelope::encode(&socket));
        let Some(requester) = self.requester.clone() else {
            return namespace
                .rounds
                .push_reply(self.number, [&socket[..], payload].concat().into());
        };
        let reply = [&envelope::encode(&self.number)[..], &socket, payload];
        let _ = namespace.dispatcher.send_message(
            &Recipients::Nodes(vec![requester]),
            &request_name(&namespace.name),
            &reply,
            Delivery::Resumable,
        );
    }
}

impl Drop for AckForwarder {
    fn drop(&mut self) {
        if let Some(responder) = self.responder.take() {
            responder.reply(Bytes::new());
        }
    }
}

/// The request name for a namespace's acknowledgements.
pub(super) fn request_name(namespace: &str) -> String {
    format!("rooms-acks:{namespace}")
}

/// The replies to a packet, in order of arrival. The stream ends when every selected socket has
/// replied, dropped the packet or disconnected, or at the timeout.
#[must_use = "the replies are dropped unless they are awaited"]
pub struct Acks {
    /// Keeps the namespace open, which is required to receive replies.
    pub(super) _namespace: Arc<Namespace>,
    pub(super) expected: usize,
    pub(super) round: AckRound,
}

impl Acks {
    /// Returns the number of selected sockets, as known to this node when it sent the packet. Those
    /// of a node that is Down are not known, but may still reply.
    pub fn expected(&self) -> usize {
        self.expected
    }

    /// Returns the nodes that have not finished replying. After the stream has ended, these are the
    /// nodes that failed or timed out, except those that were skipped because they have no selected
    /// socket. On Redis, a node that has ended meanwhile can be among them although it had none.
    pub fn missing(&self) -> impl Iterator<Item = &NodeId> {
        self.round.nodes.missing()
    }

    /// Returns the next reply with its socket's id, or `None` after the last. Cancel safe: no reply
    /// is lost.
    pub async fn recv(&mut self) -> Option<(String, Bytes)> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<(String, Bytes), TryRecvError> {
        executor::try_recv(self)
    }
}

impl Stream for Acks {
    type Item = (String, Bytes);

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(reply) = ready!(self.round.poll_next(context)) {
            match envelope::decode(&reply) {
                Ok(reply) => return Poll::Ready(Some(reply)),
                Err(error) => tracing::warn!("a socket's reply was ignored: {error}"),
            }
        }
        Poll::Ready(None)
    }
}

impl fmt::Debug for Acks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acks")
            .field("expected", &self.expected)
            .finish_non_exhaustive()
    }
}
