//! `+switch-master`: the event with which a sentinel tells its clients to connect elsewhere.
//!
//! Each node publishes it to its own subscribers only, because each is a sentinel of its own.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use headcount_cluster::NodeId;
use headcount_presence::core::State;
use tokio::time::sleep;

use super::ServerState;

const CHANNEL: &[u8] = b"+switch-master";

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The Redis port of the primary, if that is another node and clients of other machines can reach
/// its port wherever they can reach this node's.
pub(super) fn primary_address(state: &State, own: SocketAddr) -> Option<SocketAddr> {
    let primary = state.primary()?;
    let (_, address) = state.redis_addresses().find(|(node, _)| *node == primary)?;
    (own.ip().is_loopback() || !address.ip().is_loopback()).then_some(address)
}

/// Publishes the event when the primary changes. Without a primary, a client may be using any node
/// as its master, so the event names this node whenever another one is lost.
pub(super) async fn announce(server: &ServerState, own: SocketAddr) {
    let mut peers: BTreeMap<NodeId, SocketAddr> = BTreeMap::new();
    let mut master = own;
    loop {
        sleep(POLL_INTERVAL).await;
        let (current, has_primary, new) = server.node.shared.read(|state, _| {
            let peers = state
                .redis_addresses()
                .map(|(node, address)| (node.clone(), address));
            (
                peers.collect::<BTreeMap<_, _>>(),
                state.primary().is_some(),
                primary_address(state, own).unwrap_or(own),
            )
        });
        let lost = peers
            .iter()
            .find(|(node, _)| !has_primary && !current.contains_key(*node));
        let old = if new == master {
            lost.map(|(_, address)| *address)
        } else {
            Some(master)
        };
        if let Some(old) = old {
            let event = format!(
                "{} {} {} {} {}",
                server.cluster,
                old.ip(),
                old.port(),
                new.ip(),
                new.port()
            );
            server
                .node
                .shared
                .write_topics(|state| state.publish_locally(CHANNEL, event.as_bytes()));
        }
        peers = current;
        master = new;
    }
}
