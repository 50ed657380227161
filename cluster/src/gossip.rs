//! Gossip membership. This is the only module that uses chitchat.
//!
//! chitchat disseminates membership and detects failures. This module gives it a socket on our
//! network abstraction and converts its state into [`LiveNode`]s. A node publishes only its id, its
//! version, its broken links, and, when it leaves, a marker that says so.
//!
//! Membership size has a hard limit. Every datagram carries a digest with one entry of up to 85
//! bytes per known incarnation, and must fit into 65,507 bytes. Beyond about 700 entries, chitchat
//! 0.11 computes a negative size for the rest of the message: a debug build panics, a release build
//! stops responding, and all nodes are affected at once. There are four safeguards. Dead
//! incarnations are forgotten after [`FORGET_DEAD_AFTER`]. The operator is warned at 250
//! incarnations, and handshakes refuse new nodes at 500. A datagram that would take this node over
//! 650 is dropped. A datagram over 60,000 bytes is not sent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use bytes::Bytes;
use chitchat::transport::{Socket, Transport};
use chitchat::{
    ChitchatConfig, ChitchatHandle, ChitchatId, ChitchatMessage, Deserializable,
    FailureDetectorConfig, NodeState, Serializable, spawn_chitchat,
};
use futures::FutureExt;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tracing::{debug, error};
use xxhash_rust::xxh3::xxh3_64;

use crate::config::ClusterConfig;
use crate::core::membership::LiveNode;
use crate::core::tcp_fallback::{GossipRoute, TcpFallback};
use crate::network::Datagrams;
use crate::primitives::addr::canonical;
use crate::primitives::id::{Incarnation, NodeId, Origin};
use crate::primitives::knobs::Knob;
use crate::primitives::limits::{HARD_MAX_INCARNATIONS, MAX_BROKEN_LINKS, MAX_DATAGRAM_BYTES};
use crate::primitives::member::Member;
use crate::primitives::probe::Probe;

/// How long chitchat remembers a dead incarnation; digests omit it after half of this time. A node
/// that returns later is rediscovered. Our own membership table remembers it for the whole grace
/// period.
const FORGET_DEAD_AFTER: Duration = Duration::from_secs(30);

/// The key that a node sets when it leaves gracefully.
const LEFT_KEY: &str = "left";

/// The key that lists the live nodes to which a node has no link, as comma-separated hexadecimal
/// origins. Nodes of version 0.1.0 do not publish it.
const BROKEN_KEY: &str = "broken";

/// The key under which a node publishes its version, from 0.1.3 on.
const VERSION_KEY: &str = "version";

/// The key under which a node publishes its zone, if it has one.
const ZONE_KEY: &str = "zone";

/// The longest version that is accepted from a peer.
const MAX_VERSION_BYTES: usize = 32;

/// The size of a digest entry after its id: a heartbeat and two versions.
const DIGEST_VERSIONS_BYTES: usize = 24;

/// The capacity of each queue of gossip messages to or from links. Excess messages are dropped,
/// like datagrams.
const MAX_FALLBACK_MESSAGES: usize = 256;

/// The capacity of the queue of received liveness probes. Excess probes are dropped.
const MAX_QUEUED_PROBES: usize = 1_024;

/// The capacity of the queue of strangers' datagrams. Excess ones are dropped.
const MAX_STRANGER_MESSAGES: usize = 256;

/// The channels on which the gossip socket passes on what is not for chitchat.
#[derive(Debug, Clone)]
pub(crate) struct GossipSenders {
    /// Gossip that must be sent over a link.
    to_links: mpsc::Sender<FallbackMessage>,
    /// Received liveness probes, with their source addresses.
    probes: mpsc::Sender<(SocketAddr, Probe)>,
    /// Datagrams about which the core must decide, with their source addresses.
    strangers: mpsc::Sender<(SocketAddr, StrangerMessage)>,
}

/// The receiving ends of [`GossipSenders`].
pub(crate) struct GossipReceivers {
    pub(crate) to_links: mpsc::Receiver<FallbackMessage>,
    pub(crate) probes: mpsc::Receiver<(SocketAddr, Probe)>,
    pub(crate) strangers: mpsc::Receiver<(SocketAddr, StrangerMessage)>,
}

/// A datagram from a node that may belong to a separate cluster with the same name.
#[derive(Debug)]
pub(crate) enum StrangerMessage {
    /// Gossip that lists only incarnations which chitchat has not seen.
    Gossip { listed: Vec<Member>, message: Bytes },
    /// The sender has refused this node's gossip for that reason.
    Refusal,
}

/// A gossip message that the socket receives from this node instead of from the network.
#[derive(Debug)]
struct DeliveredMessage {
    from: SocketAddr,
    message: Bytes,
    is_from_link: bool,
}

/// A gossip message that is carried over a link (the TCP fallback).
#[derive(Debug)]
pub(crate) struct FallbackMessage {
    /// The address that the other node advertises.
    pub(crate) peer_addr: SocketAddr,
    pub(crate) message: Bytes,
    /// Whether datagrams from that address have been missing for a long time.
    pub(crate) is_udp_blocked: bool,
}

/// A running chitchat under one identity. Dropping it stops it at once.
pub(crate) struct Gossip {
    handle: ChitchatHandle,
    datagrams: Arc<dyn Datagrams>,
    delivered: mpsc::Sender<DeliveredMessage>,
    known: Arc<KnownIds>,
}

impl Gossip {
    pub(crate) async fn start(
        config: &ClusterConfig,
        me: &Member,
        datagrams: Arc<dyn Datagrams>,
        counters: Arc<DatagramCounters>,
        senders: GossipSenders,
    ) -> anyhow::Result<Self> {
        let (delivered, receiver) =
            mpsc::channel(Knob::FallbackMessages.cap(MAX_FALLBACK_MESSAGES));
        let known = Arc::new(KnownIds::default());
        let transport = GossipTransport {
            node: config.node.clone(),
            datagrams: Arc::clone(&datagrams),
            counters,
            known: Arc::clone(&known),
            cluster: cluster_id(config).into(),
            senders,
            delivered: Arc::new(Mutex::new(Some(receiver))),
        };
        let mut keys = vec![
            (BROKEN_KEY.to_owned(), String::new()),
            (VERSION_KEY.to_owned(), crate::VERSION.to_owned()),
        ];
        keys.extend(config.zone.clone().map(|zone| (ZONE_KEY.to_owned(), zone)));
        let handle = spawn_chitchat(chitchat_config(config, me), keys, &transport).await?;
        Ok(Self {
            handle,
            datagrams,
            delivered,
            known,
        })
    }

    /// Creates the channels from the gossip socket, which outlast a restart of gossip.
    pub(crate) fn channels() -> (GossipSenders, GossipReceivers) {
        let to_links = mpsc::channel(Knob::FallbackMessages.cap(MAX_FALLBACK_MESSAGES));
        let probes = mpsc::channel(MAX_QUEUED_PROBES);
        let strangers = mpsc::channel(MAX_STRANGER_MESSAGES);
        let senders = GossipSenders {
            to_links: to_links.0,
            probes: probes.0,
            strangers: strangers.0,
        };
        let receivers = GossipReceivers {
            to_links: to_links.1,
            probes: probes.1,
            strangers: strangers.1,
        };
        (senders, receivers)
    }

    /// Sends a liveness probe. A probe that cannot be sent counts as lost.
    pub(crate) async fn send_probe(&self, to: SocketAddr, probe: Probe) {
        let _ = self.datagrams.send_to(&probe.encode(), to).await;
    }

    /// Delivers a gossip message that arrived over a link.
    pub(crate) fn deliver_from_link(&self, peer_addr: SocketAddr, message: Bytes) {
        self.deliver(peer_addr, message, true);
    }

    /// Delivers a [`StrangerMessage::Gossip`] that the core has accepted.
    pub(crate) fn accept(&self, from: SocketAddr, message: Bytes) {
        self.deliver(from, message, false);
    }

    /// Answers a [`StrangerMessage::Gossip`] that the core has not accepted.
    pub(crate) async fn refuse(&self, from: SocketAddr) {
        let refusal = ChitchatMessage::BadCluster.serialize_to_vec();
        let _ = self.datagrams.send_to(&refusal, from).await;
    }

    fn deliver(&self, from: SocketAddr, message: Bytes, is_from_link: bool) {
        // Gossip retransmits lost state.
        let _ = self.delivered.try_send(DeliveredMessage {
            from,
            message,
            is_from_link,
        });
    }

    /// Returns a watch on the set of live nodes.
    pub(crate) async fn watch(&self) -> LiveWatch {
        let chitchat = self.handle.chitchat();
        let live = chitchat.lock().await.live_nodes_watcher();
        LiveWatch { live }
    }

    /// Starts a gossip exchange with an address, to contact a seed or a lost member.
    pub(crate) fn gossip_with(&self, addr: SocketAddr) {
        // This fails only if chitchat's task has ended, which `termination_reason` reports.
        let _ = self.handle.gossip(addr);
    }

    /// Publishes that this node is leaving.
    pub(crate) async fn publish_left(&self) {
        let chitchat = self.handle.chitchat();
        chitchat.lock().await.self_node_state().set(LEFT_KEY, 1);
    }

    /// Publishes the live nodes to which this node has no link.
    pub(crate) async fn publish_broken_links(&self, broken: &BTreeSet<Origin>) {
        let origins: Vec<String> = broken
            .iter()
            .map(|origin| format!("{:x}", origin.0))
            .collect();
        let chitchat = self.handle.chitchat();
        chitchat
            .lock()
            .await
            .self_node_state()
            .set(BROKEN_KEY, origins.join(","));
    }

    /// How many incarnations are known, this node's included.
    pub(crate) async fn known_incarnations(&self) -> usize {
        let chitchat = self.handle.chitchat();
        let chitchat = chitchat.lock().await;
        let ids = chitchat.node_states().keys();
        let count = ids.len();
        // The socket records every id that chitchat gets, so equally many are the same ones.
        if count != self.known.len() {
            let hash = |id: &ChitchatId| xxh3_64(&id.serialize_to_vec());
            self.known.replace(ids.map(hash).collect());
        }
        count
    }

    /// Returns each incarnation's latest heartbeat number, whether it was received directly or
    /// relayed.
    pub(crate) async fn heartbeats(&self) -> Vec<(Origin, u64)> {
        let chitchat = self.handle.chitchat();
        let heartbeat = |(id, state): (&ChitchatId, &NodeState)| {
            let origin = Origin::of_wire_name(&id.node_id, Incarnation(id.generation_id));
            (origin, state.heartbeat().into())
        };
        chitchat
            .lock()
            .await
            .node_states()
            .iter()
            .map(heartbeat)
            .collect()
    }

    /// Returns the reason if chitchat's task has ended. Only a bug or a broken socket ends it.
    pub(crate) fn termination_reason(&self) -> Option<String> {
        let end = self.handle.termination_watcher().now_or_never()?;
        Some(match end {
            Ok(()) => "it ended without reporting an error".to_owned(),
            Err(error) => error.to_string(),
        })
    }

    /// Stops gossip and waits at most `max_wait` for it to release the socket.
    pub(crate) async fn stop(&self, max_wait: Duration) {
        let ended = self.handle.termination_watcher();
        if self.handle.initiate_shutdown().is_ok() {
            let _ = timeout(max_wait, ended).await;
        }
    }
}

impl Drop for Gossip {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl std::fmt::Debug for Gossip {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gossip")
            .field("id", self.handle.chitchat_id())
            .finish_non_exhaustive()
    }
}

/// A watch on the incarnations that chitchat considers alive.
pub(crate) struct LiveWatch {
    live: watch::Receiver<BTreeMap<ChitchatId, NodeState>>,
}

impl LiveWatch {
    /// Waits for a change and returns the whole set. Cancel safe.
    pub(crate) async fn changed(&mut self) -> Vec<LiveNode> {
        if self.live.changed().await.is_err() {
            // The sender lives as long as the handle; a caller that dropped it stops waiting here.
            std::future::pending::<()>().await;
        }
        self.live
            .borrow_and_update()
            .iter()
            .filter_map(parse_live_node)
            .collect()
    }
}

/// Returns `None` for an id that is not a valid node name, because it cannot belong to a headcount
/// node.
fn parse_member(id: &ChitchatId) -> Option<Member> {
    let node = NodeId::new(&*id.node_id).ok()?;
    Some(Member {
        node,
        incarnation: Incarnation(id.generation_id),
        addr: id.gossip_advertise_addr,
    })
}

fn parse_live_node((id, state): (&ChitchatId, &NodeState)) -> Option<LiveNode> {
    Some(LiveNode {
        member: parse_member(id)?,
        left: state.get(LEFT_KEY).is_some(),
        broken_links: state.get(BROKEN_KEY).map(parse_origins),
        version: state
            .get(VERSION_KEY)
            .filter(|text| is_version(text))
            .map(str::to_owned),
        zone: state
            .get(ZONE_KEY)
            .filter(|text| crate::config::is_zone(text))
            .map(str::to_owned),
    })
}

/// A peer's version is printed in terminals, so only the characters of a semantic version are
/// accepted.
fn is_version(text: &str) -> bool {
    (1..=MAX_VERSION_BYTES).contains(&text.len())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".+-".contains(&byte))
}

/// Parses a list of origins, skipping invalid items.
fn parse_origins(text: &str) -> BTreeSet<Origin> {
    let origins = text
        .split(',')
        .filter_map(|origin| u64::from_str_radix(origin, 16).ok());
    origins.take(MAX_BROKEN_LINKS).map(Origin).collect()
}

/// Nodes of another cluster, and those with other settings, do not take part in the gossip.
fn cluster_id(config: &ClusterConfig) -> String {
    let settings = config
        .alike
        .iter()
        .map(|(setting, value)| format!(" {setting}={value}"));
    std::iter::once(config.cluster.clone())
        .chain(settings)
        .collect()
}

fn chitchat_config(config: &ClusterConfig, me: &Member) -> ChitchatConfig {
    ChitchatConfig {
        chitchat_id: ChitchatId::new(me.node.as_str(), me.incarnation.0, me.addr),
        cluster_id: cluster_id(config),
        gossip_interval: config.gossip_interval,
        listen_addr: config.listen,
        // Seeds are contacted through `gossip_with`, after a handshake has shown that they belong
        // to this cluster. chitchat would gossip with another cluster's seed indefinitely, with
        // five warnings a second on both sides.
        seed_nodes: Vec::new(),
        failure_detector_config: FailureDetectorConfig {
            phi_threshold: config.phi_threshold,
            sampling_window_size: 100,
            max_interval: config.max_heartbeat_interval,
            // The mean heartbeat interval is about half a gossip interval, because messages in both
            // directions carry a heartbeat. With the whole interval as the prior, a new cluster
            // takes up to twice as long to detect a crash.
            initial_interval: config.gossip_interval / 2,
            dead_node_grace_period: FORGET_DEAD_AFTER,
        },
        marked_for_deletion_grace_period: Duration::from_mins(1),
        catchup_callback: None,
        extra_liveness_predicate: None,
    }
}

/// Datagram counters. They are atomic because chitchat requires its socket to be `Send`.
#[derive(Debug, Default)]
pub(crate) struct DatagramCounters {
    pub(crate) sent: AtomicU64,
    pub(crate) received: AtomicU64,
    pub(crate) oversized: AtomicU64,
    pub(crate) unsent: AtomicU64,
    pub(crate) garbage: AtomicU64,
    /// Addresses from which no datagram has arrived for a long time.
    pub(crate) udp_blocked: Mutex<BTreeSet<SocketAddr>>,
    overflow_logged: AtomicBool,
}

/// Hashes of the encoded ids known to chitchat, plus those received since its state was last read.
#[derive(Debug, Default)]
struct KnownIds(Mutex<BTreeSet<u64>>);

impl KnownIds {
    fn len(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    fn replace(&self, ids: BTreeSet<u64>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = ids;
    }

    fn contains_any(&self, ids: &[&[u8]]) -> bool {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        ids.iter().any(|id| known.contains(&xxh3_64(id)))
    }

    /// Adds all of a datagram's ids, or none if they would exceed the limit.
    fn admit(&self, ids: &[&[u8]]) -> bool {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let hashes = ids.iter().map(|id| xxh3_64(id));
        let new: BTreeSet<u64> = hashes.filter(|id| !known.contains(id)).collect();
        if known.len() + new.len() > HARD_MAX_INCARNATIONS {
            return false;
        }
        known.extend(new);
        true
    }
}

/// The transport that chitchat uses instead of its own UDP socket.
#[derive(Clone)]
struct GossipTransport {
    node: NodeId,
    datagrams: Arc<dyn Datagrams>,
    counters: Arc<DatagramCounters>,
    known: Arc<KnownIds>,
    cluster: Arc<str>,
    senders: GossipSenders,
    /// Taken by the only socket that is opened.
    delivered: Arc<Mutex<Option<mpsc::Receiver<DeliveredMessage>>>>,
}

#[async_trait]
impl Transport for GossipTransport {
    async fn open(&self, _listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let delivered = self
            .delivered
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        Ok(Box::new(GossipSocket {
            transport: self.clone(),
            outgoing: Vec::new(),
            incoming: vec![0; MAX_DATAGRAM_BYTES + 1],
            delivered: delivered.context("gossip has one socket")?,
            fallback: TcpFallback::default(),
            opened_at: Instant::now(),
            reply_over_link: false,
        }))
    }
}

struct GossipSocket {
    transport: GossipTransport,
    outgoing: Vec<u8>,
    incoming: Vec<u8>,
    delivered: mpsc::Receiver<DeliveredMessage>,
    fallback: TcpFallback,
    opened_at: Instant,
    /// Whether the last message arrived over a link. chitchat replies to each message before it
    /// receives the next.
    reply_over_link: bool,
}

impl GossipSocket {
    /// Sends `outgoing` over the link to the node at `peer_addr`, if there is one.
    fn send_over_link(&self, peer_addr: SocketAddr, is_udp_blocked: bool) {
        let message = Bytes::copy_from_slice(&self.outgoing);
        let _ = self.transport.senders.to_links.try_send(FallbackMessage {
            peer_addr,
            message,
            is_udp_blocked,
        });
    }

    /// Receives the next message from UDP or from a link. Cancel safe.
    async fn next_message(
        &mut self,
    ) -> std::io::Result<(SocketAddr, Result<ChitchatMessage, &'static str>)> {
        loop {
            let (length, from) = tokio::select! {
                biased;
                Some(DeliveredMessage { from, message, is_from_link }) = self.delivered.recv() => {
                    self.reply_over_link = is_from_link;
                    if is_from_link {
                        self.fallback.record_link_message(canonical(from), self.opened_at.elapsed());
                    }
                    return Ok((from, self.transport.parse(&message)));
                }
                received = self.transport.datagrams.recv_from(&mut self.incoming) => received?,
            };
            let datagram = self.incoming.get(..length).unwrap_or_default();
            if let Some(probe) = Probe::parse(datagram) {
                let _ = self.transport.senders.probes.try_send((from, probe));
                continue;
            }
            if let Some(message) = self.transport.parse_stranger(datagram) {
                let _ = self.transport.senders.strangers.try_send((from, message));
                continue;
            }
            self.reply_over_link = false;
            self.fallback.record_datagram(from);
            self.transport
                .counters
                .udp_blocked
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .remove(&from);
            return Ok((from, self.transport.parse(datagram)));
        }
    }
}

#[async_trait]
impl Socket for GossipSocket {
    /// Never fails: chitchat would log a warning for each error, and unreachable addresses are
    /// normal in gossip.
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        self.outgoing.clear();
        message.serialize(&mut self.outgoing);
        if self.outgoing.len() > MAX_DATAGRAM_BYTES {
            if self
                .transport
                .counters
                .oversized
                .fetch_add(1, Ordering::Relaxed)
                == 0
            {
                error!(
                    node = %self.transport.node, bytes = self.outgoing.len(),
                    "a gossip datagram exceeds {MAX_DATAGRAM_BYTES} bytes and was not sent: the cluster has too many \
                     nodes, or had too many restarts within {FORGET_DEAD_AFTER:?}"
                );
            }
            return Ok(());
        }
        if matches!(message, ChitchatMessage::Syn { .. }) {
            // A peer may advertise an IPv4-mapped address, but its datagrams never come from one.
            let route = self.fallback.route_request(canonical(to));
            if route != GossipRoute::Datagram {
                self.send_over_link(to, route == GossipRoute::UdpBlocked);
            }
        } else if self.reply_over_link {
            self.send_over_link(to, false);
            return Ok(());
        }
        match self.transport.datagrams.send_to(&self.outgoing, to).await {
            Ok(()) => self.transport.counters.sent.fetch_add(1, Ordering::Relaxed),
            Err(error) => {
                debug!(node = %self.transport.node, addr = %to, %error, "a gossip datagram could not be sent");
                self.transport
                    .counters
                    .unsent
                    .fetch_add(1, Ordering::Relaxed)
            }
        };
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let (from, parsed) = match self.next_message().await {
                Ok(received) => received,
                // Windows reports each datagram that was sent to a closed port. A delay for each would
                // let them queue up in front of the peers' gossip.
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => continue,
                Err(error) => {
                    // Linux reports a lack of memory here, which does not break the socket. The
                    // delay prevents a busy loop if the socket is broken.
                    debug!(node = %self.transport.node, %error, "receiving gossip failed");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            match parsed {
                Ok(message) => {
                    self.transport
                        .counters
                        .received
                        .fetch_add(1, Ordering::Relaxed);
                    return Ok((from, message));
                }
                Err(reason) => {
                    debug!(node = %self.transport.node, addr = %from, reason, "a datagram was dropped");
                    self.transport
                        .counters
                        .garbage
                        .fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }
}

impl GossipTransport {
    /// Returns `None` for garbage, and for gossip that is known to be this cluster's.
    fn parse_stranger(&self, bytes: &[u8]) -> Option<StrangerMessage> {
        if bytes == ChitchatMessage::BadCluster.serialize_to_vec() {
            return Some(StrangerMessage::Refusal);
        }
        let ids = digest_ids(bytes)?;
        if ids.is_empty() || self.known.contains_any(&ids) {
            return None;
        }
        self.decode(bytes).ok()?;
        let parse_id = |mut id| parse_member(&ChitchatId::deserialize(&mut id).ok()?);
        Some(StrangerMessage::Gossip {
            listed: ids.into_iter().filter_map(parse_id).collect(),
            message: Bytes::copy_from_slice(bytes),
        })
    }

    fn decode(&self, bytes: &[u8]) -> Result<ChitchatMessage, &'static str> {
        if bytes.len() > MAX_DATAGRAM_BYTES {
            return Err("it is too long");
        }
        let message = ChitchatMessage::deserialize(&mut &*bytes).map_err(|_| "it is not gossip")?;
        match &message {
            ChitchatMessage::Syn { cluster_id, .. } if **cluster_id != *self.cluster => {
                return Err("it comes from another cluster");
            }
            ChitchatMessage::BadCluster => return Err("its sender belongs to another cluster"),
            ChitchatMessage::Syn { .. }
            | ChitchatMessage::SynAck { .. }
            | ChitchatMessage::Ack { .. } => {}
        }
        Ok(message)
    }

    /// Decodes a message, and records its incarnations as known.
    fn parse(&self, bytes: &[u8]) -> Result<ChitchatMessage, &'static str> {
        let message = self.decode(bytes)?;
        let ids = digest_ids(bytes).ok_or("its digest is malformed")?;
        if !self.known.admit(&ids) {
            if !self.counters.overflow_logged.swap(true, Ordering::Relaxed) {
                error!(
                    node = %self.node,
                    "gossip reports more than {HARD_MAX_INCARNATIONS} incarnations; this node ignores the excess, so it \
                     will not discover some nodes: the cluster has too many nodes, or had too many restarts within \
                     {FORGET_DEAD_AFTER:?}"
                );
            }
            return Err("it would exceed the limit on incarnations");
        }
        Ok(message)
    }
}

/// Extracts the encoded ids from the digest of a message. chitchat's fields are
/// private, so this reads the bytes: magic (2), version (1), type (1; types 0 and 1 carry a
/// digest), count (2), then the entries. An id is the length of a name (2), the name, a generation
/// (8), an IP version (1), an address (4 or 16) and a port (2).
fn digest_ids(bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let [_, _, _, kind, rest @ ..] = bytes else {
        return None;
    };
    if *kind > 1 {
        return Some(Vec::new());
    }
    let (count, mut rest) = rest.split_first_chunk::<2>()?;
    (0..u16::from_le_bytes(*count))
        .map(|_| {
            let version_at = 2 + usize::from(u16::from_le_bytes(*rest.first_chunk()?)) + 8;
            let address_bytes = if *rest.get(version_at)? == 4 { 4 } else { 16 };
            let (id, versions) = rest.split_at_checked(version_at + 1 + address_bytes + 2)?;
            rest = versions.get(DIGEST_VERSIONS_BYTES..)?;
            Some(id)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_a_plain_short_text_is_accepted_as_a_version() {
        for version in [
            crate::VERSION,
            "1.0.0-rc.1+abc",
            &"1".repeat(MAX_VERSION_BYTES),
        ] {
            assert!(is_version(version), "{version}");
        }
        for text in [
            "",
            "0.1\n",
            "\u{1b}[2J",
            "0 1",
            "\"",
            &"1".repeat(MAX_VERSION_BYTES + 1),
        ] {
            assert!(!is_version(text), "{text:?}");
        }
    }

    /// Receives these errors, and after them only valid gossip.
    #[derive(Default)]
    struct FailingDatagrams(Mutex<Vec<ErrorKind>>);

    impl Datagrams for FailingDatagrams {
        fn local_addr(&self) -> std::io::Result<SocketAddr> {
            Ok(SocketAddr::from(([127, 0, 0, 1], 1)))
        }

        fn send_to<'a>(
            &'a self,
            _: &'a [u8],
            _: SocketAddr,
        ) -> futures::future::BoxFuture<'a, std::io::Result<()>> {
            async { Ok(()) }.boxed()
        }

        fn recv_from<'a>(
            &'a self,
            buffer: &'a mut [u8],
        ) -> futures::future::BoxFuture<'a, std::io::Result<(usize, SocketAddr)>> {
            async {
                if let Some(error) = self.0.lock().unwrap().pop() {
                    return Err(error.into());
                }
                let gossip = syn("demo", (0..1).map(id));
                buffer[..gossip.len()].copy_from_slice(&gossip);
                Ok((gossip.len(), self.local_addr()?))
            }
            .boxed()
        }
    }

    fn transport() -> GossipTransport {
        GossipTransport {
            node: NodeId::new("a").unwrap(),
            datagrams: Arc::new(FailingDatagrams::default()),
            counters: Arc::default(),
            known: Arc::default(),
            cluster: "demo".into(),
            senders: Gossip::channels().0,
            delivered: Arc::default(),
        }
    }

    fn id(n: usize) -> ChitchatId {
        let name = format!("{n:0>32}");
        ChitchatId::new(name, u64::MAX, "[fd00::1]:7946".parse().unwrap())
    }

    /// A SYN as chitchat writes it: header, digest, cluster name.
    fn syn(cluster: &str, ids: impl ExactSizeIterator<Item = ChitchatId>) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.extend(45_139_u16.to_le_bytes());
        bytes.extend([0, 0]);
        bytes.extend((ids.len() as u16).to_le_bytes());
        for id in ids {
            id.serialize(&mut bytes);
            bytes.extend([1; DIGEST_VERSIONS_BYTES]);
        }
        cluster.to_owned().serialize(&mut bytes);
        bytes
    }

    #[tokio::test(start_paused = true)]
    async fn resets_from_closed_ports_do_not_delay_gossip() {
        for (error, is_delayed) in [
            (ErrorKind::ConnectionReset, false),
            (ErrorKind::OutOfMemory, true),
        ] {
            let transport = GossipTransport {
                datagrams: Arc::new(FailingDatagrams(Mutex::new(vec![error; 100]))),
                delivered: Arc::new(Mutex::new(Some(mpsc::channel(1).1))),
                ..transport()
            };
            transport.parse(&syn("demo", (0..1).map(id))).unwrap();
            let mut socket = transport.open(([127, 0, 0, 1], 1).into()).await.unwrap();
            let start = Instant::now();
            socket.recv().await.unwrap();
            assert_eq!(Instant::now() > start, is_delayed, "{error}");
        }
    }

    #[test]
    fn only_gossip_of_this_cluster_is_accepted() {
        let transport = transport();
        assert!(transport.parse(&syn("demo", (0..3).map(id))).is_ok());
        assert_eq!(
            transport.parse(&syn("prod", (0..3).map(id))),
            Err("it comes from another cluster")
        );
        assert_eq!(transport.parse(b"GET / HTTP/1.1"), Err("it is not gossip"));
    }

    #[test]
    fn datagrams_fill_the_membership_up_to_the_cap_and_not_one_past_it() {
        let transport = transport();
        assert!(transport.parse(&syn("demo", (0..400).map(id))).is_ok());
        assert!(
            transport
                .parse(&syn("demo", (200..HARD_MAX_INCARNATIONS).map(id)))
                .is_ok()
        );
        let over = syn("demo", std::iter::once(id(HARD_MAX_INCARNATIONS)));
        assert_eq!(
            transport.parse(&over),
            Err("it would exceed the limit on incarnations")
        );
        assert!(transport.parse(&syn("demo", (0..400).map(id))).is_ok());
    }

    #[test]
    fn a_full_membership_fits_into_one_datagram() {
        let full = syn("demo", (0..HARD_MAX_INCARNATIONS).map(id));
        assert!(full.len() < MAX_DATAGRAM_BYTES, "{} bytes", full.len());
    }

    proptest! {
        #[test]
        fn garbage_datagrams_never_panic(kind in 0_u8..5, body in proptest::collection::vec(any::<u8>(), 0..400)) {
            let mut bytes = Vec::new();
            bytes.extend(45_139_u16.to_le_bytes());
            bytes.extend([0, kind]);
            bytes.extend(&body);
            let transport = transport();
            let _ = transport.parse_stranger(&bytes);
            let _ = transport.parse(&bytes);
            let _ = transport.parse(&body);
        }
    }
}
