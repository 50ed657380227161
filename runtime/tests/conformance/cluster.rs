//! Three nodes on loopback.

use headcount::config::Limits;
use headcount::{Ack, ClusterPresence, Node, Presence};
use runtime_harness::nodes::{config_with, join};

use crate::backend::Backend;
use crate::behaviour::{
    AckLevels, AtomicCommands, AtomicMode, Behaviour, BlockingPops, Increments, Owned,
    OwnedElements, PresenceQueries, PublishCount, Watches, Writes,
};
use crate::fixture::TIMEOUT;
use crate::wait::until;

const NAMES: [&str; 3] = ["a", "b", "c"];

pub(crate) struct Cluster(Vec<Node>);

impl Backend for Cluster {
    type Presence = ClusterPresence;

    #[cfg(feature = "redis")]
    const NAME: &'static str = "cluster";
    const BEHAVIOUR: Behaviour = Behaviour {
        writes: Writes::Merged,
        increments: Increments::LocalSum,
        atomic_commands: AtomicCommands::OnLeader,
        blocking_pops: BlockingPops::OnLeader,
        atomic_mode: AtomicMode::AtomicCounters,
        ack_levels: AckLevels::Peers,
        publish_count: PublishCount::Subscriptions,
        owned: Owned::HiddenThenDropped,
        owned_elements: OwnedElements::Yes,
        watches: Watches::Yes,
        presence_queries: PresenceQueries::Indexed,
        limits_memory: true,
    };

    async fn start(limits: Limits) -> Self {
        let mut nodes = Vec::new();
        for name in NAMES {
            nodes.push(join(config_with(name, limits.clone()), &nodes).await);
        }
        let nodes = &nodes;
        until("the nodes are linked", async || {
            nodes
                .iter()
                .all(|node| node.linked().len() == NAMES.len() - 1)
        })
        .await;
        Self(nodes.clone())
    }

    fn nodes(&self) -> Vec<ClusterPresence> {
        // An explicit count, so that the write also waits for a node that is considered Down.
        let others = Ack::Peers(self.0.len() - 1);
        self.0
            .iter()
            .map(|node| node.presence().acknowledged(others, TIMEOUT))
            .collect()
    }

    fn unacknowledged(&self) -> Vec<ClusterPresence> {
        self.0.iter().map(Node::presence).collect()
    }

    async fn leave(&mut self) -> ClusterPresence {
        let node = self.0.pop().expect("a node");
        let presence = node.presence();
        node.leave().await;
        presence
    }

    async fn crash(&mut self) {
        self.0.pop().expect("a node").kill();
    }
}
