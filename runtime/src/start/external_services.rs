//! External interfaces of a node: the key file, HTTP, the Redis port, and warnings about
//! unauthenticated access.
//!
//! Only a node with its own thread has these, and their tasks end with that thread.

use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::{ClusterConfig, KeyMode, Keyring, Member};
use tracing::warn;

use crate::config::{Config, cluster_key_file};
use crate::node::{Node, NodeError};

pub(super) struct ExternalServices {
    config: Config,
    /// Whether other machines can reach the node.
    is_exposed: bool,
    has_fixed_port: bool,
    keyring: Option<Arc<Keyring>>,
    pub(super) heartbeat_interval: Duration,
}

/// Where a node runs.
pub(super) enum Host {
    OwnThread(ExternalServices),
    Simulation(Config),
}

/// The listeners that a leaving node closes before it completes its pending calls.
pub(super) struct ExternalListeners {
    #[cfg(feature = "resp")]
    resp: headcount_resp::RespServer,
}

impl ExternalListeners {
    /// Those of a simulated node: the Redis protocol, which the leader needs even without a port.
    #[cfg_attr(
        not(feature = "resp"),
        allow(unused_variables, clippy::unnecessary_wraps)
    )]
    pub(super) fn simulated(node: &Node, config: &Config) -> Result<Self, NodeError> {
        Ok(Self {
            #[cfg(feature = "resp")]
            resp: headcount_resp::RespServer::start_simulated(
                node.for_resp_server(),
                config.resp_settings(Vec::new()),
                config.resp.is_enabled() || config.resp.mode == crate::config::RespMode::Primary,
            )?,
        })
    }

    #[cfg_attr(not(feature = "resp"), allow(clippy::unused_async))]
    pub(super) async fn drain(&mut self) {
        #[cfg(feature = "resp")]
        self.resp.shutdown(crate::node::FINISH_DEADLINE / 2).await;
    }
}

impl ExternalServices {
    pub(super) fn new(config: Config, cluster: &ClusterConfig) -> Self {
        let is_exposed =
            !cluster.listen.ip().is_loopback() || !cluster.advertise.ip().is_loopback();
        Self {
            config,
            is_exposed,
            has_fixed_port: cluster.listen.port() != 0,
            keyring: cluster.keyring.clone(),
            heartbeat_interval: cluster.heartbeat_interval,
        }
    }

    /// Whether the settings say that the data may end with the last node.
    pub(super) fn is_data_disposable(&self) -> bool {
        !self.config.save_on_leave && self.config.data_dir.is_none()
    }

    /// Whether the node is one that no later start continues, as in a test.
    pub(super) fn is_temporary(&self) -> bool {
        !self.is_exposed && !self.has_fixed_port && self.config.data_dir.is_none()
    }

    /// Starts these services, once the node is listening.
    #[cfg_attr(
        not(any(feature = "http", feature = "resp")),
        allow(clippy::unnecessary_wraps)
    )]
    pub(super) fn start(self, node: &Node) -> Result<ExternalListeners, NodeError> {
        if self.is_exposed {
            self.warn_if_unauthenticated(&node.me());
        }
        if let (Some(file), Some(keyring)) = (&self.config.keys_file, self.keyring) {
            tokio::task::spawn_local(cluster_key_file::watch_file(
                node.me().node,
                file.clone(),
                keyring,
            ));
        }
        tokio::task::spawn_local(crate::doctor::service::run(
            node.clone(),
            self.config.clone(),
            self.is_exposed,
        ));
        #[cfg(feature = "http")]
        crate::server::http::start(node, &self.config)?;
        Ok(ExternalListeners {
            #[cfg(feature = "resp")]
            resp: headcount_resp::RespServer::start(
                node.for_resp_server(),
                self.config.resp_settings(self.config.resp_addrs()?),
            )?,
        })
    }

    /// Logs a warning if processes without a cluster key can connect.
    fn warn_if_unauthenticated(&self, me: &Member) {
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
