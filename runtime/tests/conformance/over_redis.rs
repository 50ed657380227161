//! Three nodes on one real Redis, with only the ACL permissions that the manual lists.

use headcount::RedisPresence;
use headcount::backend::redis::RedisBuilder;
use headcount::config::Limits;
use headcount_cluster::platform::executor::with_runtime;

use crate::backend::Backend;
use crate::behaviour::{
    AckLevels, AtomicCommands, AtomicMode, Behaviour, BlockingPops, Increments, Owned,
    OwnedElements, PresenceQueries, PublishCount, Watches, Writes,
};
use crate::redis_server::{SHORT_LEASE, Server};

const NAMES: [&str; 3] = ["a", "b", "c"];

pub(crate) struct OverRedis {
    nodes: Vec<RedisPresence>,
    /// Removes the entries of crashed nodes, which the others would do only after a long lease.
    sweeper: Option<RedisPresence>,
    options: RedisBuilder,
    server: Server,
}

impl Backend for OverRedis {
    type Presence = RedisPresence;

    const NAME: &'static str = "Redis";
    const BEHAVIOUR: Behaviour = Behaviour {
        writes: Writes::Serialized,
        increments: Increments::Atomic,
        atomic_commands: AtomicCommands::Native,
        blocking_pops: BlockingPops::OnConnections,
        atomic_mode: AtomicMode::AlreadyAtomic,
        ack_levels: AckLevels::LocalOnly,
        publish_count: PublishCount::Processes,
        owned: Owned::Leased,
        owned_elements: OwnedElements::Refused,
        watches: Watches::Unsupported,
        presence_queries: PresenceQueries::WholeTopic,
        limits_memory: false,
    };

    async fn start(limits: Limits) -> Self {
        let (server, options) = with_runtime(Server::with_minimal_acl()).await;
        let mut nodes = Vec::new();
        for name in NAMES {
            let node = options
                .clone()
                .name(name)
                .limits(limits.clone())
                .connect()
                .await;
            nodes.push(node.expect("it connects"));
        }
        Self {
            nodes,
            sweeper: None,
            options,
            server,
        }
    }

    fn nodes(&self) -> Vec<RedisPresence> {
        self.nodes.clone()
    }

    async fn leave(&mut self) -> RedisPresence {
        let node = self.nodes.pop().expect("a node");
        node.clone().leave().await.expect("it leaves");
        node
    }

    async fn crash(&mut self) {
        // Dropping the last handle stops the heartbeat without a graceful leave.
        self.nodes.pop().expect("a node");
        let sweeper = self.options.clone().lease(SHORT_LEASE).connect();
        self.sweeper = Some(sweeper.await.expect("it connects"));
        with_runtime(self.server.expire_lease(NAMES[self.nodes.len()])).await;
    }
}
