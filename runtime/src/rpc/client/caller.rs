//! Client side of the protocol: sends requests to one node and fails over to another.
//!
//! One task owns the connection. Until that task takes a call, the caller can still withdraw it at its deadline. Calls
//! are written in order. When the connection is lost, calls that were not completely written are resent to the next
//! node, ahead of later calls. All other pending calls fail with an unknown outcome.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::{ClientDialer, ClusterKey, Connected, KeyMode, Keyring, World};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};

use super::connection::{Conversation, End, Mark};
use super::envelope::{Answer, Failure, Outcome, Question};
use super::{ClientError, MAX_OPEN_REQUESTS};
use crate::rpc::envelope::{open, seal};

/// The number of unsent bytes at which the task stops taking calls.
const MAX_UNSENT_BYTES: usize = 1 << 20;

/// The maximum timeout. Longer ones are clamped so that a deadline cannot overflow the clock.
const LONGEST_WAIT: Duration = Duration::from_hours(24 * 365);

/// Sends requests to a cluster. The connection ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Caller {
    /// Unbounded, because each queued call has a waiting caller. A full bounded channel could reorder calls.
    calls: mpsc::UnboundedSender<Call>,
    standing: Arc<Mutex<Standing>>,
    then: Arc<Mutex<Then>>,
    /// Set when the connection has ended and the client will not reconnect.
    ended: watch::Receiver<Option<ClientError>>,
}

/// What a client does when its connection is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Then {
    /// Fail over to the next node.
    GoOn,
    /// If the node left gracefully, try once to connect to another node. Otherwise, or if that fails, stop.
    FollowGoodbye,
    /// Stop, because the client has state on that node.
    End,
}

/// A client's connection status.
#[derive(Debug, Clone, Default)]
pub(crate) struct Standing {
    /// The node that it is connected to.
    pub(crate) node: Option<String>,
    /// The addresses that failed during the last connection attempt, each with its error message.
    pub(crate) failed: Vec<(String, String)>,
}

#[derive(Debug)]
struct Call {
    name: &'static str,
    value: Bytes,
    deadline: Instant,
    /// Set by the task when it takes the call, or by the caller at its deadline. The first to set it wins.
    is_taken: Arc<AtomicBool>,
    reply: oneshot::Sender<Result<Bytes, ClientError>>,
}

impl Caller {
    /// Connects to the first of these nodes that accepts the client.
    pub(crate) async fn connect(
        cluster: &str,
        key: Option<ClusterKey>,
        nodes: Vec<String>,
        then: Then,
    ) -> Result<Self, ClientError> {
        // Cannot fail: a keyring with exactly one key is valid.
        let keyring = key.and_then(|key| Keyring::new(vec![key], KeyMode::Require).ok());
        let world = World::real().sealed(keyring.as_ref(), cluster);
        let mut dialer = ClientDialer::new(world, cluster.to_owned(), nodes);
        let (mut connected, failed) = dialer.search().await;
        // A node that is still waiting for its cluster is useless to an emitter, but a console can ask it why it waits.
        if connected.is_none() && then != Then::GoOn {
            connected = dialer.search_waiting().await;
        }
        let Some(connected) = connected else { return Err(ClientError::NoNode { tried: failed }) };
        let standing = Arc::new(Mutex::new(Standing { node: Some(connected.node.to_string()), failed }));
        let (calls, queued) = mpsc::unbounded_channel();
        let (end, ended) = watch::channel(None);
        let then = Arc::new(Mutex::new(then));
        let task = Task {
            dialer,
            queued,
            waiting: VecDeque::new(),
            standing: Arc::clone(&standing),
            then: Arc::clone(&then),
            end,
        };
        tokio::spawn(task.run(connected));
        Ok(Self { calls, standing, then, ended })
    }

    /// Waits until the connection has ended and the client will not reconnect.
    pub(crate) async fn ended(&self) -> ClientError {
        let mut ended = self.ended.clone();
        let _ = ended.wait_for(Option::is_some).await;
        self.end()
    }

    /// Disables failover, so that the client ends with its current connection.
    pub(crate) fn stay(&self) {
        *self.then.lock() = Then::End;
    }

    fn end(&self) -> ClientError {
        self.ended.borrow().clone().unwrap_or(ClientError::Closed)
    }

    pub(crate) fn standing(&self) -> Standing {
        self.standing.lock().clone()
    }

    /// Sends a request and waits for its reply.
    pub(crate) async fn call(&self, name: &'static str, value: Bytes, within: Duration) -> Result<Bytes, ClientError> {
        let deadline = Instant::now() + within.min(LONGEST_WAIT);
        let is_taken = Arc::new(AtomicBool::new(false));
        let (reply, replied) = oneshot::channel();
        let call = Call { name, value, deadline, is_taken: Arc::clone(&is_taken), reply };
        // If the task has ended, the call is dropped and the receiver below reports it.
        let _ = self.calls.send(call);
        match timeout_at(deadline, replied).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(_)) => Err(self.end()),
            Err(_) if is_taken.swap(true, Ordering::AcqRel) => Err(ClientError::DeadlineOver { within }),
            Err(_) => Err(ClientError::NotSent { within, tried: self.standing().failed }),
        }
    }
}

struct Task {
    dialer: ClientDialer,
    queued: mpsc::UnboundedReceiver<Call>,
    /// Calls waiting for a connection. They are sent before those in `queued`.
    waiting: VecDeque<Call>,
    standing: Arc<Mutex<Standing>>,
    then: Arc<Mutex<Then>>,
    end: watch::Sender<Option<ClientError>>,
}

impl Task {
    /// Runs until the last handle is dropped.
    async fn run(mut self, mut connected: Connected) {
        loop {
            let node = connected.node.to_string();
            let conversation = Conversation::new(connected.stream, connected.max_frame_bytes, usize::MAX);
            let mut line = Line {
                node,
                conversation,
                max_frame_bytes: connected.max_frame_bytes,
                open: BTreeMap::new(),
                last: 0,
                is_ending: false,
            };
            let Err(end) = line.talk(&mut self.waiting, &mut self.queued).await else { return };
            tracing::debug!(node = line.node, "the connection to {} ended: {end}", line.node);
            self.standing.lock().node = None;
            let (then, is_goodbye) = (*self.then.lock(), line.is_ending);
            let ended = ClientError::Ended { node: line.node.clone(), reason: end.to_string() };
            line.give_back(&end, &mut self.waiting);
            let next = match then {
                Then::GoOn => self.find().await,
                Then::FollowGoodbye if is_goodbye => self.dialer.search().await.0,
                Then::FollowGoodbye | Then::End => None,
            };
            let Some(next) = next else { return drop(self.end.send_replace(Some(ended))) };
            connected = next;
        }
    }

    /// Reconnects until a node accepts the client. Returns `None` if the client has been dropped.
    async fn find(&mut self) -> Option<Connected> {
        loop {
            let (connected, failed) = self.dialer.search().await;
            let node = connected.as_ref().map(|connected| connected.node.to_string());
            *self.standing.lock() = Standing { node, failed };
            if connected.is_some() {
                return connected;
            }
            while let Ok(call) = self.queued.try_recv() {
                self.waiting.push_back(call);
            }
            self.waiting.retain(|call| !call.reply.is_closed());
            if self.queued.is_closed() {
                return None;
            }
            self.dialer.pause().await;
        }
    }
}

/// The connection to one node and its pending calls.
struct Line {
    node: String,
    conversation: Conversation,
    max_frame_bytes: usize,
    open: BTreeMap<u64, (Call, Mark)>,
    last: u64,
    /// Whether the node is leaving. It answers the requests that it has received, and no more are sent.
    is_ending: bool,
}

impl Line {
    /// Sends calls and dispatches replies. Returns `Ok` when the client has been dropped.
    async fn talk(
        &mut self,
        waiting: &mut VecDeque<Call>,
        queued: &mut mpsc::UnboundedReceiver<Call>,
    ) -> Result<(), End> {
        loop {
            if self.is_ending && self.open.is_empty() {
                return Err(End::Goodbye);
            }
            let has_room =
                !self.is_ending && self.open.len() < MAX_OPEN_REQUESTS && self.conversation.unsent() < MAX_UNSENT_BYTES;
            if has_room && let Some(call) = waiting.pop_front() {
                self.begin(call);
                continue;
            }
            tokio::select! {
                biased;
                heard = self.conversation.hear() => match heard? {
                    Some(reply) => self.end(&reply)?,
                    None => self.is_ending = true,
                },
                call = queued.recv(), if has_room => match call {
                    Some(call) => self.begin(call),
                    None => return Ok(()),
                },
            }
        }
    }

    fn begin(&mut self, call: Call) {
        if call.reply.is_closed() || call.is_taken.swap(true, Ordering::AcqRel) {
            return;
        }
        self.last += 1;
        let within = call.deadline.saturating_duration_since(Instant::now());
        let within_ms = within.as_micros().div_ceil(1000) as u64;
        let head = seal(&Question { number: self.last, within_ms, name: call.name.to_owned() });
        // The class byte counts too.
        let bytes = 1 + head.len() + call.value.len();
        if bytes > self.max_frame_bytes {
            let (node, limit) = (self.node.clone(), self.max_frame_bytes);
            let _ = call.reply.send(Err(ClientError::TooLarge { node, bytes, limit }));
            return;
        }
        let mark = self.conversation.say(&[&head, &call.value]);
        self.open.insert(self.last, (call, mark));
    }

    fn end(&mut self, message: &Bytes) -> Result<(), End> {
        let (Answer { number, outcome }, value) =
            open(message).map_err(|error| End::Garbage(format!("its reply could not be decoded: {error}")))?;
        if let Some((call, _)) = self.open.remove(&number) {
            let node = self.node.clone();
            // The caller may have stopped waiting.
            let _ = call.reply.send(match outcome {
                Outcome::Value => Ok(value),
                Outcome::Failed(Failure::Refused { reason }) => Err(ClientError::Refused { node, reason }),
                Outcome::Failed(Failure::Unconfirmed { reason }) => Err(ClientError::Unconfirmed { node, reason }),
            });
        }
        Ok(())
    }

    /// After a disconnect, requeues the calls that the node cannot have received and fails the others.
    fn give_back(self, end: &End, waiting: &mut VecDeque<Call>) {
        let mut unsent = Vec::new();
        for (call, mark) in self.open.into_values() {
            if self.conversation.has_sent(mark) {
                let (node, reason) = (self.node.clone(), end.to_string());
                let _ = call.reply.send(Err(ClientError::Lost { node, reason }));
            } else {
                call.is_taken.store(false, Ordering::Release);
                unsent.push(call);
            }
        }
        for call in unsent.into_iter().rev() {
            waiting.push_front(call);
        }
    }
}
