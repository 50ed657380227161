//! External interfaces of a node: the key file, HTTP, the Redis port, and warnings about unauthenticated access.
//!
//! Only a node with its own thread has these, and their tasks end with that thread.

use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::{ClusterConfig, KeyMode, Keyring, Member};
use tracing::warn;

use crate::config::{Config, keys};
use crate::node::{Node, NodeError};

pub(super) struct Outside {
    config: Config,
    /// Whether other machines can reach the node.
    is_exposed: bool,
    keyring: Option<Arc<Keyring>>,
    pub(super) heartbeat_interval: Duration,
}

/// The listeners that a leaving node closes before it completes its pending calls.
#[derive(Default)]
pub(super) struct Doors {
    #[cfg(feature = "resp")]
    resp: Option<crate::server::resp::OpenDoor>,
}

impl Doors {
    #[cfg_attr(not(feature = "resp"), allow(clippy::unused_async))]
    pub(super) async fn part(&mut self) {
        #[cfg(feature = "resp")]
        if let Some(door) = &mut self.resp {
            door.part().await;
        }
    }
}

impl Outside {
    pub(super) fn new(config: Config, cluster: &ClusterConfig) -> Self {
        let is_exposed = !cluster.listen.ip().is_loopback() || !cluster.advertise.ip().is_loopback();
        Self { config, is_exposed, keyring: cluster.keyring.clone(), heartbeat_interval: cluster.heartbeat_interval }
    }

    /// Starts these services, once the node is listening.
    #[cfg_attr(not(any(feature = "http", feature = "resp")), allow(clippy::unnecessary_wraps))]
    pub(super) fn attend(self, node: &Node) -> Result<Doors, NodeError> {
        if self.is_exposed {
            self.warn_of_strangers(&node.me());
        }
        if self.keyring.is_none() && self.config.key_mode != KeyMode::default() {
            warn!(node = %node.me().node, "`key_mode` has no effect without keys, and traffic is not encrypted; set \
                `keys` or `keys_file`");
        }
        if let (Some(file), Some(keyring)) = (&self.config.keys_file, self.keyring) {
            tokio::task::spawn_local(keys::follow(node.me().node, file.clone(), keyring));
        }
        #[cfg(feature = "http")]
        crate::server::http::open(node, &self.config)?;
        Ok(Doors {
            #[cfg(feature = "resp")]
            resp: Some(crate::server::resp::OpenDoor::open(node, &self.config)?),
        })
    }

    /// Logs a warning if processes without a cluster key can connect.
    fn warn_of_strangers(&self, me: &Member) {
        match self.keyring.as_ref().map(|keyring| keyring.mode()) {
            None => warn!(
                node = %me.node,
                "this node has no key, so anyone who can reach {} can join the cluster and read and write all data; \
                 set `keys` (`headcount keygen` generates a key)",
                me.addr
            ),
            Some(KeyMode::Accept | KeyMode::Send) => warn!(
                node = %me.node,
                "this node's `key_mode` also admits nodes and clients that have no key; remove that setting as soon as \
                 all nodes have the key"
            ),
            Some(KeyMode::Require) => {}
        }
    }
}
