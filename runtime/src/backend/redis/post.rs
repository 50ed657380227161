//! What the nodes on a Redis send each other, and which names each of them serves.
//!
//! There is a topic that every node hears, and one for each node alone. One task publishes and one connection hears, so
//! what a node sends arrives in its order, whichever topic it takes. Whenever a node begins to serve a name it tells
//! all nodes everything that it serves, and each answers with what it serves itself. So the nodes know each other
//! without a row in the Redis. Which of them have died they learn from the leases.
//!
//! A message that could not be published is lost, and so is what came while the connection was broken. Invariant: every
//! node that may have missed something hears of a gap before the next message.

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
use super::link::Link;
use super::members::RedisMembers;
use super::reply;

use crate::MemberState;
use crate::requests::carrier::{Carrier, Posted, To, TooLong, Underway};
use crate::requests::envelope::{self, REPLIES, topic_of};
use crate::requests::{Exchange, RequestError};

/// The topic that all nodes hear. What it carries is version 1; another form of it would have another topic.
const ALL: &[u8] = b"\0headcount:all:1";

/// Messages that are published without waiting for each other.
const AT_A_TIME: usize = 256;

/// What stands before a message. Numbers of variants are their positions: append, never reorder.
#[derive(Debug, Serialize, Deserialize)]
struct Head {
    node: NodeId,
    /// Drawn when the node starts.
    origin: Origin,
    word: Word,
}

#[derive(Debug, Serialize, Deserialize)]
enum Word {
    /// A message on this topic of requests follows.
    Message { topic: Vec<u8> },
    /// Messages of this node are missing.
    Gap,
    /// All that this node serves. It waits for answers under this number, unless that is zero.
    Serves { topics: BTreeSet<Vec<u8>>, round: u64 },
    /// The same, as an answer.
    Answers { topics: BTreeSet<Vec<u8>>, round: u64 },
    /// This node leaves.
    Leaves,
}

/// A message on its way to the Redis.
struct Letter {
    topic: Vec<u8>,
    payload: Vec<u8>,
    /// Hears how many nodes have got it.
    heard: Option<oneshot::Sender<usize>>,
}

#[derive(Debug)]
struct Peer {
    origin: Origin,
    topics: BTreeSet<Vec<u8>>,
}

#[derive(Debug, Default)]
struct Known {
    /// What this node serves.
    here: BTreeSet<Vec<u8>>,
    peers: BTreeMap<NodeId, Peer>,
    /// Where answers are waited for.
    rounds: BTreeMap<u64, mpsc::UnboundedSender<()>>,
    last_round: u64,
}

/// What publishing shares with its task.
#[derive(Debug, Default)]
struct Outbox {
    bytes: AtomicUsize,
    /// Whether messages were lost since others were last told.
    has_lost: AtomicBool,
}

/// One node's part in what the nodes send each other.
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
    /// Lets a node hear the others, and returns when it knows them.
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
        // It was made a moment ago, and nobody else can set it.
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
            // An ACL may allow a user its own topics only, and a node without rooms and requests needs no others.
            Err(error) => tracing::warn!("this node hears no rooms and no requests of other nodes: {error}"),
        }
        (post, exchange)
    }

    /// Follows which nodes come and go.
    pub(super) async fn follow(post: Weak<Self>, mut members: RedisMembers) {
        while let Some(event) = members.recv().await {
            let (Some(post), Ok(node)) = (post.upgrade(), NodeId::new(&event.member.name)) else { continue };
            let is_known = post.known.lock().peers.contains_key(&node);
            // It may have a new lease already.
            let has_lease = members.current().iter().any(|(member, _)| member.name == event.member.name);
            match event.state {
                MemberState::Gone if !has_lease => post.lose(&node),
                // It was silent for so long that it was given up.
                MemberState::Up if !is_known && node != post.me => drop(post.announce().await),
                _ => {}
            }
        }
    }

    /// Tells the others that this node leaves.
    pub(super) async fn say_goodbye(&self) {
        let (heard, is_heard) = oneshot::channel();
        self.send(ALL, Word::Leaves, &[], Some(heard));
        // Those who do not hear it learn it from the lease.
        let _ = timeout(self.backend.timeouts.command, is_heard).await;
    }

    /// Tells all nodes what this one serves. Returns when each has answered, or has had `subscribe_wait` for it.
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
            // This node hears itself too.
            for _ in 1..is_heard.await.unwrap_or(1) {
                answers.recv().await;
            }
        };
        if timeout(self.backend.limits.subscribe_wait, answered).await.is_err() {
            tracing::debug!("not every node has said in time that it knows what this one serves");
        }
        Ok(())
    }

    /// Sends a message. Returns whether there was room for it.
    fn send(&self, topic: &[u8], word: Word, value: &[&[u8]], heard: Option<oneshot::Sender<usize>>) -> bool {
        let mut payload = envelope::seal(&Head { node: self.me.clone(), origin: self.origin, word });
        for part in value {
            payload.extend_from_slice(part);
        }
        let bytes = payload.len();
        // An empty queue takes a message of any length.
        let waiting = self.outbox.bytes.fetch_add(bytes, Ordering::AcqRel);
        if waiting > 0 && waiting + bytes > self.backend.limits.peer_queue_bytes {
            self.outbox.bytes.fetch_sub(bytes, Ordering::AcqRel);
            self.outbox.has_lost.store(true, Ordering::Release);
            return false;
        }
        self.letters.send(Letter { topic: self.backend.key(topic), payload, heard }).is_ok()
    }

    /// Takes a message, or that some may be missing.
    fn hear(&self, message: Option<Bytes>) {
        let exchange = self.exchange.get().and_then(Weak::upgrade);
        let (Some(exchange), Ok(())) = (exchange, self.backend.check_open()) else { return };
        let Some(message) = message else {
            exchange.hear_gap();
            return self.introduce_again(ALL);
        };
        let (Head { node, origin, word }, payload) = match envelope::open(&message) {
            Ok(opened) => opened,
            Err(error) => return tracing::warn!("a message of another node was ignored: {error}"),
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
                    // It may have waited long enough.
                    let _ = waiting.send(());
                }
            }
            Word::Leaves => self.lose(&node),
        }
    }

    /// Tells others what this node serves, and asks what they do: either may have been lost. No call waits for the
    /// answers.
    fn introduce_again(&self, topic: &[u8]) {
        let known = self.known.lock();
        self.send(topic, Word::Serves { topics: known.here.clone(), round: u64::MAX }, &[], None);
    }

    /// Takes note of what a node serves.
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

    /// What is under way to this peer has no reply.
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
            tracing::warn!(%peer, "a reply was dropped: the Redis does not keep up with what this node sends (peer_queue_bytes)");
        }
        Ok(())
    }
}

/// The topic that one node hears.
fn topic_to(origin: Origin) -> Vec<u8> {
    format!("\0headcount:to:{:016x}", origin.0).into_bytes()
}

/// Publishes messages in their order.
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
                        // Who asked may have given up.
                        let _ = heard.send(reply::count(count).unwrap_or_default());
                    }
                }
            }
            Err(fault) => {
                tracing::warn!(
                    messages = letters.len(),
                    ?fault,
                    "messages to other nodes are lost; they will be told of a gap"
                );
                outbox.has_lost.store(true, Ordering::Release);
                letters.clear();
            }
        }
    }
}
