//! A test node on loopback sockets, with helpers that wait for its events.
//!
//! The helpers never sleep for a fixed time. They wait for a condition, with a deadline that only a
//! failure reaches.

// Each test file is a separate binary that uses only part of this module.
#![allow(dead_code)]

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_harness::cut::{CutNetwork, Switch};
use cluster_harness::ports::free_port;
use cluster_harness::wait;
use headcount_cluster::{
    Class, Cluster, ClusterConfig, ClusterEvent, Link, Member, NodeId, StartError, World,
};
use tokio::sync::mpsc;
use tokio::task::LocalSet;
use tokio::time::timeout;

/// A test that waits longer than this has failed.
pub(crate) const DEADLINE: Duration = wait::HUNG_AFTER;

/// Runs a test as a node runs: on one thread, inside a `LocalSet`.
pub(crate) fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let local = LocalSet::new();
    runtime.block_on(
        local.run_until(async { timeout(DEADLINE * 2, test).await.expect("the test hangs") }),
    );
}

/// A configuration with short intervals and long timeouts. A test shortens only the timeout that it
/// tests.
pub(crate) fn config(name: &str, seeds: &[SocketAddr]) -> ClusterConfig {
    let mut config = ClusterConfig::new(
        NodeId::new(name).unwrap(),
        SocketAddr::from(([127, 0, 0, 1], 0)),
    );
    config.seeds = seeds.iter().map(ToString::to_string).collect();
    config.gossip_interval = Duration::from_millis(100);
    config.heartbeat_interval = Duration::from_millis(200);
    config.backoff_min = Duration::from_millis(20);
    config.backoff_max = Duration::from_millis(500);
    config.phi_threshold = 200.0;
    config.read_timeout = DEADLINE * 2;
    config.connect_timeout = Duration::from_mins(1);
    config.join_timeout = DEADLINE * 2;
    config
}

/// An address on which nothing listens.
pub(crate) fn dead_addr() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], free_port()))
}

pub(crate) struct Node {
    pub(crate) cluster: Cluster,
    pub(crate) events: mpsc::Receiver<ClusterEvent>,
}

impl Node {
    pub(crate) async fn start(name: &str, seeds: &[SocketAddr]) -> Self {
        Self::start_with(config(name, seeds)).await.unwrap()
    }

    pub(crate) async fn start_with(config: ClusterConfig) -> Result<Self, StartError> {
        let (cluster, events) = Cluster::start(config, World::real()).await?;
        Ok(Self { cluster, events })
    }

    /// Starts a node whose network can be cut off.
    pub(crate) async fn start_cuttable(config: ClusterConfig) -> (Self, Switch) {
        let switch = Switch::default();
        (Self::start_with_switch(&switch, config).await, switch)
    }

    pub(crate) async fn start_with_switch(switch: &Switch, config: ClusterConfig) -> Self {
        let world = World {
            network: Arc::new(CutNetwork(switch.clone())),
            ..World::real()
        };
        let (cluster, events) = Cluster::start(config, world).await.unwrap();
        Self { cluster, events }
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.cluster.me().addr
    }

    /// The next event, other than `ClockCompared`, which has no fixed place in the order.
    pub(crate) async fn next_event(&mut self) -> ClusterEvent {
        let what = format!("event of {:?}", self.cluster.me());
        self.until(&what, |event| {
            let is_incidental = matches!(
                event,
                ClusterEvent::ClockCompared | ClusterEvent::Founding(_)
            );
            (!is_incidental).then_some(event)
        })
        .await
    }

    /// Consumes events until `pick` returns a value.
    pub(crate) async fn until<T>(
        &mut self,
        what: &str,
        mut pick: impl FnMut(ClusterEvent) -> Option<T>,
    ) -> T {
        let search = async {
            loop {
                if let Some(found) = pick(self.events.recv().await.expect("the node runs")) {
                    return found;
                }
            }
        };
        timeout(DEADLINE, search)
            .await
            .unwrap_or_else(|_| panic!("no {what} within {DEADLINE:?}"))
    }

    /// Consumes events until a link to the named node is up.
    pub(crate) async fn wait_for_link(&mut self, name: &str) -> (Member, Link) {
        let what = format!("link to {name}");
        self.until(&what, |event| match event {
            ClusterEvent::LinkUp { peer, link } if peer.node.as_str() == name => Some((peer, link)),
            _ => None,
        })
        .await
    }

    /// Consumes events until links to all the named nodes are up, in any order.
    pub(crate) async fn wait_for_links(&mut self, names: &[&str]) {
        let mut missing: Vec<&str> = names.to_vec();
        self.until("link to each", |event| {
            if let ClusterEvent::LinkUp { peer, .. } = event {
                missing.retain(|name| *name != peer.node.as_str());
            }
            missing.is_empty().then_some(())
        })
        .await;
    }

    /// Consumes events until a frame of this class arrives.
    pub(crate) async fn next_frame(&mut self, wanted: Class) -> Bytes {
        self.until("frame", |event| match event {
            ClusterEvent::Frame { class, payload, .. } if class == wanted => Some(payload),
            _ => None,
        })
        .await
    }
}
