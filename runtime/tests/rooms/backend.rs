//! Three nodes, `n0` to `n2`, in a cluster or over a Redis.

use headcount::{Limits, Node, Rooms, RoomsError};

use crate::nodes::nodes;

/// Nodes that are started for one case and stopped with it.
pub(crate) trait Backend: Sized {
    /// Whether a node's queries immediately reflect that one of its own sockets was dropped.
    const ENDS_AT_ONCE: bool;

    async fn start(limits: Limits) -> Self;

    async fn rooms(&self, node: usize, namespace: &str) -> Result<Rooms, RoomsError>;

    /// Crashes the last node.
    fn kill_last(&mut self);

    /// Makes the last node leave gracefully.
    async fn let_last_leave(&mut self);
}

pub(crate) struct Cluster(pub(crate) Vec<Node>);

impl Backend for Cluster {
    const ENDS_AT_ONCE: bool = true;

    async fn start(limits: Limits) -> Self {
        Self(nodes::<3>(limits).await.into())
    }

    async fn rooms(&self, node: usize, namespace: &str) -> Result<Rooms, RoomsError> {
        self.0[node].rooms(namespace).await
    }

    fn kill_last(&mut self) {
        self.0.pop().unwrap().kill();
    }

    async fn let_last_leave(&mut self) {
        self.0.pop().unwrap().leave().await;
    }
}

#[cfg(feature = "redis")]
pub(crate) use self::over_redis::OverRedis;

#[cfg(feature = "redis")]
mod over_redis {
    use headcount::{Limits, Node, RedisNode, Rooms, RoomsError};

    use super::Backend;
    use crate::nodes::LONG;
    use crate::server::Server;

    pub(crate) struct OverRedis {
        pub(crate) nodes: Vec<RedisNode>,
        pub(crate) server: Server,
    }

    impl Backend for OverRedis {
        const ENDS_AT_ONCE: bool = false;

        async fn start(limits: Limits) -> Self {
            let (server, options) = Server::with_least_rights().await;
            let mut nodes = Vec::new();
            for index in 0..3 {
                // A long timeout, so that an overloaded test machine does not fail the test.
                let options = options.clone().limits(limits.clone()).command_timeout(LONG);
                nodes.push(Node::builder(format!("n{index}")).redis(options).start().await.unwrap());
            }
            Self { nodes, server }
        }

        async fn rooms(&self, node: usize, namespace: &str) -> Result<Rooms, RoomsError> {
            self.nodes[node].rooms(namespace).await
        }

        fn kill_last(&mut self) {
            self.nodes.pop().unwrap().kill();
        }

        async fn let_last_leave(&mut self) {
            self.nodes.pop().unwrap().leave().await.unwrap();
        }
    }
}
