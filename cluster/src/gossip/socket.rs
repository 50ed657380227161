//! The gossip socket: chitchat's transport over datagrams, and over links where UDP is blocked.
//!
//! Invariant: chitchat receives only well-formed gossip of this cluster, within the limit on
//! incarnations. Liveness probes and the gossip of strangers go to the core instead.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use bytes::Bytes;
use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatId, ChitchatMessage, Deserializable, Serializable};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::{debug, error};

use super::digest::{KnownIds, digest_ids};
use super::{
    FORGET_DEAD_AFTER, FallbackMessage, GossipSenders, StrangerMessage, is_incompatible_id,
    parse_member,
};
use crate::core::tcp_fallback::{GossipRoute, TcpFallback};
use crate::network::Datagrams;
use crate::primitives::addr::canonical;
use crate::primitives::id::NodeId;
use crate::primitives::limits::{HARD_MAX_INCARNATIONS, MAX_DATAGRAM_BYTES};
use crate::primitives::probe::Probe;

/// A gossip message that the socket receives from this node instead of from the network.
#[derive(Debug)]
pub(super) struct DeliveredMessage {
    pub(super) from: SocketAddr,
    pub(super) message: Bytes,
    pub(super) is_from_link: bool,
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

/// The transport that chitchat uses instead of its own UDP socket.
#[derive(Clone)]
pub(super) struct GossipTransport {
    pub(super) node: NodeId,
    pub(super) datagrams: Arc<dyn Datagrams>,
    pub(super) counters: Arc<DatagramCounters>,
    pub(super) known: Arc<KnownIds>,
    /// The cluster's name.
    pub(super) cluster: Arc<str>,
    pub(super) cluster_id: Arc<str>,
    pub(super) senders: GossipSenders,
    /// Taken by the only socket that is opened.
    pub(super) delivered: Arc<Mutex<Option<mpsc::Receiver<DeliveredMessage>>>>,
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
        // At rest, a third of all datagrams would say nothing.
        if is_empty_ack(&message) {
            return Ok(());
        }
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

/// Whether a message ends an exchange without an update. Only the other two carry heartbeats.
fn is_empty_ack(message: &ChitchatMessage) -> bool {
    const EMPTY_DELTA_BYTES: usize = 1;
    matches!(message, ChitchatMessage::Ack { delta } if delta.serialized_len() == EMPTY_DELTA_BYTES)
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
        if let Ok(ChitchatMessage::Syn { cluster_id, .. }) =
            ChitchatMessage::deserialize(&mut &*bytes)
            && is_incompatible_id(&cluster_id, &self.cluster)
        {
            return Some(StrangerMessage::Incompatible);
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
            ChitchatMessage::Syn { cluster_id, .. } if **cluster_id != *self.cluster_id => {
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

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use futures::FutureExt;
    use proptest::prelude::*;

    use super::*;
    use crate::gossip::Gossip;
    use crate::gossip::digest::DIGEST_VERSIONS_BYTES;

    const DEMO: &str = "demo rhythm=slow gossip=2";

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
                let gossip = syn(DEMO, (0..1).map(id));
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
            cluster_id: DEMO.into(),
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
            transport.parse(&syn(DEMO, (0..1).map(id))).unwrap();
            let mut socket = transport.open(([127, 0, 0, 1], 1).into()).await.unwrap();
            let start = Instant::now();
            socket.recv().await.unwrap();
            assert_eq!(Instant::now() > start, is_delayed, "{error}");
        }
    }

    #[tokio::test]
    async fn an_empty_acknowledgement_is_not_sent() {
        let transport = GossipTransport {
            delivered: Arc::new(Mutex::new(Some(mpsc::channel(1).1))),
            ..transport()
        };
        let peer = ([127, 0, 0, 1], 2).into();
        let mut socket = transport.open(peer).await.unwrap();
        // The header of an acknowledgement, and the end of its delta.
        let empty = [&45_139_u16.to_le_bytes()[..], &[0, 2, 0]].concat();
        for (bytes, sent) in [(empty, 0), (syn(DEMO, (0..1).map(id)), 1)] {
            let message = transport.decode(&bytes).unwrap();
            socket.send(peer, message).await.unwrap();
            assert_eq!(transport.counters.sent.load(Ordering::Relaxed), sent);
        }
    }

    #[test]
    fn only_gossip_of_this_cluster_is_accepted() {
        let transport = transport();
        assert!(transport.parse(&syn(DEMO, (0..3).map(id))).is_ok());
        assert_eq!(
            transport.parse(&syn("prod gossip=2", (0..3).map(id))),
            Err("it comes from another cluster")
        );
        assert_eq!(transport.parse(b"GET / HTTP/1.1"), Err("it is not gossip"));
    }

    #[test]
    fn gossip_is_incompatible_if_it_has_this_name_and_another_suffix() {
        for (cluster_id, expected) in [
            ("demo", true),
            ("demo rhythm=slow", true),
            ("demo rhythm=fast", true),
            ("demo rhythm=slow gossip=3", true),
            (DEMO, false),
            ("demo rhythm=fast gossip=2", false),
            ("demo2 rhythm=slow", false),
            ("demo 2 rhythm=slow", false),
            ("prod rhythm=slow", false),
        ] {
            let message = transport().parse_stranger(&syn(cluster_id, (0..1).map(id)));
            let is_incompatible = matches!(message, Some(StrangerMessage::Incompatible));
            assert_eq!(is_incompatible, expected, "{cluster_id}");
        }
    }

    #[test]
    fn datagrams_fill_the_membership_up_to_the_cap_and_not_one_past_it() {
        let transport = transport();
        assert!(transport.parse(&syn(DEMO, (0..400).map(id))).is_ok());
        assert!(
            transport
                .parse(&syn(DEMO, (200..HARD_MAX_INCARNATIONS).map(id)))
                .is_ok()
        );
        let over = syn(DEMO, std::iter::once(id(HARD_MAX_INCARNATIONS)));
        assert_eq!(
            transport.parse(&over),
            Err("it would exceed the limit on incarnations")
        );
        assert!(transport.parse(&syn(DEMO, (0..400).map(id))).is_ok());
    }

    #[test]
    fn a_full_membership_fits_into_one_datagram() {
        let full = syn(DEMO, (0..HARD_MAX_INCARNATIONS).map(id));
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
