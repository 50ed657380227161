//! Request transport over Redis pub/sub, and discovery of the names that each node serves.
//!
//! There is one broadcast topic and one topic for each node. One task publishes and one connection receives, so a
//! node's messages arrive in order across topics. When a node starts serving a name, it broadcasts all the names that
//! it serves, and every other node replies with its own. Nodes thus discover each other without storing anything in
//! Redis. They detect failed nodes through the leases.
//!
//! Messages are lost if publishing fails or while the subscriber connection is down. Invariant: a node that may have
//! missed a message is notified of a gap before it receives the next one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use headcount_cluster::{NodeId, Origin};
use headcount_presence::Error;
use headcount_presence::pubsub::direct::{Arrival, Losses};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::backend::Backend;
use super::connection::Link;
use super::members::RedisMembers;
use super::reply;

use crate::MemberState;
use crate::rpc::envelope::{self, REPLIES, topic_of};
use crate::rpc::transport::{Carrier, Posted, To, TooLong, Underway};
use crate::rpc::{Exchange, RequestError};

/// The broadcast topic. Its message format is version 1; a new format needs a new topic.
const ALL: &[u8] = b"\0headcount:all:1";

/// The maximum number of messages published in one pipeline.
const AT_A_TIME: usize = 256;

/// The header of a message. Variants are encoded by position: append, never reorder.
#[derive(Debug, Serialize, Deserialize)]
struct Head {
    node: NodeId,
    /// Chosen at random when the node starts.
    origin: Origin,
    word: Word,
}

#[derive(Debug, Serialize, Deserialize)]
enum Word {
    /// A request or reply on this topic follows.
    Message { topic: Vec<u8> },
    /// Messages from the sender were lost.
    Gap,
    /// All topics that the sender serves. It expects replies tagged with `round`, unless that is zero.
    Serves { topics: BTreeSet<Vec<u8>>, round: u64 },
    /// The reply to `Announce`, with all topics that the sender serves.
    Answers { topics: BTreeSet<Vec<u8>>, round: u64 },
    /// The sender is leaving.
    Leaves,
}

/// A message waiting to be published.
struct Letter {
    topic: Vec<u8>,
    payload: Vec<u8>,
    /// Receives the number of subscribers that got the message.
    heard: Option<oneshot::Sender<usize>>,
}

#[derive(Debug)]
struct Peer {
    origin: Origin,
    topics: BTreeSet<Vec<u8>>,
}

#[derive(Debug, Default)]
struct Known {
    /// The topics that this node serves.
    here: BTreeSet<Vec<u8>>,
    peers: BTreeMap<NodeId, Peer>,
    /// The announcements that are waiting for replies, by round.
    rounds: BTreeMap<u64, mpsc::UnboundedSender<()>>,
    last_round: u64,
}

/// State shared with the publishing task.
#[derive(Debug, Default)]
struct Outbox {
    bytes: AtomicUsize,
    /// Whether messages were lost since the last gap notification.
    has_lost: AtomicBool,
}

/// One node's transport.
pub(super) struct Post {
    me: NodeId,
    origin: Origin,
    backend: Arc<Backend>,
    exchange: OnceLock<Weak<Exchange>>,
    known: Mutex<Known>,
    outbox: Arc<Outbox>,
    letters: mpsc::UnboundedSender<Letter>,
    _publishing: AbortOnDropHandle<()>,
}

impl Post {
    /// Subscribes to messages from other nodes, and returns once it has discovered them.
    pub(super) async fn start(me: NodeId, backend: &Arc<Backend>) -> (Arc<Self>, Arc<Exchange>) {
        let origin = Origin(super::random());
        let (letters, queued) = mpsc::unbounded_channel();
        let outbox = Arc::<Outbox>::default();
        let link = Arc::clone(backend.publishing.as_ref().unwrap_or(&backend.link));
        let gap = Letter {
            topic: backend.key(ALL),
            payload: envelope::seal(&Head { node: me.clone(), origin, word: Word::Gap }),
            heard: None,
        };
        let publishing = AbortOnDropHandle::new(tokio::spawn(publish(link, queued, Arc::clone(&outbox), gap)));
        let post = Arc::new(Self {
            me: me.clone(),
            origin,
            backend: Arc::clone(backend),
            exchange: OnceLock::new(),
            known: Mutex::default(),
            outbox,
            letters,
            _publishing: publishing,
        });
        let exchange = Exchange::new(me, backend.limits.clone(), Arc::clone(&post) as Arc<dyn Carrier>);
        // Cannot fail: the transport was just created and nothing else sets this.
        let _ = post.exchange.set(Arc::downgrade(&exchange));
        let hearing = Arc::downgrade(&post);
        let hear = move |message: Option<Bytes>| {
            if let Some(post) = hearing.upgrade() {
                post.hear(message);
            }
        };
        let listening = backend.topics.listen(vec![ALL.to_vec(), topic_to(origin)], hear, backend).await;
        match listening.and(post.announce().await) {
            Ok(()) => {}
            // Not fatal: an ACL may restrict topics, and a node without rooms or requests does not need these.
            Err(error) => tracing::warn!("this node cannot receive room packets or requests from other nodes: {error}"),
        }
        (post, exchange)
    }

    /// Tracks membership changes.
    pub(super) async fn follow(post: Weak<Self>, mut members: RedisMembers) {
        while let Some(event) = members.recv().await {
            let (Some(post), Ok(node)) = (post.upgrade(), NodeId::new(&event.member.name)) else { continue };
            let is_known = post.known.lock().peers.contains_key(&node);
            // The node may already have a new lease.
            let has_lease = members.current().iter().any(|(member, _)| member.name == event.member.name);
            match event.state {
                MemberState::Gone if !has_lease => post.lose(&node),
                // The node may have been forgotten after a long silence, so exchange served names again.
                MemberState::Up if !is_known && node != post.me => drop(post.announce().await),
                _ => {}
            }
        }
    }

    /// Notifies the other nodes that this one is leaving.
    pub(super) async fn say_goodbye(&self) {
        let (heard, is_heard) = oneshot::channel();
        self.send(ALL, Word::Leaves, &[], Some(heard));
        // Nodes that miss the message find out through the lease.
        let _ = timeout(self.backend.timeouts.command, is_heard).await;
    }

    /// Broadcasts the names that this node serves. Returns when all nodes have replied, or after `subscribe_wait`.
    async fn announce(&self) -> Result<(), Error> {
        self.backend.check_open()?;
        let (heard, is_heard) = oneshot::channel();
        let (answer, mut answers) = mpsc::unbounded_channel();
        {
            let mut known = self.known.lock();
            known.last_round += 1;
            let round = known.last_round;
            known.rounds.retain(|_, waiting| !waiting.is_closed());
            known.rounds.insert(round, answer);
            self.send(ALL, Word::Serves { topics: known.here.clone(), round }, &[], Some(heard));
        }
        let answered = async {
            // The subscriber count includes this node.
            for _ in 1..is_heard.await.unwrap_or(1) {
                answers.recv().await;
            }
        };
        if timeout(self.backend.limits.subscribe_wait, answered).await.is_err() {
            tracing::debug!("not every node confirmed in time that it knows which names this node serves");
        }
        Ok(())
    }

    /// Queues a message. Returns false if it was dropped.
    fn send(&self, topic: &[u8], word: Word, value: &[&[u8]], heard: Option<oneshot::Sender<usize>>) -> bool {
        let mut payload = envelope::seal(&Head { node: self.me.clone(), origin: self.origin, word });
        for part in value {
            payload.extend_from_slice(part);
        }
        let bytes = payload.len();
        // An empty queue accepts a message of any length.
        let waiting = self.outbox.bytes.fetch_add(bytes, Ordering::AcqRel);
        if waiting > 0 && waiting + bytes > self.backend.limits.peer_queue_bytes {
            self.outbox.bytes.fetch_sub(bytes, Ordering::AcqRel);
            self.outbox.has_lost.store(true, Ordering::Release);
            return false;
        }
        self.letters.send(Letter { topic: self.backend.key(topic), payload, heard }).is_ok()
    }

    /// Handles a received message, or a gap if `message` is `None`.
    fn hear(&self, message: Option<Bytes>) {
        let exchange = self.exchange.get().and_then(Weak::upgrade);
        let (Some(exchange), Ok(())) = (exchange, self.backend.check_open()) else { return };
        let Some(message) = message else {
            exchange.hear_gap();
            return self.introduce_again(ALL);
        };
        let (Head { node, origin, word }, payload) = match envelope::open(&message) {
            Ok(opened) => opened,
            Err(error) => return tracing::warn!("a message from another node was ignored: {error}"),
        };
        if origin == self.origin {
            return;
        }
        match word {
            Word::Message { topic } => {
                exchange.hear(Arrival::Message { node, from: origin, topic: topic.into(), payload });
            }
            Word::Gap => {
                exchange.hear_gap();
                self.introduce_again(&topic_to(origin));
            }
            Word::Serves { topics, round } => {
                self.note(node, Peer { origin, topics });
                if round > 0 {
                    let known = self.known.lock();
                    self.send(&topic_to(origin), Word::Answers { topics: known.here.clone(), round }, &[], None);
                }
            }
            Word::Answers { topics, round } => {
                self.note(node, Peer { origin, topics });
                if let Some(waiting) = self.known.lock().rounds.get(&round) {
                    // The announcement may have timed out.
                    let _ = waiting.send(());
                }
            }
            Word::Leaves => self.lose(&node),
        }
    }

    /// Exchanges served names again after a gap, because either side's announcement may have been lost. Does not wait
    /// for the replies.
    fn introduce_again(&self, topic: &[u8]) {
        let known = self.known.lock();
        self.send(topic, Word::Serves { topics: known.here.clone(), round: u64::MAX }, &[], None);
    }

    /// Records the topics that a node serves.
    fn note(&self, node: NodeId, peer: Peer) {
        let origin = peer.origin;
        let former = self.known.lock().peers.insert(node, peer);
        if let Some(former) = former.filter(|former| former.origin != origin) {
            self.tell_loss(former.origin);
        }
    }

    fn lose(&self, node: &NodeId) {
        let peer = self.known.lock().peers.remove(node);
        if let Some(peer) = peer {
            self.tell_loss(peer.origin);
        }
    }

    /// Fails the requests in flight to this peer.
    fn tell_loss(&self, peer: Origin) {
        if let Some(exchange) = self.exchange.get().and_then(Weak::upgrade) {
            exchange.hear(Arrival::Lost { peer, losses: Losses(1) });
        }
    }
}

impl Carrier for Post {
    fn serve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        async move {
            let topic = topic_of(name);
            self.backend.limits.check_topic_bytes(&topic)?;
            self.known.lock().here.insert(topic);
            self.announce().await
        }
        .boxed()
    }

    fn end_serving(&self, name: &str) {
        let mut known = self.known.lock();
        if known.here.remove(&topic_of(name)) && self.backend.check_open().is_ok() {
            self.send(ALL, Word::Serves { topics: known.here.clone(), round: 0 }, &[], None);
        }
    }

    fn nodes(&self, topic: &[u8]) -> Vec<NodeId> {
        let known = self.known.lock();
        known.peers.iter().filter(|(_, peer)| peer.topics.contains(topic)).map(|(node, _)| node.clone()).collect()
    }

    fn ask(&self, to: &To, name: &str, topic: &[u8], payload: &[&[u8]]) -> Posted<'_> {
        if self.backend.check_open().is_err() {
            return Posted { nodes: Vec::new(), sending: None };
        }
        let known = self.known.lock();
        let message = || Word::Message { topic: topic.to_vec() };
        let underway = |is_sent: bool, node: &NodeId, peer: &Peer| {
            let underway = Underway { peer: peer.origin, since: Losses::default() };
            is_sent.then_some(underway).ok_or_else(|| RequestError::Congested { node: node.clone() })
        };
        let nodes = match to {
            To::All => {
                let is_sent = self.send(ALL, message(), payload, None);
                let serving = known.peers.iter().filter(|(_, peer)| peer.topics.contains(topic));
                serving.map(|(node, peer)| (node.clone(), underway(is_sent, node, peer))).collect()
            }
            To::Nodes(nodes) => {
                let send = |node: &NodeId| match known.peers.get(node) {
                    None => Err(RequestError::UnknownNode { node: node.to_string() }),
                    Some(peer) if !peer.topics.contains(topic) => {
                        Err(RequestError::NotServed { node: node.clone(), name: name.to_owned() })
                    }
                    Some(peer) => underway(self.send(&topic_to(peer.origin), message(), payload, None), node, peer),
                };
                nodes.iter().map(|node| (node.clone(), send(node))).collect()
            }
        };
        Posted { nodes, sending: None }
    }

    fn reply(&self, peer: Origin, payload: &[&[u8]]) -> Result<(), TooLong> {
        if self.backend.check_open().is_ok()
            && !self.send(&topic_to(peer), Word::Message { topic: REPLIES.to_vec() }, payload, None)
        {
            tracing::warn!(%peer, "a reply was dropped: Redis cannot keep up with what this node sends \
                (peer_queue_bytes)");
        }
        Ok(())
    }
}

/// The topic for messages to one node.
fn topic_to(origin: Origin) -> Vec<u8> {
    format!("\0headcount:to:{:016x}", origin.0).into_bytes()
}

/// Publishes queued messages in order.
async fn publish(link: Arc<Link>, mut queued: mpsc::UnboundedReceiver<Letter>, outbox: Arc<Outbox>, gap: Letter) {
    let mut letters = Vec::new();
    while queued.recv_many(&mut letters, AT_A_TIME).await > 0 {
        let mut commands = redis::pipe();
        let tells_gap = outbox.has_lost.swap(false, Ordering::AcqRel);
        for letter in tells_gap.then_some(&gap).into_iter().chain(&letters) {
            commands.cmd("PUBLISH").arg(&letter.topic).arg(&letter.payload);
        }
        let published = link.ask_all(&commands).await;
        outbox.bytes.fetch_sub(letters.iter().map(|letter| letter.payload.len()).sum(), Ordering::AcqRel);
        match published {
            Ok(counts) => {
                for (letter, count) in letters.drain(..).zip(counts.into_iter().skip(usize::from(tells_gap))) {
                    if let Some(heard) = letter.heard {
                        // The sender may have stopped waiting.
                        let _ = heard.send(reply::count(count).unwrap_or_default());
                    }
                }
            }
            Err(fault) => {
                tracing::warn!(
                    messages = letters.len(),
                    ?fault,
                    "messages to other nodes were lost; those nodes will be notified of a gap"
                );
                outbox.has_lost.store(true, Ordering::Release);
                letters.clear();
            }
        }
    }
}
