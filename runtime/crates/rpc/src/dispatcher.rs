//! Request dispatcher: a node's pending requests and the request names that it serves.
//!
//! Incoming messages are dispatched immediately and in order on the node's thread: a reply to the
//! waiting task, a request to the receiver registered for its name. A receiver must return quickly,
//! because it blocks the node. It is called with no lock held, so it may send requests and replies.
//! A request to the local node bypasses the network, and its receiver runs on the caller's thread.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc::UnboundedReceiver;
use headcount_cluster::primitives::codec::CodecError;
use headcount_cluster::{NodeId, Origin, WallMs};
use headcount_presence::api::handle::PeerWait;
use headcount_presence::pubsub::direct::{DirectEvent, Route};
use headcount_presence::pubsub::{Delivery, QueueBudget};
use headcount_presence::types::reserved_keys::REPLY_TOPIC;
use headcount_presence::{Error, Limits};
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use super::envelope::{self, Outcome, ReplyHeader, RequestHeader, topic_of};
use super::incoming::{IncomingRequest, Responder};
use super::pending::PendingRequests;
use super::transport::{Recipients, TooLong, Transport};
use super::{RequestError, ServeError};

/// The maximum timeout. Longer ones are clamped so that a deadline cannot overflow the clock.
const MAX_TIMEOUT: Duration = Duration::from_hours(24 * 365);

/// The callback that receives the requests for a name.
pub type RequestReceiver = Arc<dyn Fn(ReceiverEvent) + Send + Sync>;

/// An event passed to a receiver.
#[derive(Debug)]
pub enum ReceiverEvent {
    /// A request or a one-way message.
    Request(IncomingRequest),
    /// An unknown number of resumable messages from other nodes may have been lost at this point.
    Gap,
}

/// A node's request dispatcher.
pub struct Dispatcher {
    me: NodeId,
    transport: Arc<dyn Transport>,
    limits: Limits,
    queue_budget: Arc<QueueBudget>,
    pending: Mutex<PendingRequests>,
    /// The number of requests from other nodes that this node has not answered yet.
    pub(super) unanswered: AtomicUsize,
    /// The receivers, by topic.
    served: RwLock<BTreeMap<Vec<u8>, RequestReceiver>>,
    /// The former receivers that still get one-way messages, by topic.
    withdrawn: RwLock<BTreeMap<Vec<u8>, RequestReceiver>>,
}

impl Dispatcher {
    /// Creates the dispatcher of the node `me`.
    pub fn new(me: NodeId, limits: Limits, transport: Arc<dyn Transport>) -> Arc<Self> {
        Arc::new(Self {
            me,
            queue_budget: transport.queue_budget(),
            transport,
            limits,
            pending: Mutex::default(),
            unanswered: AtomicUsize::new(0),
            served: RwLock::default(),
            withdrawn: RwLock::default(),
        })
    }

    /// The memory budget of the node's subscriber queues.
    pub fn queue_budget(&self) -> &Arc<QueueBudget> {
        &self.queue_budget
    }

    /// The configured limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Sends a request and returns the handle that receives its replies.
    ///
    /// # Errors
    /// [`RequestError::TooManyOpen`], [`RequestError::Closed`]; nothing was sent.
    pub(super) fn send_request(
        self: &Arc<Self>,
        to: Recipients,
        name: &str,
        value: Bytes,
        timeout: Duration,
        delivery: Delivery,
    ) -> Result<RequestHandle, RequestError> {
        let (topic, timeout) = (topic_of(name), timeout.min(MAX_TIMEOUT));
        let (to, includes_self) = self.without_me(to, &topic);
        let (number, replies) = self.pending.lock().register(
            name,
            self.limits.max_open_requests,
            Instant::now(),
            timeout,
        )?;
        let header = RequestHeader {
            number,
            timeout_ms: timeout.as_micros().div_ceil(1000) as u64,
        };
        let encoded = envelope::encode(&header);
        // Hold the lock until the target nodes are recorded, because a reply may arrive
        // immediately.
        let mut pending = self.pending.lock();
        let report = self
            .transport
            .send_request(&to, name, &topic, &[&encoded, &value], delivery);
        let local = includes_self.then(|| (self.me.clone(), Ok(None)));
        let mut targets: Vec<_> = report
            .nodes
            .into_iter()
            .map(|(node, sent)| (node, sent.map(Some)))
            .chain(local)
            .collect();
        targets.sort_by(|a, b| a.0.cmp(&b.0));
        let nodes = targets.iter().map(|(node, _)| node.clone()).collect();
        pending.record_sent(number, targets);
        drop(pending);
        drop(report.send_guard);
        if includes_self {
            self.handle_request(self.me.clone(), None, &topic, header, value);
        }
        Ok(RequestHandle {
            dispatcher: Arc::clone(self),
            number,
            timeout,
            nodes,
            replies,
        })
    }

    /// Sends a one-way message to other nodes, ordered with this node's requests. `value` is a list
    /// of parts to concatenate. The message is dropped for a node that has no link or is congested,
    /// and drops are counted.
    pub fn send_one_way(&self, to: &Recipients, name: &str, value: &[&[u8]]) {
        drop(self.try_send_one_way(to, name, value));
    }

    /// Like [`send_one_way`](Self::send_one_way).
    ///
    /// # Errors
    /// Why the message was dropped for a node that will not get it. `Unreachable` is reported only if
    /// there is no other reason.
    pub fn try_send_one_way(
        &self,
        to: &Recipients,
        name: &str,
        value: &[&[u8]],
    ) -> Result<(), RequestError> {
        self.send_message(to, name, value, Delivery::Transient)
    }

    /// Like [`try_send_one_way`](Self::try_send_one_way). A resumable message is held for a node that
    /// has no link, and if it is dropped, that node's receiver gets a gap.
    pub fn send_message(
        &self,
        to: &Recipients,
        name: &str,
        value: &[&[u8]],
        delivery: Delivery,
    ) -> Result<(), RequestError> {
        if matches!(to, Recipients::Nodes(nodes) if nodes.is_empty()) {
            return Ok(());
        }
        let header = envelope::encode(&RequestHeader {
            number: 0,
            timeout_ms: MAX_TIMEOUT.as_millis() as u64,
        });
        let parts: Vec<&[u8]> = std::iter::once(&header[..])
            .chain(value.iter().copied())
            .collect();
        let topic = topic_of(name);
        let report = self
            .transport
            .send_request(to, name, &topic, &parts, delivery);
        let errors = report.nodes.into_iter().filter_map(|(_, sent)| sent.err());
        errors
            .min_by_key(|error| matches!(error, RequestError::Unreachable { .. }))
            .map_or(Ok(()), Err)
    }

    /// Delivers a one-way message to the local receiver.
    pub fn send_to_self(self: &Arc<Self>, name: &str, value: Bytes) {
        self.handle_request(
            self.me.clone(),
            None,
            &topic_of(name),
            RequestHeader {
                number: 0,
                timeout_ms: u64::MAX,
            },
            value,
        );
    }

    /// The other nodes that serve `name`, sorted.
    pub fn other_nodes(&self, name: &str) -> Vec<NodeId> {
        self.transport.nodes(&topic_of(name))
    }

    /// The same for a resumable message that is about to be sent, including nodes that are Down.
    pub fn route(&self, name: &str) -> Vec<Route> {
        self.transport.route(&topic_of(name))
    }

    /// Whether this node serves `name`.
    pub fn is_served(&self, name: &str) -> bool {
        self.served.read().contains_key(&topic_of(name))
    }

    /// See [`Transport::wait_until_overdue`].
    pub async fn wait_until_overdue(&self, node: &NodeId) {
        self.transport.wait_until_overdue(node).await;
    }

    /// Whether messages are held for any node.
    pub fn is_holding(&self) -> bool {
        self.transport.is_holding()
    }

    /// The time on which the nodes agree. The Redis backend has none.
    pub fn cluster_time(&self) -> Option<WallMs> {
        self.transport.cluster_time()
    }

    /// Removes this node from the targets and returns whether it was one of them.
    fn without_me(&self, to: Recipients, topic: &[u8]) -> (Recipients, bool) {
        match to {
            Recipients::All => (Recipients::All, self.served.read().contains_key(topic)),
            Recipients::Nodes(mut nodes) => {
                nodes.sort();
                nodes.dedup();
                let me = nodes
                    .binary_search(&self.me)
                    .map(|index| nodes.remove(index));
                (Recipients::Nodes(nodes), me.is_ok())
            }
        }
    }

    /// All nodes that serve `name`, sorted.
    pub(super) fn nodes(&self, name: &str) -> Vec<NodeId> {
        let topic = topic_of(name);
        let local = self
            .served
            .read()
            .contains_key(&topic)
            .then(|| self.me.clone());
        let mut nodes: Vec<NodeId> = self
            .transport
            .nodes(&topic)
            .into_iter()
            .chain(local)
            .collect();
        nodes.sort();
        nodes
    }

    /// Registers `receiver` for the internal requests to `name`. Waits only for responsive peers.
    ///
    /// # Errors
    /// [`ServeError`]; the receiver is not registered.
    pub async fn serve(
        self: &Arc<Self>,
        name: &str,
        receiver: RequestReceiver,
    ) -> Result<Serving, ServeError> {
        self.serve_with_wait(name, receiver, PeerWait::Responsive)
            .await
    }

    pub(super) async fn serve_with_wait(
        self: &Arc<Self>,
        name: &str,
        receiver: RequestReceiver,
        wait: PeerWait,
    ) -> Result<Serving, ServeError> {
        let serving = self.register(name, receiver)?;
        match self.transport.serve(name, wait).await {
            Ok(()) => Ok(serving),
            Err(Error::TooLarge { limit, .. }) => {
                let prefix_len = topic_of("").len();
                Err(ServeError::NameTooLong {
                    bytes: name.len(),
                    limit: limit.saturating_sub(prefix_len),
                })
            }
            Err(_) => Err(ServeError::Closed),
        }
    }

    fn register(
        self: &Arc<Self>,
        name: &str,
        receiver: RequestReceiver,
    ) -> Result<Serving, ServeError> {
        let mut served = self.served.write();
        let topic = topic_of(name);
        if served.contains_key(&topic) {
            return Err(ServeError::AlreadyServed {
                name: name.to_owned(),
            });
        }
        served.insert(topic, receiver);
        Ok(Serving {
            dispatcher: Arc::clone(self),
            name: name.into(),
        })
    }

    pub(super) fn unregister(&self, name: &str) {
        self.transport.end_serving(name);
        let receiver = self.served.write().remove(&topic_of(name));
        // Drop outside the lock: a receiver may own handles whose destructors call back into the
        // dispatcher.
        drop(receiver);
    }

    /// Dispatches a message or event from other nodes.
    pub fn dispatch(self: &Arc<Self>, event: DirectEvent) {
        match event {
            DirectEvent::Lost {
                peer,
                delivery,
                losses,
            } => {
                self.pending.lock().handle_peer_lost(peer, delivery, losses);
            }
            DirectEvent::Gap { topic: None } => self.notify_gap(),
            DirectEvent::Gap { topic: Some(topic) } => {
                let receiver = self.served.read().get(&*topic).cloned();
                if let Some(receiver) = receiver {
                    receiver(ReceiverEvent::Gap);
                }
            }
            DirectEvent::Message {
                node,
                from,
                topic,
                payload,
            } => {
                let handled = if topic == REPLY_TOPIC {
                    self.handle_reply(&node, &payload)
                } else {
                    let opened = envelope::decode(&payload);
                    opened.map(|(header, value)| {
                        self.handle_request(node.clone(), Some(from), &topic, header, value);
                    })
                };
                if let Err(error) = handled {
                    tracing::warn!(peer = %node, topic = %topic.escape_ascii(), "a request or reply from {node} was \
                        ignored: {error}");
                }
            }
        }
    }

    /// Notifies every receiver that requests may have been lost.
    pub fn notify_gap(&self) {
        let receivers: Vec<RequestReceiver> = self.served.read().values().cloned().collect();
        for receiver in receivers {
            receiver(ReceiverEvent::Gap);
        }
    }

    fn handle_reply(&self, node: &NodeId, payload: &Bytes) -> Result<(), CodecError> {
        let (ReplyHeader { number, outcome }, value) = envelope::decode(payload)?;
        self.pending
            .lock()
            .handle_reply(number, node, outcome, value);
        Ok(())
    }

    /// Passes a request from `peer`, or from this node, to the receiver of its topic.
    fn handle_request(
        self: &Arc<Self>,
        from: NodeId,
        peer: Option<Origin>,
        topic: &[u8],
        header: RequestHeader,
        value: Bytes,
    ) {
        let deadline = Instant::now() + Duration::from_millis(header.timeout_ms).min(MAX_TIMEOUT);
        let responder = Responder::new(Arc::clone(self), peer, header.number);
        let receiver = self.served.read().get(topic).cloned();
        let former = || {
            self.withdrawn
                .read()
                .get(topic)
                .filter(|_| !responder.expects_reply())
                .cloned()
        };
        match receiver.or_else(former) {
            Some(receiver) => receiver(ReceiverEvent::Request(IncomingRequest {
                from,
                deadline,
                value,
                responder,
            })),
            None => responder.reject(Outcome::NotServed),
        }
    }

    /// Replies to a request from `peer`, or from this node. Number zero means that no reply is
    /// expected.
    pub(super) fn reply(
        &self,
        peer: Option<Origin>,
        number: u64,
        outcome: Outcome,
        value: Bytes,
        delivery: Delivery,
    ) {
        match peer {
            _ if number == 0 => {}
            Some(peer) => {
                let encoded = envelope::encode(&ReplyHeader { number, outcome });
                if let Err(TooLong { limit }) =
                    self.transport.reply(peer, &[&encoded, &value], delivery)
                {
                    self.reply(
                        Some(peer),
                        number,
                        Outcome::TooLarge {
                            bytes: value.len(),
                            limit,
                        },
                        Bytes::new(),
                        delivery,
                    );
                }
            }
            None => self
                .pending
                .lock()
                .handle_reply(number, &self.me, outcome, value),
        }
    }

    /// Cancels a pending request and frees its slot.
    pub(super) fn cancel(&self, number: u64) {
        self.pending.lock().cancel(number);
    }

    /// The number of this node's last request.
    pub fn last_request(&self) -> u64 {
        self.pending.lock().last_number
    }

    /// Whether this node's requests up to number `last` have finished and it has answered all other
    /// nodes' requests.
    pub fn has_finished(&self, last: u64) -> bool {
        self.unanswered.load(Ordering::Acquire) == 0
            && self
                .pending
                .lock()
                .oldest(Instant::now())
                .is_none_or(|oldest| oldest > last)
    }

    /// Fails all pending requests and unregisters all receivers. Called when the node leaves or
    /// stops.
    pub fn close(&self) {
        self.pending.lock().close();
        let served = [&self.served, &self.withdrawn].map(|it| std::mem::take(&mut *it.write()));
        // Drop outside the lock, as in `unregister`.
        drop(served);
    }
}

impl fmt::Debug for Dispatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exchange")
            .field("me", &self.me)
            .finish_non_exhaustive()
    }
}

/// Handle to a pending request. It counts towards `max_open_requests` until it is dropped, times
/// out, or has all its results.
#[derive(Debug)]
pub(super) struct RequestHandle {
    pub(super) dispatcher: Arc<Dispatcher>,
    pub(super) number: u64,
    pub(super) timeout: Duration,
    /// The target nodes, sorted by name.
    pub(super) nodes: Vec<NodeId>,
    pub(super) replies: UnboundedReceiver<super::pending::NodeReply>,
}

impl RequestHandle {
    /// Stops accepting replies. Those already received remain in the queue.
    pub(super) fn cancel(&mut self) {
        self.replies.close();
        self.dispatcher.cancel(self.number);
    }
}

impl Drop for RequestHandle {
    fn drop(&mut self) {
        self.cancel();
    }
}

/// A guard that keeps a name served on this node until it is dropped. Requests that arrived earlier
/// are still answered.
#[must_use = "the name is served until this is dropped"]
#[doc(alias = "HandlerGuard")]
pub struct Serving {
    pub(super) dispatcher: Arc<Dispatcher>,
    pub(super) name: Box<str>,
}

impl Serving {
    /// Removes this node from the name's nodes, but keeps receiving the one-way messages that are
    /// already on their way. The name can be served again at once.
    #[doc(hidden)] // for hosted actors
    pub fn withdraw(self) {
        let topic = topic_of(&self.name);
        let receiver = self.dispatcher.served.read().get(&topic).cloned();
        let previous = receiver.and_then(|it| self.dispatcher.withdrawn.write().insert(topic, it));
        // Drop outside the lock, as in `unregister`.
        drop(previous);
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.dispatcher.unregister(&self.name);
    }
}

impl fmt::Debug for Serving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Serving")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
