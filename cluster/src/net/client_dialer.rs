//! The client dialer, which finds a node that accepts the client.
//!
//! The addresses are tried in turn. Each search starts after the address that was used last,
//! because that node has probably failed.

use std::fmt;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::time::sleep;

use super::dialer::connect_and_exchange;
use super::{Stream, World};
use crate::config::is_host_port;
use crate::link::client_handshake::{
    ClientHelloReply, ClientRefusal, Role, VERSIONS, decode_reply, encode,
};
use crate::primitives::backoff::Backoff;
use crate::primitives::id::NodeId;
use crate::primitives::limits::MAX_ADDRS_PER_SEED;
use crate::primitives::ports;

/// The timeout of a TCP connect, and separately of the handshake after it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The initial and the longest delay between searches.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// A connection to a node that has accepted this client.
pub struct NodeConnection {
    /// The connection.
    pub stream: Box<dyn Stream>,
    /// The node.
    pub node: NodeId,
    /// The largest frame that either side may send, in bytes: class byte and payload.
    pub max_frame_bytes: usize,
}

impl fmt::Debug for NodeConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connected")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

/// Connects a client to any node of one cluster.
#[derive(Debug)]
pub struct ClientDialer {
    world: World,
    cluster: String,
    /// Addresses as `host:port`, with the next one to try first.
    nodes: Vec<String>,
    /// The nodes that were not ready in the last search.
    unready: Vec<String>,
    backoff: Backoff,
    rng: SmallRng,
}

impl ClientDialer {
    /// Creates a dialer for `cluster`. Each node address is `host:port`, or has a port range such
    /// as `host:7946-7955`.
    pub fn new(world: World, cluster: String, nodes: Vec<String>) -> Self {
        let nodes = nodes
            .into_iter()
            .flat_map(|node| ports::expand(&node))
            .collect();
        let rng = SmallRng::seed_from_u64(world.rng_seed);
        Self {
            world,
            cluster,
            nodes,
            unready: Vec::new(),
            backoff: Backoff::new(BACKOFF.0, BACKOFF.1),
            rng,
        }
    }

    /// Tries each address once, until a node accepts this client. Returns the connection, if any,
    /// and each failed address with a description of its error.
    pub async fn connect_any(&mut self) -> (Option<NodeConnection>, Vec<(String, String)>) {
        let mut failed = Vec::new();
        self.unready.clear();
        for _ in 0..self.nodes.len() {
            let node = self.nodes[0].clone();
            self.nodes.rotate_left(1);
            match self
                .dial(
                    &node,
                    Role::Client {
                        cluster: self.cluster.clone(),
                    },
                )
                .await
            {
                Ok(connected) => {
                    self.backoff.reset();
                    return (Some(connected), failed);
                }
                Err(reason) => failed.push((node, reason)),
            }
        }
        (None, failed)
    }

    /// After a failed search, connects as an operator to a node that is not ready because it is
    /// waiting for other nodes.
    pub async fn connect_as_operator(&mut self) -> Option<NodeConnection> {
        for node in std::mem::take(&mut self.unready) {
            if let Ok(connected) = self
                .dial(
                    &node,
                    Role::Operator {
                        cluster: self.cluster.clone(),
                    },
                )
                .await
            {
                return Some(connected);
            }
        }
        None
    }

    /// Waits before the next search, with exponential backoff.
    pub async fn back_off(&mut self) {
        sleep(self.backoff.next_delay(&mut self.rng)).await;
    }

    async fn dial(&mut self, node: &str, role: Role) -> Result<NodeConnection, String> {
        if !is_host_port(node) {
            return Err("invalid address; it must be host:port, such as 10.0.0.1:7946".to_owned());
        }
        let addrs = self
            .world
            .network
            .resolve(node)
            .await
            .map_err(|error| format!("it cannot be resolved: {error}"))?;
        let hello = encode(&role);
        let mut reason = "the name resolves to no address".to_owned();
        for addr in addrs.into_iter().take(MAX_ADDRS_PER_SEED) {
            match connect_and_exchange(&*self.world.network, addr, CONNECT_TIMEOUT, &hello).await {
                Ok((_, versions, _)) if VERSIONS.common(versions).is_none() => {
                    reason = format!(
                        "the node there supports protocol versions {} to {}, and clients need \
                         version {}; upgrade the older of the two, because a client must be of \
                         a release that could join the cluster",
                        versions.min, versions.max, VERSIONS.max
                    );
                }
                Ok(((stream, _), _, body)) => match decode_reply(&body) {
                    Ok(ClientHelloReply::Accepted {
                        node,
                        max_frame_bytes,
                    }) => {
                        return Ok(NodeConnection {
                            stream,
                            node,
                            max_frame_bytes,
                        });
                    }
                    Ok(ClientHelloReply::Refused(refusal)) => {
                        self.unready
                            .extend((refusal == ClientRefusal::Unready).then(|| node.to_owned()));
                        reason = format!("the node there refused: {refusal}");
                    }
                    Err(error) => reason = error.to_string(),
                },
                Err(error) => reason = error.to_string(),
            }
        }
        Err(reason)
    }
}
