//! Three nodes, `n0` to `n2`, in a cluster or over a Redis.

use headcount::config::Limits;
use headcount::{Node, Rooms, RoomsError};

use crate::nodes::nodes;

/// Nodes that are started for one case and stopped with it.
pub(crate) trait Backend: Sized {
    async fn start(limits: Limits) -> Self;

    async fn rooms(&self, node: usize, namespace: &str) -> Result<Rooms, RoomsError>;

    /// Crashes the last node.
    fn kill_last(&mut self);

    /// Makes the last node leave gracefully.
    async fn leave_last(&mut self);
}

pub(crate) struct Cluster(pub(crate) Vec<Node>);

impl Backend for Cluster {
    async fn start(limits: Limits) -> Self {
        Self(nodes::<3>(limits).await.into())
    }

    async fn rooms(&self, node: usize, namespace: &str) -> Result<Rooms, RoomsError> {
        self.0[node].rooms(namespace).await
    }

    fn kill_last(&mut self) {
        self.0.pop().unwrap().kill();
    }

    async fn leave_last(&mut self) {
        self.0.pop().unwrap().leave().await;
    }
}

#[cfg(feature = "redis")]
pub(crate) use self::over_redis::OverRedis;

#[cfg(feature = "redis")]
mod over_redis {
    use std::time::Duration;

    use headcount::backend::redis::RedisNode;
    use headcount::config::Limits;
    use headcount::{Node, Rooms, RoomsError};

    use super::Backend;
    use crate::redis_server::{LEASE, SHORT_LEASE, Server};

    pub(crate) struct OverRedis {
        pub(crate) nodes: Vec<RedisNode>,
        pub(crate) server: Server,
    }

    impl OverRedis {
        /// Starts the nodes, with this lease for `n0` and long ones for the others.
        pub(crate) async fn with_lease(limits: Limits, lease: Duration) -> Self {
            let (server, options) = Server::with_minimal_acl().await;
            let mut nodes = Vec::new();
            // Only `n0` sweeps and polls the members. It starts last, so that it knows the others.
            for (index, lease) in [(2, LEASE), (1, LEASE), (0, lease)] {
                let options = options.clone().limits(limits.clone()).lease(lease);
                nodes.insert(
                    0,
                    Node::builder(format!("n{index}"))
                        .redis(options)
                        .start()
                        .await
                        .unwrap(),
                );
            }
            Self { nodes, server }
        }
    }

    impl Backend for OverRedis {
        async fn start(limits: Limits) -> Self {
            Self::with_lease(limits, SHORT_LEASE).await
        }

        async fn rooms(&self, node: usize, namespace: &str) -> Result<Rooms, RoomsError> {
            self.nodes[node].rooms(namespace).await
        }

        fn kill_last(&mut self) {
            self.nodes.pop().unwrap().kill();
            tokio::spawn(self.server.revoke_lease(&format!("n{}", self.nodes.len())));
        }

        async fn leave_last(&mut self) {
            self.nodes.pop().unwrap().leave().await.unwrap();
        }
    }
}
