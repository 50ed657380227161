//! `LocalPresence`: one node without a cluster.

use std::sync::Arc;

use headcount::LocalPresence;
use headcount::config::Limits;
use headcount_cluster::SystemClock;

use crate::backend::Backend;
use crate::behaviour::{
    AckLevels, AtomicCommands, AtomicMode, Behaviour, BlockingPops, Increments, Owned,
    OwnedElements, PresenceQueries, PublishCount, Watches, Writes,
};

pub(crate) struct Local(LocalPresence);

impl Backend for Local {
    type Presence = LocalPresence;

    #[cfg(feature = "redis")]
    const NAME: &'static str = "Local";
    const BEHAVIOUR: Behaviour = Behaviour {
        writes: Writes::Serialized,
        increments: Increments::Atomic,
        atomic_commands: AtomicCommands::Native,
        blocking_pops: BlockingPops::InProcess,
        atomic_mode: AtomicMode::NoEffect,
        ack_levels: AckLevels::NoReplicas,
        publish_count: PublishCount::Subscriptions,
        owned: Owned::SingleNode,
        owned_elements: OwnedElements::Yes,
        watches: Watches::Yes,
        presence_queries: PresenceQueries::Indexed,
        limits_memory: true,
    };

    async fn start(limits: Limits) -> Self {
        Self(LocalPresence::with_limits(limits, Arc::new(SystemClock)))
    }

    fn nodes(&self) -> Vec<LocalPresence> {
        vec![self.0.clone()]
    }

    async fn leave(&mut self) -> LocalPresence {
        panic!("a LocalPresence lives as long as its process")
    }

    async fn crash(&mut self) {
        panic!("a LocalPresence lives as long as its process")
    }
}
