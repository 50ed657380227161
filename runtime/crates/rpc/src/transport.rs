//! Request transport: finds the nodes that serve a name and sends messages to them.
//!
//! A cluster uses its links, and the Redis backend uses pub/sub channels. Incoming messages are
//! passed to [`Dispatcher::dispatch`](super::dispatcher::Dispatcher::dispatch). Messages to one
//! node arrive in the order in which they were sent.

use std::sync::Arc;

use futures::future::BoxFuture;
use headcount_cluster::{NodeId, Origin, WallMs};
use headcount_presence::Error;
use headcount_presence::api::handle::{PeerWait, SendGuard};
use headcount_presence::pubsub::direct::{LossCount, Route};
use headcount_presence::pubsub::{Delivery, QueueBudget};

use super::RequestError;

/// Which nodes a request goes to.
#[derive(Debug)]
pub enum Recipients {
    /// All nodes that serve the name. Only a resumable message goes to those that are Down.
    All,
    /// These nodes, whether or not they serve the name.
    Nodes(Vec<NodeId>),
}

/// Identifies a request in flight to a peer. The request fails if the peer is lost after it was
/// sent.
#[derive(Debug, Clone, Copy)]
pub struct InFlight {
    /// The recipient.
    pub peer: Origin,
    /// The kind of loss that fails the request.
    pub delivery: Delivery,
    /// How often it had been lost when the request was sent.
    pub since: LossCount,
}

/// The message is too long for a peer to reassemble.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLong {
    /// The maximum length that the peer accepts, in bytes.
    pub(crate) limit: usize,
}

/// The transport to other nodes.
pub trait Transport: Send + Sync {
    /// Announces that this node serves a name. Returns when the peers know it, or after the
    /// wait's timeout.
    fn serve<'a>(&'a self, name: &'a str, wait: PeerWait) -> BoxFuture<'a, Result<(), Error>>;

    /// The memory budget of the node's subscriber queues.
    fn queue_budget(&self) -> Arc<QueueBudget>;

    /// Withdraws the announcement.
    fn end_serving(&self, name: &str);

    /// The other nodes that serve this topic's name.
    fn nodes(&self, topic: &[u8]) -> Vec<NodeId>;

    /// The same for a resumable message that is about to be sent, including nodes that are Down.
    fn route(&self, topic: &[u8]) -> Vec<Route>;

    /// Returns once a caller that has just sent a request, and can do without this node's reply,
    /// should stop waiting for it. That may be never.
    fn wait_until_overdue<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, ()>;

    /// Whether messages are held for any node.
    fn is_holding(&self) -> bool;

    /// The time on which the nodes agree, if they do.
    fn cluster_time(&self) -> Option<WallMs>;

    /// Sends a request, given in parts, to other nodes. Returns for each node either the token for
    /// detecting its loss or the reason why the request was not sent.
    fn send_request(
        &self,
        to: &Recipients,
        name: &str,
        topic: &[u8],
        payload: &[&[u8]],
        delivery: Delivery,
    ) -> SendReport<'_>;

    /// Sends a reply. An unreachable peer is not an error: it detects the loss itself and stops
    /// waiting.
    ///
    /// # Errors
    /// [`TooLong`]; nothing was sent.
    fn reply(&self, peer: Origin, payload: &[&[u8]], delivery: Delivery) -> Result<(), TooLong>;
}

/// The result of sending a request, for each node.
pub struct SendReport<'a> {
    /// Each recipient, and whether the request was sent to it.
    pub nodes: Vec<(NodeId, Result<InFlight, RequestError>)>,
    /// Dropping it may write to a socket.
    pub send_guard: Option<SendGuard<'a>>,
}
