//! Request dispatcher: a node's pending requests and the names that it serves.
//!
//! Incoming messages are dispatched immediately and in order on the node's thread: a reply to the waiting task, a
//! request to the receiver registered for its name. A receiver must return quickly, because it blocks the node. It is
//! called with no lock held, so it may send requests and replies. A request to the local node bypasses the network, and
//! its receiver runs on the caller's thread.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc::UnboundedReceiver;
use headcount_cluster::codec::CodecError;
use headcount_cluster::{NodeId, Origin};
use headcount_presence::pubsub::direct::Arrival;
use headcount_presence::{Error, Limits};
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use super::envelope::{self, Answer, Outcome, Question, REPLIES, topic_of};
use super::incoming::{Incoming, Owed};
use super::pending::Open;
use super::transport::{Carrier, To, TooLong};
use super::{RequestError, ServeError};

/// The maximum timeout. Longer ones are clamped so that a deadline cannot overflow the clock.
const LONGEST_WAIT: Duration = Duration::from_hours(24 * 365);

/// The callback that receives the requests for a name.
pub(crate) type Receiver = Arc<dyn Fn(Heard) + Send + Sync>;

/// An event passed to a receiver.
#[derive(Debug)]
pub(crate) enum Heard {
    Request(Incoming),
    /// An unknown number of requests from other nodes may have been lost at this point.
    Gap,
}

/// A node's request dispatcher.
pub(crate) struct Exchange {
    me: NodeId,
    carrier: Arc<dyn Carrier>,
    limits: Limits,
    open: Mutex<Open>,
    /// The number of requests from other nodes that this node has not answered yet.
    pub(super) owed: AtomicUsize,
    /// The receivers, by topic.
    served: RwLock<BTreeMap<Vec<u8>, Receiver>>,
}

impl Exchange {
    /// Creates the dispatcher of the node `me`.
    pub(crate) fn new(me: NodeId, limits: Limits, carrier: Arc<dyn Carrier>) -> Arc<Self> {
        Arc::new(Self {
            me,
            carrier,
            limits,
            open: Mutex::default(),
            owed: AtomicUsize::new(0),
            served: RwLock::default(),
        })
    }

    /// The configured limits.
    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Sends a request and returns the handle that receives its replies.
    ///
    /// # Errors
    /// [`RequestError::TooManyOpen`], [`RequestError::Closed`]; nothing was sent.
    pub(super) fn ask(
        self: &Arc<Self>,
        to: To,
        name: &str,
        value: Bytes,
        within: Duration,
    ) -> Result<Asking, RequestError> {
        let (topic, within) = (topic_of(name), within.min(LONGEST_WAIT));
        let (to, asks_itself) = self.without_me(to, &topic);
        let (number, replies) = self.open.lock().begin(name, self.limits.max_open_requests)?;
        let question = Question { number, within_ms: within.as_micros().div_ceil(1000) as u64 };
        let head = envelope::seal(&question);
        // Hold the lock until the target nodes are recorded, because a reply may arrive immediately.
        let mut open = self.open.lock();
        let posted = self.carrier.ask(&to, name, &topic, &[&head, &value]);
        let here = asks_itself.then(|| (self.me.clone(), Ok(None)));
        let mut asked: Vec<_> =
            posted.nodes.into_iter().map(|(node, sent)| (node, sent.map(Some))).chain(here).collect();
        asked.sort_by(|a, b| a.0.cmp(&b.0));
        let nodes = asked.iter().map(|(node, _)| node.clone()).collect();
        open.sent(number, asked);
        drop(open);
        drop(posted.sending);
        if asks_itself {
            self.receive(self.me.clone(), None, &topic, question, value);
        }
        Ok(Asking { exchange: Arc::clone(self), number, within, nodes, replies })
    }

    /// Sends a one-way message to other nodes, ordered with this node's requests. `value` is a list of parts to
    /// concatenate. The message is dropped for a node that has no link or is congested, and drops are counted.
    pub(crate) fn tell(&self, to: &To, name: &str, value: &[&[u8]]) {
        if matches!(to, To::Nodes(nodes) if nodes.is_empty()) {
            return;
        }
        let question = envelope::seal(&Question { number: 0, within_ms: LONGEST_WAIT.as_millis() as u64 });
        let parts: Vec<&[u8]> = std::iter::once(&question[..]).chain(value.iter().copied()).collect();
        let topic = topic_of(name);
        self.carrier.ask(to, name, &topic, &parts);
    }

    /// Delivers a one-way message to the local receiver.
    pub(crate) fn tell_itself(self: &Arc<Self>, name: &str, value: Bytes) {
        self.receive(self.me.clone(), None, &topic_of(name), Question { number: 0, within_ms: u64::MAX }, value);
    }

    /// The other nodes that serve `name`, sorted.
    pub(crate) fn others(&self, name: &str) -> Vec<NodeId> {
        self.carrier.nodes(&topic_of(name))
    }

    /// Removes this node from the targets and returns whether it was one of them.
    fn without_me(&self, to: To, topic: &[u8]) -> (To, bool) {
        match to {
            To::All => (To::All, self.served.read().contains_key(topic)),
            To::Nodes(mut nodes) => {
                nodes.sort();
                nodes.dedup();
                let me = nodes.binary_search(&self.me).map(|place| nodes.remove(place));
                (To::Nodes(nodes), me.is_ok())
            }
        }
    }

    /// All nodes that serve `name`, sorted.
    pub(super) fn nodes(&self, name: &str) -> Vec<NodeId> {
        let topic = topic_of(name);
        let here = self.served.read().contains_key(&topic).then(|| self.me.clone());
        let mut nodes: Vec<NodeId> = self.carrier.nodes(&topic).into_iter().chain(here).collect();
        nodes.sort();
        nodes
    }

    /// Registers `receiver` for the requests to `name`.
    ///
    /// # Errors
    /// [`ServeError`]; the receiver is not registered.
    pub(crate) async fn serve(self: &Arc<Self>, name: &str, receiver: Receiver) -> Result<Serving, ServeError> {
        let serving = self.claim(name, receiver)?;
        match self.carrier.serve(name).await {
            Ok(()) => Ok(serving),
            Err(Error::TooLarge { limit, .. }) => {
                let before = topic_of("").len();
                Err(ServeError::NameTooLong { bytes: name.len(), limit: limit.saturating_sub(before) })
            }
            Err(_) => Err(ServeError::Closed),
        }
    }

    fn claim(self: &Arc<Self>, name: &str, receiver: Receiver) -> Result<Serving, ServeError> {
        let mut served = self.served.write();
        let topic = topic_of(name);
        if served.contains_key(&topic) {
            return Err(ServeError::AlreadyServed { name: name.to_owned() });
        }
        served.insert(topic, receiver);
        Ok(Serving { exchange: Arc::clone(self), name: name.into() })
    }

    pub(super) fn end_serving(&self, name: &str) {
        self.carrier.end_serving(name);
        let receiver = self.served.write().remove(&topic_of(name));
        // Drop outside the lock: a receiver may own handles whose destructors call back into the dispatcher.
        drop(receiver);
    }

    /// Dispatches a message or event from other nodes.
    pub(crate) fn hear(self: &Arc<Self>, arrival: Arrival) {
        match arrival {
            Arrival::Lost { peer, losses } => self.open.lock().lose(peer, losses),
            Arrival::Gap => self.hear_gap(),
            Arrival::Message { node, from, topic, payload } => {
                let understood = if topic == REPLIES {
                    self.take_reply(&node, &payload)
                } else {
                    let opened = envelope::open(&payload);
                    opened.map(|(question, value)| self.receive(node.clone(), Some(from), &topic, question, value))
                };
                if let Err(error) = understood {
                    tracing::warn!(peer = %node, topic = %topic.escape_ascii(), "a request or reply from {node} was \
                        ignored: {error}");
                }
            }
        }
    }

    /// Notifies every receiver that requests may have been lost.
    pub(crate) fn hear_gap(&self) {
        let receivers: Vec<Receiver> = self.served.read().values().cloned().collect();
        for receiver in receivers {
            receiver(Heard::Gap);
        }
    }

    fn take_reply(&self, node: &NodeId, payload: &Bytes) -> Result<(), CodecError> {
        let (Answer { number, outcome }, value) = envelope::open(payload)?;
        self.open.lock().answer(number, node, outcome, value);
        Ok(())
    }

    /// Passes a request from `peer`, or from this node, to the receiver of its topic.
    fn receive(self: &Arc<Self>, from: NodeId, peer: Option<Origin>, topic: &[u8], question: Question, value: Bytes) {
        let deadline = Instant::now() + Duration::from_millis(question.within_ms).min(LONGEST_WAIT);
        let owed = Owed::new(Arc::clone(self), peer, question.number);
        let receiver = self.served.read().get(topic).cloned();
        match receiver {
            Some(receiver) => receiver(Heard::Request(Incoming { from, deadline, value, owed })),
            None => owed.refuse(Outcome::NotServed),
        }
    }

    /// Replies to a request from `peer`, or from this node. Number zero means that no reply is expected.
    pub(super) fn reply(&self, peer: Option<Origin>, number: u64, outcome: Outcome, value: Bytes) {
        match peer {
            _ if number == 0 => {}
            Some(peer) => {
                let head = envelope::seal(&Answer { number, outcome });
                if let Err(TooLong { limit }) = self.carrier.reply(peer, &[&head, &value]) {
                    self.reply(Some(peer), number, Outcome::TooLarge { bytes: value.len(), limit }, Bytes::new());
                }
            }
            None => self.open.lock().answer(number, &self.me, outcome, value),
        }
    }

    /// Cancels a pending request and frees its slot.
    pub(super) fn give_up(&self, number: u64) {
        self.open.lock().give_up(number);
    }

    /// The number of this node's last request.
    pub(crate) fn last_request(&self) -> u64 {
        self.open.lock().last
    }

    /// Whether this node's requests up to number `last` have finished and it has answered all other nodes' requests.
    pub(crate) fn has_finished(&self, last: u64) -> bool {
        self.owed.load(Ordering::Acquire) == 0 && self.open.lock().oldest().is_none_or(|oldest| oldest > last)
    }

    /// Fails all pending requests and unregisters all receivers. Called when the node leaves or stops.
    pub(crate) fn close(&self) {
        self.open.lock().close();
        let served = std::mem::take(&mut *self.served.write());
        // Drop outside the lock, as in `unregister`.
        drop(served);
    }
}

impl fmt::Debug for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exchange").field("me", &self.me).finish_non_exhaustive()
    }
}

/// Handle to a pending request. It counts towards `max_open_requests` until it is dropped or all results have arrived.
#[derive(Debug)]
pub(super) struct Asking {
    pub(super) exchange: Arc<Exchange>,
    pub(super) number: u64,
    pub(super) within: Duration,
    /// The target nodes, sorted by name.
    pub(super) nodes: Vec<NodeId>,
    pub(super) replies: UnboundedReceiver<super::pending::Reply>,
}

impl Asking {
    /// Stops accepting replies. Those already received remain in the queue.
    pub(super) fn give_up(&mut self) {
        self.replies.close();
        self.exchange.give_up(self.number);
    }
}

impl Drop for Asking {
    fn drop(&mut self) {
        self.give_up();
    }
}

/// A guard that keeps a name served on this node until it is dropped. Requests that arrived earlier are still answered.
#[must_use = "the name is served until this is dropped"]
#[doc(alias = "HandlerGuard")]
pub struct Serving {
    pub(super) exchange: Arc<Exchange>,
    pub(super) name: Box<str>,
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.exchange.end_serving(&self.name);
    }
}

impl fmt::Debug for Serving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Serving").field("name", &self.name).finish_non_exhaustive()
    }
}
