//! `+switch-master`: the event with which a sentinel tells its clients to connect elsewhere.
//!
//! It is not a published message. Only this node's Redis clients that have subscribed to exactly
//! that channel receive it, so an application's patterns never match it. Each gets the address that
//! `SENTINEL` would give it, which depends on the interface that it has connected to.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use headcount_cluster::NodeId;
use tokio::time::sleep;

use super::ServerState;
use crate::store::{ListenerMessage, MessageListener as _, Reader};

pub(super) const CHANNEL: &[u8] = b"+switch-master";

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What a node knows of the other nodes' Redis ports.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Topology {
    peers: BTreeMap<NodeId, SocketAddr>,
    /// It is not among `peers` if it is this node or has no Redis port.
    primary: Option<NodeId>,
}

impl Topology {
    fn of(store: Reader<'_>) -> Self {
        let peers = store.redis_addresses();
        Self {
            peers: peers.map(|(node, port)| (node.clone(), port)).collect(),
            primary: store.primary().cloned(),
        }
    }

    /// The master for a client that has connected to `local`: the primary, unless that listens on
    /// loopback and the client is on another machine.
    pub(super) fn master(&self, local: SocketAddr) -> SocketAddr {
        let local = SocketAddr::new(local.ip().to_canonical(), local.port());
        let primary = self.primary.as_ref().and_then(|node| self.peers.get(node));
        primary
            .filter(|primary| local.ip().is_loopback() || !primary.ip().is_loopback())
            .map_or(local, |primary| *primary)
    }

    /// The old and the new master for such a client, if it must switch. Without a primary, a client
    /// may be using any node as its master, so it switches to this one whenever another is lost.
    fn switch_from(&self, before: &Self, local: SocketAddr) -> Option<[SocketAddr; 2]> {
        let old = before.master(local);
        let new = self.master(local);
        if old != new {
            return Some([old, new]);
        }
        let mut peers = before.peers.iter().filter(|_| self.primary.is_none());
        let (_, lost) = peers.find(|(node, _)| !self.peers.contains_key(*node))?;
        Some([*lost, new])
    }
}

/// Sends the events until the server stops.
pub(super) async fn announce(server: &ServerState) {
    loop {
        sleep(POLL_INTERVAL).await;
        refresh(server);
    }
}

/// Returns the current topology, after announcing any change. `SENTINEL` must use it too: if it
/// named a master that came and went between two polls, no event would correct that.
pub(super) fn refresh(server: &ServerState) -> Topology {
    let mut known = server.topology.lock();
    let current = server.store.read(Topology::of);
    if current != *known {
        notify_subscribers(server, &known, &current);
        known.clone_from(&current);
    }
    current
}

fn notify_subscribers(server: &ServerState, before: &Topology, after: &Topology) {
    let clients = server.clients.all();
    // Unsubscribing takes the state lock too, so no event follows its confirmation.
    server.store.read(|_| {
        for client in &clients {
            if client.follows_failovers.load(Ordering::Relaxed)
                && let Some(local) = client.local_addr
                && let Some(masters) = after.switch_from(before, local)
            {
                let [old, new] = masters.map(|it| format!("{} {}", it.ip(), it.port()));
                client.on_message(&mut ListenerMessage {
                    topic: CHANNEL,
                    pattern: None,
                    payload: format!("{} {old} {new}", server.settings.cluster).as_bytes(),
                    encoded: Default::default(),
                });
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topology(peers: &[(&str, &str)], primary: Option<&str>) -> Topology {
        let node = |name| NodeId::new(name).unwrap();
        let peers = peers.iter();
        Topology {
            peers: peers
                .map(|it| (node(it.0), it.1.parse().unwrap()))
                .collect(),
            primary: primary.map(node),
        }
    }

    fn switch(before: &Topology, after: &Topology, local: &str) -> Option<[String; 2]> {
        let masters = after.switch_from(before, local.parse().unwrap())?;
        Some(masters.map(|it| it.to_string()))
    }

    #[test]
    fn without_a_primary_a_client_is_sent_to_the_interface_that_it_connected_to() {
        let before = topology(&[("b", "127.0.0.1:2")], None);
        let after = topology(&[], None);
        for local in ["192.0.2.1:1", "[::ffff:192.0.2.1]:1"] {
            let masters = switch(&before, &after, local).unwrap();
            assert_eq!(masters, ["127.0.0.1:2", "192.0.2.1:1"]);
            assert_eq!(switch(&after, &before, local), None);
        }
    }

    #[test]
    fn only_a_client_on_this_machine_is_sent_to_a_primary_on_loopback() {
        let peers = [("b", "127.0.0.1:2"), ("c", "127.0.0.1:3")];
        let before = topology(&peers, Some("b"));
        let after = topology(&peers[1..], Some("c"));
        let masters = switch(&before, &after, "127.0.0.1:1").unwrap();
        assert_eq!(masters, ["127.0.0.1:2", "127.0.0.1:3"]);
        assert_eq!(switch(&before, &after, "192.0.2.1:1"), None);
    }
}
