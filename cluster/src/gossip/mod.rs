//! Gossip membership. This is the only module that uses chitchat.
//!
//! chitchat disseminates membership and detects failures. This module gives it a socket on our
//! network abstraction and converts its state into [`LiveNode`]s. A node publishes only its id, its
//! version, its broken links and those that bypass one, and, when it leaves, a marker that says so.
//!
//! - `socket`: the socket, which also carries probes and falls back to links
//! - `digest`: the incarnations that a message lists, and the limit on their number

mod digest;
mod socket;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chitchat::{
    ChitchatConfig, ChitchatHandle, ChitchatId, ChitchatMessage, FailureDetectorConfig, NodeState,
    Serializable, spawn_chitchat,
};
use futures::FutureExt;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use self::digest::KnownIds;
pub(crate) use self::socket::DatagramCounters;
use self::socket::{DeliveredMessage, GossipTransport};
use crate::config::ClusterConfig;
use crate::core::membership::LiveNode;
use crate::network::Datagrams;
use crate::primitives::id::{Incarnation, NodeId, Origin};
use crate::primitives::knobs::Knob;
use crate::primitives::limits::MAX_BROKEN_LINKS;
use crate::primitives::member::Member;
use crate::primitives::probe::Probe;

/// How long chitchat remembers a dead incarnation; digests omit it after half of this time. A node
/// that returns later is rediscovered. Our own membership table remembers it for the whole grace
/// period.
const FORGET_DEAD_AFTER: Duration = Duration::from_secs(30);

/// The end of the cluster's id in gossip. It changes only in a release that cannot run beside the one
/// before, whose nodes must never list each other as members.
const CLUSTER_ID_SUFFIX: &str = " gossip=2";

/// The key that a node sets when it leaves gracefully.
const LEFT_KEY: &str = "left";

/// The key that lists the live nodes to which a node has no link, as comma-separated hexadecimal
/// origins.
const BROKEN_KEY: &str = "broken";

/// The key that lists the working links that may bypass a broken one, in the same format.
const WORKING_KEY: &str = "working";

/// The key under which a node publishes its version.
const VERSION_KEY: &str = "version";

/// The key under which a node publishes its zone, if it has one.
const ZONE_KEY: &str = "zone";

/// The longest version that is accepted from a peer.
const MAX_VERSION_BYTES: usize = 32;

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
    /// Gossip of a cluster with this name and an incompatible release.
    Incompatible,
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
            cluster: config.cluster.as_str().into(),
            cluster_id: cluster_id(config).into(),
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
        self.publish_origins(BROKEN_KEY, broken).await;
    }

    /// Publishes the working links that may bypass a broken one.
    pub(crate) async fn publish_working_links(&self, working: &BTreeSet<Origin>) {
        self.publish_origins(WORKING_KEY, working).await;
    }

    async fn publish_origins(&self, key: &str, origins: &BTreeSet<Origin>) {
        let origins: Vec<String> = origins
            .iter()
            .map(|origin| format!("{:x}", origin.0))
            .collect();
        let chitchat = self.handle.chitchat();
        chitchat
            .lock()
            .await
            .self_node_state()
            .set(key, origins.join(","));
    }

    /// How many incarnations are known, this node's included.
    pub(crate) async fn known_incarnations(&self) -> usize {
        let chitchat = self.handle.chitchat();
        let chitchat = chitchat.lock().await;
        let ids = chitchat.node_states().keys();
        let count = ids.len();
        // The socket records every id that chitchat gets, so equally many are the same ones.
        if count != self.known.len() {
            self.known.replace(ids);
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
        working_links: (state.get(WORKING_KEY).map_or_default(parse_origins)),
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

/// Nodes of another cluster, with other settings or of an incompatible release do not take part in
/// the gossip.
fn cluster_id(config: &ClusterConfig) -> String {
    let settings = config
        .alike
        .iter()
        .map(|(setting, value)| format!(" {setting}={value}"));
    std::iter::once(config.cluster.clone())
        .chain(settings)
        .chain([CLUSTER_ID_SUFFIX.to_owned()])
        .collect()
}

/// Whether an id is that of the cluster `name` under an incompatible release, with any settings.
fn is_incompatible_id(id: &str, name: &str) -> bool {
    let is_setting = |text: &str| text.split(' ').next().is_some_and(|it| it.contains('='));
    let has_name = |rest: &str| rest.is_empty() || rest.strip_prefix(' ').is_some_and(is_setting);
    id.strip_prefix(name).is_some_and(has_name) && !id.ends_with(CLUSTER_ID_SUFFIX)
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

#[cfg(test)]
mod tests {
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
}
