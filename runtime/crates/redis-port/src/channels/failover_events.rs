//! `+switch-master`: the event with which a sentinel tells its clients to connect elsewhere.
//!
//! It is not a published message. Only this node's Redis clients that have subscribed to exactly
//! that channel receive it, so an application's patterns never match it. Each gets the address that
//! `SENTINEL` would give it, which depends on the interface that it has connected to.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;

use headcount_cluster::NodeId;

use crate::ServerState;
use crate::store::{Condition, ListenerMessage};

pub(super) const CHANNEL: &[u8] = b"+switch-master";

/// A host name or an IP address, and a port.
pub(crate) type Address = (String, u16);

/// What a node knows of the cluster's Redis ports.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Topology {
    advertised: Option<Address>,
    peers: BTreeMap<NodeId, Address>,
    /// Those of the peers to which there is no link, as when they have just crashed.
    pub(crate) disconnected: Vec<Address>,
    /// It is not among `peers` if it is this node or has no Redis port.
    primary: Option<NodeId>,
    /// Why this node cannot serve. It then knows no master.
    pub(crate) outage: Option<Condition>,
}

impl Topology {
    fn of(server: &ServerState) -> Self {
        // Read before and after, so that the view of a minority is never taken for a healthy one.
        let outage = server.node.health().outage();
        let mut topology = Self::default();
        server.store.read(|store| {
            topology.primary = store.primary().cloned();
            for (node, address, is_linked) in store.redis_addresses() {
                (topology.disconnected).extend((!is_linked).then(|| address.clone()));
                topology.peers.insert(node.clone(), address);
            }
        });
        topology.advertised = server.advertised();
        topology.outage = outage.or_else(|| server.node.health().outage());
        topology
    }

    /// This node's address, for a client that has connected to `local`.
    pub(crate) fn own(&self, local: SocketAddr) -> Address {
        self.advertised
            .clone()
            .unwrap_or_else(|| (local.ip().to_canonical().to_string(), local.port()))
    }

    /// The other nodes that such a client can reach.
    pub(crate) fn others(&self, local: SocketAddr) -> impl Iterator<Item = Address> {
        self.peers
            .values()
            .filter(move |it| self.is_reachable(it, local))
            .cloned()
    }

    /// The master for such a client: the primary if it can reach that, or else this node.
    pub(crate) fn master(&self, local: SocketAddr) -> Address {
        let primary = self.primary.as_ref().and_then(|node| self.peers.get(node));
        primary
            .filter(|it| self.is_reachable(it, local))
            .map_or_else(|| self.own(local), Clone::clone)
    }

    /// A client on another machine cannot reach a port on loopback.
    fn is_reachable(&self, address: &Address, local: SocketAddr) -> bool {
        let is_loopback = |(host, _): &Address| {
            host.parse()
                .is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
        };
        !is_loopback(address)
            || local.ip().to_canonical().is_loopback()
            || is_loopback(&self.own(local))
    }

    /// The old and the new master for such a client, if it must switch. Without a primary, a client
    /// may be using any node as its master, so it switches to this one whenever another is lost.
    fn switch_from(&self, before: &Self, local: SocketAddr) -> Option<[Address; 2]> {
        let old = before.master(local);
        let new = self.master(local);
        if old != new {
            return Some([old, new]);
        }
        let mut peers = before.peers.iter().filter(|_| self.primary.is_none());
        let (_, lost) = peers.find(|(node, _)| !self.peers.contains_key(*node))?;
        Some([lost.clone(), new])
    }
}

/// Returns the current topology, after announcing any change. `SENTINEL` must use it too: if it
/// named a master that came and went between two polls, no event would correct that.
pub(crate) fn refresh(server: &ServerState) -> Topology {
    let mut known = server.topology.lock();
    let current = Topology::of(server);
    *server.outage.lock() = current.outage;
    if current.outage.is_none() && current != *known {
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
                let [old, new] = masters.map(|(host, port)| format!("{host} {port}"));
                client.deliver(&mut ListenerMessage {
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
                .map(|it| (node(it.0), Topology::default().own(it.1.parse().unwrap())))
                .collect(),
            primary: primary.map(node),
            ..Topology::default()
        }
    }

    fn switch(before: &Topology, after: &Topology, local: &str) -> Option<[String; 2]> {
        let masters = after.switch_from(before, local.parse().unwrap())?;
        Some(masters.map(|(host, port)| format!("{host}:{port}")))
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
