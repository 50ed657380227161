//! Request transport over Redis pub/sub, and discovery of the request names that each node serves.
//!
//! There is one broadcast topic and one topic for each node. One task publishes and one connection
//! receives, so a node's messages arrive in order across topics. When a node starts serving a name,
//! it broadcasts all the names that it serves, and every other node replies with its own. Nodes
//! thus discover each other without storing anything in Redis. They detect failed nodes through the
//! leases.
//!
//! Messages are lost if publishing fails or while the subscriber connection is down. Invariant: a
//! node that may have missed a message is notified of a gap before it receives the next one, and
//! also if there is no next one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use headcount_cluster::platform::executor::{self, timeout};
use headcount_cluster::{NodeId, Origin, WallMs};
use headcount_presence::Error;
use headcount_presence::api::handle::PeerWait;
use headcount_presence::pubsub::direct::{DirectEvent, LossCount, Reach, Route};
use headcount_presence::pubsub::{Delivery, QueueBudget};
use headcount_presence::types::reserved_keys::{BROADCAST_TOPIC, NODE_TOPIC_PREFIX, REPLY_TOPIC};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::promptness::Promptness;
use crate::backend::Backend;
use crate::background_writes::Position;
use crate::connections::command_connection::ReconnectBackoff;
use crate::connections::reply;
use crate::error::RedisFault;
use crate::ownership::members::RedisMembers;

use headcount_cluster::MemberState;
use headcount_rpc::envelope::{self, topic_of};
use headcount_rpc::transport::{InFlight, Recipients, SendReport, TooLong, Transport};
use headcount_rpc::{Dispatcher, RequestError};

/// The maximum number of messages published in one pipeline.
const MAX_PUBLISH_BATCH: usize = 256;

/// How long a reply may take before its node is probed, so that most requests need no probe.
const PROBE_DELAY: Duration = Duration::from_millis(50);

/// The round of an announcement after a gap. It supersedes all others, which may have been lost.
const ROUND_AFTER_GAP: u64 = u64::MAX;

/// The header of a message. Variants are encoded by position: append, never reorder.
#[derive(Debug, Serialize, Deserialize)]
struct MessageHeader {
    node: NodeId,
    /// Chosen at random when the node starts.
    origin: Origin,
    kind: MessageKind,
}

#[derive(Debug, Serialize, Deserialize)]
enum MessageKind {
    /// A request or reply on this topic follows.
    Data { topic: Vec<u8> },
    /// Messages from the sender were lost.
    Gap,
    /// All topics that the sender serves. It expects replies tagged with `round`, unless that is
    /// zero.
    Announce {
        topics: BTreeSet<Vec<u8>>,
        round: u64,
    },
    /// The reply to `Announce`, with all topics that the sender serves.
    AnnounceReply {
        topics: BTreeSet<Vec<u8>>,
        round: u64,
    },
    /// The sender is leaving.
    Leave,
}

/// A message waiting to be published.
struct Outgoing {
    topic: Vec<u8>,
    payload: Vec<u8>,
    /// It is published after the background writes before this position.
    position: Position,
    /// Receives the number of subscribers that got the message.
    on_published: Option<oneshot::Sender<usize>>,
}

#[derive(Debug)]
struct Peer {
    origin: Origin,
    topics: BTreeSet<Vec<u8>>,
    promptness: Promptness,
}

#[derive(Debug, Default)]
struct DiscoveryState {
    /// The topics that this node serves.
    local_topics: BTreeSet<Vec<u8>>,
    peers: BTreeMap<NodeId, Peer>,
    /// The announcements that are waiting for replies, by round.
    rounds: BTreeMap<u64, mpsc::UnboundedSender<NodeId>>,
    last_round: u64,
}

/// State shared with the publishing task.
#[derive(Debug, Default)]
struct PublisherState {
    bytes: AtomicUsize,
    /// Whether the queue ends with a gap, which then also covers further dropped messages.
    ends_with_gap: AtomicBool,
}

/// One node's transport.
pub(crate) struct RedisTransport {
    me: NodeId,
    origin: Origin,
    backend: Arc<Backend>,
    dispatcher: OnceLock<Weak<Dispatcher>>,
    directory: Mutex<DiscoveryState>,
    outbox: Arc<PublisherState>,
    queue: mpsc::UnboundedSender<Outgoing>,
    _publishing: AbortOnDropHandle<()>,
}

impl RedisTransport {
    /// Subscribes to messages from other nodes, and returns once it has discovered them.
    pub(crate) async fn start(me: NodeId, backend: &Arc<Backend>) -> (Arc<Self>, Arc<Dispatcher>) {
        let origin = Origin(crate::random());
        let (queue, queued) = mpsc::unbounded_channel();
        let outbox = Arc::<PublisherState>::default();
        let gap = envelope::encode(&MessageHeader {
            node: me.clone(),
            origin,
            kind: MessageKind::Gap,
        });
        let publisher = run_publisher(Arc::downgrade(backend), queued, Arc::clone(&outbox), gap);
        let publishing = AbortOnDropHandle::new(executor::spawn(publisher));
        let transport = Arc::new(Self {
            me: me.clone(),
            origin,
            backend: Arc::clone(backend),
            dispatcher: OnceLock::new(),
            directory: Mutex::default(),
            outbox,
            queue,
            _publishing: publishing,
        });
        let dispatcher = Dispatcher::new(
            me,
            backend.limits.clone(),
            Arc::clone(&transport) as Arc<dyn Transport>,
        );
        // Cannot fail: the transport was just created and nothing else sets this.
        let _ = transport.dispatcher.set(Arc::downgrade(&dispatcher));
        let weak = Arc::downgrade(&transport);
        let on_message = move |message: Option<Bytes>| {
            if let Some(transport) = weak.upgrade() {
                transport.receive(message);
            }
        };
        let listening = backend
            .topics
            .listen(
                vec![BROADCAST_TOPIC.to_vec(), node_topic(origin)],
                on_message,
                backend,
            )
            .await;
        match listening.and(transport.announce(PeerWait::Prompt).await) {
            Ok(()) => {}
            // Not fatal: an ACL may restrict topics, and a node without rooms or requests does not
            // need these.
            Err(error) => tracing::warn!(
                "this node cannot receive room packets or requests from other nodes: {error}"
            ),
        }
        (transport, dispatcher)
    }

    /// Tracks membership changes.
    pub(crate) async fn follow_members(transport: Weak<Self>, mut members: RedisMembers) {
        while let Some(event) = members.recv().await {
            let (Some(transport), Ok(node)) =
                (transport.upgrade(), NodeId::new(&event.member.name))
            else {
                continue;
            };
            let is_known = transport.directory.lock().peers.contains_key(&node);
            // The node may already have a new lease.
            let has_lease = members
                .current()
                .iter()
                .any(|(member, _)| member.name == event.member.name);
            match event.state {
                MemberState::Gone if !has_lease => transport.remove_peer(&node),
                // The node may have been forgotten after a long silence, so exchange served names
                // again.
                MemberState::Up if !is_known && node != transport.me => {
                    drop(transport.announce(PeerWait::Prompt).await);
                }
                _ => {}
            }
        }
    }

    /// Notifies the other nodes that this one is leaving.
    pub(crate) async fn announce_leave(&self) {
        let (on_published, published) = oneshot::channel();
        self.send(BROADCAST_TOPIC, MessageKind::Leave, &[], Some(on_published));
        // Nodes that miss the message find out through the lease.
        let _ = timeout(self.backend.timeouts.command, published).await;
    }

    /// Broadcasts the names that this node serves. Returns when all nodes have replied, or after
    /// the wait's timeout. An internal name does not wait for nodes that are overdue or have no lease.
    async fn announce(&self, wait: PeerWait) -> Result<(), Error> {
        self.backend.check_open()?;
        let (on_published, published) = oneshot::channel();
        let (reply_sender, mut replies) = mpsc::unbounded_channel();
        let mut deadlines = BTreeMap::new();
        {
            let mut directory = self.directory.lock();
            directory.last_round += 1;
            let round = directory.last_round;
            directory.rounds.retain(|_, waiting| !waiting.is_closed());
            directory.rounds.insert(round, reply_sender);
            for (node, peer) in &mut directory.peers {
                peer.promptness.handle_request(round, Instant::now());
                deadlines.extend(peer.promptness.deadline().map(|at| (node.clone(), at)));
            }
            self.send(
                BROADCAST_TOPIC,
                MessageKind::Announce {
                    topics: directory.local_topics.clone(),
                    round,
                },
                &[],
                Some(on_published),
            );
        }
        let skips = wait == PeerWait::Responsive && self.backend.limits.skips_overdue_peers();
        let all_replied = async {
            // The subscriber count includes this node.
            for _ in 1..published.await.unwrap_or(1) {
                let sender = match deadlines.values().max() {
                    _ if !skips => replies.recv().await,
                    Some(last) => executor::timeout_at(*last, replies.recv())
                        .await
                        .unwrap_or(None),
                    None => None,
                };
                let Some(node) = sender else { break };
                deadlines.remove(&node);
            }
        };
        if timeout(
            wait.timeout(self.backend.limits.subscribe_wait),
            all_replied,
        )
        .await
        .is_err()
        {
            tracing::debug!(
                "not every node confirmed in time that it knows which names this node serves"
            );
        }
        Ok(())
    }

    /// Makes sure that a node owes an answer. Returns when it is overdue, unless it is unknown.
    fn probe(&self, node: &NodeId) -> Option<Instant> {
        let directory = &mut *self.directory.lock();
        let peer = directory.peers.get_mut(node)?;
        if peer.promptness.deadline().is_none() {
            directory.last_round += 1;
            let round = directory.last_round;
            peer.promptness.handle_request(round, Instant::now());
            let topics = directory.local_topics.clone();
            self.send(
                &node_topic(peer.origin),
                MessageKind::Announce { topics, round },
                &[],
                None,
            );
        }
        peer.promptness.deadline()
    }

    /// Queues a message. Returns false if it was dropped.
    fn send(
        &self,
        topic: &[u8],
        kind: MessageKind,
        parts: &[&[u8]],
        on_published: Option<oneshot::Sender<usize>>,
    ) -> bool {
        let message = self.outgoing(topic, kind, parts, on_published);
        let queued_bytes = self.outbox.bytes.load(Ordering::Acquire);
        // An empty queue accepts a message of any length.
        let fits = queued_bytes == 0
            || queued_bytes + message.payload.len() <= self.backend.limits.peer_queue_bytes;
        let had_gap = self.outbox.ends_with_gap.swap(!fits, Ordering::AcqRel);
        if !fits && !had_gap {
            self.enqueue(self.outgoing(BROADCAST_TOPIC, MessageKind::Gap, &[], None));
        }
        fits && self.enqueue(message)
    }

    fn outgoing(
        &self,
        topic: &[u8],
        kind: MessageKind,
        parts: &[&[u8]],
        on_published: Option<oneshot::Sender<usize>>,
    ) -> Outgoing {
        let position = match kind {
            MessageKind::Data { .. } | MessageKind::Gap => {
                self.backend.background_writes.position()
            }
            MessageKind::Announce { .. }
            | MessageKind::AnnounceReply { .. }
            | MessageKind::Leave => Position::default(),
        };
        let mut payload = envelope::encode(&MessageHeader {
            node: self.me.clone(),
            origin: self.origin,
            kind,
        });
        for part in parts {
            payload.extend_from_slice(part);
        }
        Outgoing {
            topic: self.backend.prefixed(topic),
            payload,
            position,
            on_published,
        }
    }

    fn enqueue(&self, message: Outgoing) -> bool {
        (self.outbox.bytes).fetch_add(message.payload.len(), Ordering::AcqRel);
        self.queue.send(message).is_ok()
    }

    /// Handles a received message, or a gap if `message` is `None`.
    fn receive(&self, message: Option<Bytes>) {
        let dispatcher = self.dispatcher.get().and_then(Weak::upgrade);
        let (Some(dispatcher), Ok(())) = (dispatcher, self.backend.check_open()) else {
            return;
        };
        let Some(message) = message else {
            dispatcher.notify_gap();
            return self.reannounce(BROADCAST_TOPIC);
        };
        let (MessageHeader { node, origin, kind }, payload) = match envelope::decode(&message) {
            Ok(opened) => opened,
            Err(error) => {
                return tracing::warn!("a message from another node was ignored: {error}");
            }
        };
        if origin == self.origin {
            return;
        }
        match kind {
            MessageKind::Data { topic } => {
                dispatcher.dispatch(DirectEvent::Message {
                    node,
                    from: origin,
                    topic: topic.into(),
                    payload,
                });
            }
            MessageKind::Gap => {
                dispatcher.notify_gap();
                self.reannounce(&node_topic(origin));
            }
            MessageKind::Announce { topics, round } => {
                let answered = (round == ROUND_AFTER_GAP).then_some(round);
                self.update_peer(node, origin, topics, answered);
                if round > 0 {
                    let directory = self.directory.lock();
                    self.send(
                        &node_topic(origin),
                        MessageKind::AnnounceReply {
                            topics: directory.local_topics.clone(),
                            round,
                        },
                        &[],
                        None,
                    );
                }
            }
            MessageKind::AnnounceReply { topics, round } => {
                self.update_peer(node.clone(), origin, topics, Some(round));
                if let Some(waiting) = self.directory.lock().rounds.get(&round) {
                    // The announcement may have timed out.
                    let _ = waiting.send(node);
                }
            }
            MessageKind::Leave => self.remove_peer(&node),
        }
    }

    /// Exchanges served names again after a gap, because either side's announcement may have been
    /// lost. Does not wait for the replies.
    fn reannounce(&self, topic: &[u8]) {
        let directory = self.directory.lock();
        self.send(
            topic,
            MessageKind::Announce {
                topics: directory.local_topics.clone(),
                round: ROUND_AFTER_GAP,
            },
            &[],
            None,
        );
    }

    /// Records the topics that a node serves, and the round that it has `answered`.
    fn update_peer(
        &self,
        node: NodeId,
        origin: Origin,
        topics: BTreeSet<Vec<u8>>,
        answered: Option<u64>,
    ) {
        let mut directory = self.directory.lock();
        let mut previous = directory.peers.remove(&node);
        let same = previous.take_if(|peer| peer.origin == origin);
        let mut promptness = same.map_or_default(|peer| peer.promptness);
        if let Some(round) = answered {
            promptness.handle_answer(round, Instant::now());
        }
        directory.peers.insert(
            node,
            Peer {
                origin,
                topics,
                promptness,
            },
        );
        drop(directory);
        if let Some(previous) = previous {
            self.report_loss(previous.origin);
        }
    }

    fn remove_peer(&self, node: &NodeId) {
        let peer = self.directory.lock().peers.remove(node);
        if let Some(peer) = peer {
            self.report_loss(peer.origin);
        }
    }

    /// Fails the requests in flight to this peer.
    fn report_loss(&self, peer: Origin) {
        if let Some(dispatcher) = self.dispatcher.get().and_then(Weak::upgrade) {
            dispatcher.dispatch(DirectEvent::Lost {
                peer,
                delivery: Delivery::Transient,
                losses: LossCount(1),
            });
        }
    }
}

impl Transport for RedisTransport {
    fn queue_budget(&self) -> Arc<QueueBudget> {
        self.backend.topics.subscribers.queue_budget()
    }

    fn serve<'a>(&'a self, name: &'a str, wait: PeerWait) -> BoxFuture<'a, Result<(), Error>> {
        async move {
            let topic = topic_of(name);
            self.backend.limits.check_topic_bytes(&topic)?;
            self.directory.lock().local_topics.insert(topic);
            self.announce(wait).await
        }
        .boxed()
    }

    fn end_serving(&self, name: &str) {
        let mut directory = self.directory.lock();
        if directory.local_topics.remove(&topic_of(name)) && self.backend.check_open().is_ok() {
            self.send(
                BROADCAST_TOPIC,
                MessageKind::Announce {
                    topics: directory.local_topics.clone(),
                    round: 0,
                },
                &[],
                None,
            );
        }
    }

    fn nodes(&self, topic: &[u8]) -> Vec<NodeId> {
        let directory = self.directory.lock();
        directory
            .peers
            .iter()
            .filter(|(_, peer)| peer.topics.contains(topic))
            .map(|(node, _)| node.clone())
            .collect()
    }

    fn route(&self, topic: &[u8]) -> Vec<Route> {
        let route = |node| Route {
            node,
            reach: Reach::Current,
        };
        self.nodes(topic).into_iter().map(route).collect()
    }

    fn wait_until_overdue<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, ()> {
        async move {
            executor::sleep(PROBE_DELAY).await;
            while let Some(deadline) = self.probe(node).filter(|at| *at > Instant::now()) {
                executor::sleep_until(deadline).await;
            }
        }
        .boxed()
    }

    fn is_holding(&self) -> bool {
        false
    }

    fn cluster_time(&self) -> Option<WallMs> {
        None
    }

    /// Redis holds no messages, so all are transient.
    fn send_request(
        &self,
        to: &Recipients,
        name: &str,
        topic: &[u8],
        payload: &[&[u8]],
        _: Delivery,
    ) -> SendReport<'_> {
        if self.backend.check_open().is_err() {
            return SendReport {
                nodes: Vec::new(),
                send_guard: None,
            };
        }
        let directory = self.directory.lock();
        let message = || MessageKind::Data {
            topic: topic.to_vec(),
        };
        let in_flight = |is_sent: bool, node: &NodeId, peer: &Peer| {
            let in_flight = InFlight {
                peer: peer.origin,
                delivery: Delivery::Transient,
                since: LossCount::default(),
            };
            is_sent
                .then_some(in_flight)
                .ok_or_else(|| RequestError::Congested { node: node.clone() })
        };
        let nodes = match to {
            Recipients::All => {
                let is_sent = self.send(BROADCAST_TOPIC, message(), payload, None);
                let serving = directory
                    .peers
                    .iter()
                    .filter(|(_, peer)| peer.topics.contains(topic));
                serving
                    .map(|(node, peer)| (node.clone(), in_flight(is_sent, node, peer)))
                    .collect()
            }
            Recipients::Nodes(nodes) => {
                let send = |node: &NodeId| match directory.peers.get(node) {
                    None => Err(RequestError::UnknownNode {
                        node: node.to_string(),
                    }),
                    Some(peer) if !peer.topics.contains(topic) => Err(RequestError::NotServed {
                        node: node.clone(),
                        name: name.to_owned(),
                    }),
                    Some(peer) => in_flight(
                        self.send(&node_topic(peer.origin), message(), payload, None),
                        node,
                        peer,
                    ),
                };
                nodes
                    .iter()
                    .map(|node| (node.clone(), send(node)))
                    .collect()
            }
        };
        SendReport {
            nodes,
            send_guard: None,
        }
    }

    fn reply(&self, peer: Origin, payload: &[&[u8]], _: Delivery) -> Result<(), TooLong> {
        if self.backend.check_open().is_ok()
            && !self.send(
                &node_topic(peer),
                MessageKind::Data {
                    topic: REPLY_TOPIC.to_vec(),
                },
                payload,
                None,
            )
        {
            tracing::warn!(%peer, "a reply was dropped: Redis cannot keep up with what this node sends \
                (peer_queue_bytes)");
        }
        Ok(())
    }
}

/// The topic for messages to one node.
fn node_topic(origin: Origin) -> Vec<u8> {
    format!("{NODE_TOPIC_PREFIX}{:016x}", origin.0).into_bytes()
}

/// Publishes queued messages in order. After a failure, it publishes `gap` until that succeeds.
async fn run_publisher(
    backend: Weak<Backend>,
    mut queued: mpsc::UnboundedReceiver<Outgoing>,
    outbox: Arc<PublisherState>,
    gap: Vec<u8>,
) {
    // The backoff of the gap's attempts, while one is due.
    let mut gap_retries: Option<ReconnectBackoff> = None;
    loop {
        let mut batch = Vec::new();
        let receiving = queued.recv_many(&mut batch, MAX_PUBLISH_BATCH);
        let received = match &mut gap_retries {
            Some(backoff) => timeout(backoff.next_delay(), receiving).await.ok(),
            None => Some(receiving.await),
        };
        let Some(backend) = backend.upgrade().filter(|_| received != Some(0)) else {
            return;
        };
        outbox.ends_with_gap.store(false, Ordering::Release);
        let (messages, bytes) = (batch.len(), batch.iter().map(|it| it.payload.len()).sum());
        if gap_retries.is_some() && backend.check_open().is_ok() {
            let gap = Outgoing {
                topic: backend.prefixed(BROADCAST_TOPIC),
                payload: gap.clone(),
                position: backend.background_writes.position(),
                on_published: None,
            };
            batch.insert(0, gap);
        }
        let published = publish(&backend, batch).await;
        outbox.bytes.fetch_sub(bytes, Ordering::AcqRel);
        match published {
            Ok(()) => gap_retries = None,
            // An ACL that refuses the channel would do so for ever.
            Err(fault) if messages == 0 && fault.has_code("NOPERM") => gap_retries = None,
            Err(_) if messages == 0 => {}
            Err(fault) => {
                tracing::warn!(
                    messages,
                    ?fault,
                    "messages to other nodes were lost; those nodes will be notified of a gap"
                );
                gap_retries = Some(ReconnectBackoff::new());
            }
        }
    }
}

/// Publishes messages in one pipeline.
async fn publish(backend: &Backend, batch: Vec<Outgoing>) -> Result<(), RedisFault> {
    let Some(position) = batch.iter().map(|outgoing| outgoing.position).max() else {
        return Ok(());
    };
    backend.await_background_writes(position).await?;
    let mut commands = redis::pipe();
    for outgoing in &batch {
        commands
            .cmd("PUBLISH")
            .arg(&outgoing.topic)
            .arg(&outgoing.payload);
    }
    let counts = backend.publishing_link().query_pipeline(&commands).await?;
    for (outgoing, count) in batch.into_iter().zip(counts) {
        if let Some(on_published) = outgoing.on_published {
            // The sender may have stopped waiting.
            let _ = on_published.send(reply::count(count).unwrap_or_default());
        }
    }
    Ok(())
}
