//! Client side of the protocol: sends requests to one node and fails over to another.
//!
//! One task owns the connection. If a call reaches its deadline before that task has taken it from
//! the queue, the caller withdraws the call and it is never sent. Calls are written in order. When
//! the connection is lost, calls that were not completely written are resent to the next node,
//! ahead of later calls. All other pending calls fail with an unknown outcome.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::platform::executor::{self, timeout_at};
use headcount_cluster::{ClientDialer, ClusterKey, KeyMode, Keyring, NodeConnection, World};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::connection::{ClientConnection, CloseReason, StreamOffset};
use super::envelope::{ClientFailure, ClientOutcome, ClientReplyHeader, ClientRequestHeader};
use super::{ClientError, MAX_OPEN_REQUESTS};
use crate::envelope::{decode, encode};

/// The number of unsent bytes at which the task stops taking calls.
const MAX_UNSENT_BYTES: usize = 1 << 20;

/// The maximum timeout. Longer ones are clamped so that a deadline cannot overflow the clock.
const MAX_TIMEOUT: Duration = Duration::from_hours(24 * 365);

/// Sends requests to a cluster. The connection ends when this is dropped.
#[derive(Debug)]
pub struct RpcClient {
    /// Unbounded, because each queued call has a waiting caller. A full bounded channel could
    /// reorder calls.
    calls: mpsc::UnboundedSender<ClientCall>,
    status: Arc<Mutex<ClientStatus>>,
    failover: Arc<Mutex<FailoverPolicy>>,
    /// Set when the connection has ended and the client will not reconnect.
    ended: watch::Receiver<Option<ClientError>>,
}

/// What a client does when its connection is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailoverPolicy {
    /// Fail over to the next node.
    Always,
    /// If the node left gracefully, try once to connect to another node. Otherwise, or if that
    /// fails, stop.
    OnLeave,
    /// Stop, because the client has state on that node.
    Never,
}

/// A client's connection status.
#[derive(Debug, Clone, Default)]
pub struct ClientStatus {
    /// The node that it is connected to.
    pub node: Option<String>,
    /// The addresses that failed during the last connection attempt, each with its error message.
    pub failed: Vec<(String, String)>,
}

#[derive(Debug)]
struct ClientCall {
    name: &'static str,
    value: Bytes,
    deadline: Instant,
    /// Set by the task when it takes the call, or by the caller at its deadline. The first to set
    /// it wins.
    is_taken: Arc<AtomicBool>,
    reply: oneshot::Sender<Result<Bytes, ClientError>>,
}

impl RpcClient {
    /// Connects to the first of these nodes that accepts the client.
    pub async fn connect(
        cluster: &str,
        key: Option<ClusterKey>,
        nodes: Vec<String>,
        failover: FailoverPolicy,
    ) -> Result<Self, ClientError> {
        // Cannot fail: a keyring with exactly one key is valid.
        let keyring = key.and_then(|key| Keyring::new(vec![key], KeyMode::Require).ok());
        let world = World::real().encrypted(keyring.as_ref(), cluster);
        let mut dialer = ClientDialer::new(world, cluster.to_owned(), nodes);
        let (mut connected, failed) = executor::with_runtime(Box::pin(dialer.connect_any())).await;
        // A node that is still waiting for its cluster is useless to an emitter, but a console can
        // ask it why it waits.
        if connected.is_none() && failover != FailoverPolicy::Always {
            connected = executor::with_runtime(Box::pin(dialer.connect_as_operator())).await;
        }
        let Some(connected) = connected else {
            return Err(ClientError::NoNode { tried: failed });
        };
        let status = Arc::new(Mutex::new(ClientStatus {
            node: Some(connected.node.to_string()),
            failed,
        }));
        let (calls, queued) = mpsc::unbounded_channel();
        let (end, ended) = watch::channel(None);
        let failover = Arc::new(Mutex::new(failover));
        let task = ClientTask {
            dialer,
            queued,
            waiting: VecDeque::new(),
            status: Arc::clone(&status),
            failover: Arc::clone(&failover),
            end,
        };
        executor::spawn(task.run(connected));
        Ok(Self {
            calls,
            status,
            failover,
            ended,
        })
    }

    /// Waits until the connection has ended and the client will not reconnect.
    pub async fn ended(&self) -> ClientError {
        let mut ended = self.ended.clone();
        let _ = ended.wait_for(Option::is_some).await;
        self.end_error()
    }

    /// Disables failover, so that the client ends with its current connection.
    pub fn disable_failover(&self) {
        *self.failover.lock() = FailoverPolicy::Never;
    }

    fn end_error(&self) -> ClientError {
        self.ended.borrow().clone().unwrap_or(ClientError::Closed)
    }

    /// Whether the client is connected, and to which node.
    pub fn status(&self) -> ClientStatus {
        self.status.lock().clone()
    }

    /// Sends a request and waits for its reply.
    pub async fn call(
        &self,
        name: &'static str,
        value: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, ClientError> {
        let deadline = Instant::now() + timeout.min(MAX_TIMEOUT);
        let is_taken = Arc::new(AtomicBool::new(false));
        let (reply, replied) = oneshot::channel();
        let call = ClientCall {
            name,
            value,
            deadline,
            is_taken: Arc::clone(&is_taken),
            reply,
        };
        // If the task has ended, the call is dropped and the receiver below reports it.
        let _ = self.calls.send(call);
        match timeout_at(deadline, replied).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(_)) => Err(self.end_error()),
            Err(_) if is_taken.swap(true, Ordering::AcqRel) => {
                Err(ClientError::DeadlineOver { within: timeout })
            }
            Err(_) => Err(ClientError::NotSent {
                within: timeout,
                tried: self.status().failed,
            }),
        }
    }
}

struct ClientTask {
    dialer: ClientDialer,
    queued: mpsc::UnboundedReceiver<ClientCall>,
    /// Calls waiting for a connection. They are sent before those in `queued`.
    waiting: VecDeque<ClientCall>,
    status: Arc<Mutex<ClientStatus>>,
    failover: Arc<Mutex<FailoverPolicy>>,
    end: watch::Sender<Option<ClientError>>,
}

impl ClientTask {
    /// Runs until the last handle is dropped.
    async fn run(mut self, mut connected: NodeConnection) {
        loop {
            let node = connected.node.to_string();
            let connection =
                ClientConnection::new(connected.stream, connected.max_frame_bytes, usize::MAX);
            let mut active = ActiveConnection {
                node,
                connection,
                max_frame_bytes: connected.max_frame_bytes,
                pending: BTreeMap::new(),
                last_number: 0,
                is_draining: false,
            };
            let Err(end) = active.run(&mut self.waiting, &mut self.queued).await else {
                return;
            };
            tracing::debug!(
                node = active.node,
                "the connection to {} ended: {end}",
                active.node
            );
            self.status.lock().node = None;
            let (failover, is_leave) = (*self.failover.lock(), active.is_draining);
            let ended = ClientError::Ended {
                node: active.node.clone(),
                reason: end.to_string(),
            };
            active.requeue_unsent(&end, &mut self.waiting);
            let next = match failover {
                FailoverPolicy::Always => self.reconnect().await,
                FailoverPolicy::OnLeave if is_leave => self.dialer.connect_any().await.0,
                FailoverPolicy::OnLeave | FailoverPolicy::Never => None,
            };
            let Some(next) = next else {
                return drop(self.end.send_replace(Some(ended)));
            };
            connected = next;
        }
    }

    /// Reconnects until a node accepts the client. Returns `None` if the client has been dropped.
    async fn reconnect(&mut self) -> Option<NodeConnection> {
        loop {
            let (connected, failed) = self.dialer.connect_any().await;
            let node = connected
                .as_ref()
                .map(|connected| connected.node.to_string());
            *self.status.lock() = ClientStatus { node, failed };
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
            self.dialer.back_off().await;
        }
    }
}

/// The connection to one node and its pending calls.
struct ActiveConnection {
    node: String,
    connection: ClientConnection,
    max_frame_bytes: usize,
    pending: BTreeMap<u64, (ClientCall, StreamOffset)>,
    last_number: u64,
    /// Whether the node is leaving. It answers the requests that it has received, and no more are
    /// sent.
    is_draining: bool,
}

impl ActiveConnection {
    /// Sends calls and dispatches replies. Returns `Ok` when the client has been dropped.
    async fn run(
        &mut self,
        waiting: &mut VecDeque<ClientCall>,
        queued: &mut mpsc::UnboundedReceiver<ClientCall>,
    ) -> Result<(), CloseReason> {
        loop {
            if self.is_draining && self.pending.is_empty() {
                return Err(CloseReason::Leave);
            }
            let has_capacity = !self.is_draining
                && self.pending.len() < MAX_OPEN_REQUESTS
                && self.connection.unsent() < MAX_UNSENT_BYTES;
            if has_capacity && let Some(call) = waiting.pop_front() {
                self.send_call(call);
                continue;
            }
            tokio::select! {
                biased;
                received = self.connection.recv() => match received? {
                    Some(reply) => self.handle_reply(&reply)?,
                    None => self.is_draining = true,
                },
                call = queued.recv(), if has_capacity => match call {
                    Some(call) => self.send_call(call),
                    None => return Ok(()),
                },
            }
        }
    }

    fn send_call(&mut self, call: ClientCall) {
        if call.reply.is_closed() || call.is_taken.swap(true, Ordering::AcqRel) {
            return;
        }
        self.last_number += 1;
        let timeout = call.deadline.saturating_duration_since(Instant::now());
        let timeout_ms = timeout.as_micros().div_ceil(1000) as u64;
        let header = encode(&ClientRequestHeader {
            number: self.last_number,
            timeout_ms,
            name: call.name.to_owned(),
        });
        // The class byte counts too.
        let bytes = 1 + header.len() + call.value.len();
        if bytes > self.max_frame_bytes {
            let (node, limit) = (self.node.clone(), self.max_frame_bytes);
            let _ = call
                .reply
                .send(Err(ClientError::TooLarge { node, bytes, limit }));
            return;
        }
        let offset = self.connection.send(&[&header, &call.value]);
        self.pending.insert(self.last_number, (call, offset));
    }

    fn handle_reply(&mut self, message: &Bytes) -> Result<(), CloseReason> {
        let (ClientReplyHeader { number, outcome }, value) = decode(message).map_err(|error| {
            CloseReason::Protocol(format!("its reply could not be decoded: {error}"))
        })?;
        if let Some((call, _)) = self.pending.remove(&number) {
            let node = self.node.clone();
            // The caller may have stopped waiting.
            let _ = call.reply.send(match outcome {
                ClientOutcome::Value => Ok(value),
                ClientOutcome::Failed(ClientFailure::Refused { reason }) => {
                    Err(ClientError::Refused { node, reason })
                }
                ClientOutcome::Failed(ClientFailure::Unconfirmed { reason }) => {
                    Err(ClientError::Unconfirmed { node, reason })
                }
            });
        }
        Ok(())
    }

    /// After a disconnect, requeues the calls that the node cannot have received and fails the
    /// others.
    fn requeue_unsent(self, end: &CloseReason, waiting: &mut VecDeque<ClientCall>) {
        let mut unsent = Vec::new();
        for (call, offset) in self.pending.into_values() {
            if self.connection.has_sent(offset) {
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
