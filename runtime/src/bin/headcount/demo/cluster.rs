//! The demo's cluster.
//!
//! Each node has a slot that outlives it and keeps the name, address and seeds for a restart. All
//! nodes use ports chosen by the operating system, so the demo does not conflict with other
//! processes.

use headcount::{ClusterPresence, MemberState, Node, NodeBuilder, NodeError, Presence as _};
use tokio::task::JoinHandle;

use super::DemoError;
use super::chat_counts::{MessageCounter, MessageCounts};

/// The pattern of all chat topics.
const ALL_CHATS: &str = "chat:*";

/// All slots, in the order in which their nodes were started.
#[derive(Debug)]
pub(super) struct DemoCluster {
    slots: Vec<NodeSlot>,
}

#[derive(Debug)]
struct NodeSlot {
    name: String,
    address: String,
    seeds: Vec<String>,
    running: Option<RunningNode>,
}

#[derive(Debug)]
struct RunningNode {
    node: Node,
    presence: ClusterPresence,
    owned: ClusterPresence,
    counter: Option<MessageCounter>,
}

/// A node's statistics for the table.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeCounts {
    pub(super) members: usize,
    pub(super) keys: usize,
    pub(super) entries: usize,
    pub(super) owned: usize,
    /// Messages that arrived here since the start.
    pub(super) received: u64,
}

impl DemoCluster {
    /// Starts nodes `a`, `b`, .. one after the other.
    pub(super) async fn start(count: usize) -> Result<Self, DemoError> {
        let mut slots: Vec<NodeSlot> = Vec::new();
        for name in ('a'..='z').take(count).map(String::from) {
            let seeds: Vec<String> = slots.iter().map(|slot| slot.address.clone()).collect();
            let mut slot = NodeSlot {
                name,
                address: "127.0.0.1:0".to_owned(),
                seeds,
                running: None,
            };
            let node = start(slot.builder())
                .await
                .map_err(|reason| slot.start_error(reason))?;
            slot.address = node.me().addr.to_string();
            slot.running = Some(RunningNode::new(node));
            slots.push(slot);
        }
        Ok(Self { slots })
    }

    /// Subscribes every node to all chat topics.
    pub(super) async fn subscribe(&mut self) -> Result<(), DemoError> {
        for running in self
            .slots
            .iter_mut()
            .filter_map(|slot| slot.running.as_mut())
        {
            running.subscribe().await?;
        }
        Ok(())
    }

    /// The number of slots.
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The index of the last slot.
    pub(super) fn last(&self) -> usize {
        self.slots.len() - 1
    }

    /// The name of a slot's node.
    pub(super) fn name(&self, index: usize) -> &str {
        &self.slots[index].name
    }

    /// The data handle of a slot's node, if it is running.
    pub(super) fn presence(&self, index: usize) -> Option<&ClusterPresence> {
        self.slots[index]
            .running
            .as_ref()
            .map(|running| &running.presence)
    }

    /// The same, for writing ephemeral entries owned by the node.
    pub(super) fn owned(&self, index: usize) -> Option<&ClusterPresence> {
        self.slots[index]
            .running
            .as_ref()
            .map(|running| &running.owned)
    }

    /// The data handles of all running nodes.
    pub(super) fn presences(&self) -> impl Iterator<Item = &ClusterPresence> {
        self.running().map(|(_, running)| &running.presence)
    }

    /// Names and presences of the running nodes.
    pub(super) fn named_presences(&self) -> impl Iterator<Item = (&str, &ClusterPresence)> {
        self.running()
            .map(|(name, running)| (name, &running.presence))
    }

    /// Names and digests of the running nodes.
    pub(super) fn digests(&self) -> Vec<(&str, u64)> {
        self.running()
            .map(|(name, running)| (name, running.node.digest()))
            .collect()
    }

    /// The messages that a slot's node has received, if it is running.
    pub(super) fn received(&self, index: usize) -> Option<MessageCounts> {
        self.slots[index]
            .running
            .as_ref()
            .and_then(|running| running.counter.as_ref())
            .map(MessageCounter::counts)
    }

    /// The number of a node's writes that its slowest peer has not acknowledged.
    pub(super) fn unconfirmed(&self, index: usize) -> u64 {
        self.slots[index]
            .running
            .as_ref()
            .map_or(0, |running| running.node.stats().presence.unconfirmed_ops)
    }

    /// Whether every node runs and sees every other one.
    pub(super) fn is_complete(&self) -> bool {
        self.running().count() == self.len()
            && self
                .running()
                .all(|(_, running)| running.members() == self.len())
    }

    /// A node's statistics, if it is running.
    pub(super) fn counts(&self, index: usize) -> Option<NodeCounts> {
        self.slots[index].running.as_ref().map(RunningNode::counts)
    }

    /// Stops a node as a crash would.
    pub(super) fn kill(&mut self, index: usize) {
        if let Some(running) = self.slots[index].running.take() {
            running.node.kill();
        }
    }

    /// Begins to restart a slot's node at the same address.
    pub(super) fn restart(&self, index: usize) -> JoinHandle<Result<Node, NodeError>> {
        tokio::spawn(start(self.slots[index].builder()))
    }

    /// Puts a restarted node back into its slot.
    pub(super) async fn finish_restart(
        &mut self,
        index: usize,
        starting: JoinHandle<Result<Node, NodeError>>,
    ) -> Result<(), DemoError> {
        let slot = &mut self.slots[index];
        let started = starting
            .await
            .expect("the task that starts a node does not panic and is not aborted");
        let mut running = RunningNode::new(started.map_err(|reason| slot.start_error(reason))?);
        running.subscribe().await?;
        slot.running = Some(running);
        Ok(())
    }

    /// Makes all nodes leave gracefully.
    pub(super) async fn leave(&mut self) {
        for running in self.slots.iter_mut().filter_map(|slot| slot.running.take()) {
            running.node.leave().await;
        }
    }

    fn running(&self) -> impl Iterator<Item = (&str, &RunningNode)> {
        self.slots
            .iter()
            .filter_map(|slot| Some((slot.name.as_str(), slot.running.as_ref()?)))
    }
}

impl NodeSlot {
    fn builder(&self) -> NodeBuilder {
        let others = self.seeds.clone();
        Node::builder(self.name.as_str())
            .cluster("headcount-demo")
            .listen(self.address.as_str())
            .seeds(others)
    }

    fn start_error(&self, reason: NodeError) -> DemoError {
        DemoError::Start {
            name: self.name.clone(),
            reason,
        }
    }
}

impl RunningNode {
    fn new(node: Node) -> Self {
        let presence = node.presence();
        Self {
            owned: presence.owned(),
            presence,
            node,
            counter: None,
        }
    }

    async fn subscribe(&mut self) -> Result<(), DemoError> {
        self.counter = Some(MessageCounter::new(
            self.presence.psubscribe(ALL_CHATS).await?,
        ));
        Ok(())
    }

    /// How many nodes it sees Up, itself included.
    fn members(&self) -> usize {
        let me = self.node.me();
        let up = |(member, state): &(headcount::Member, MemberState)| {
            *state == MemberState::Up && member.node != me.node
        };
        self.node
            .members()
            .current()
            .iter()
            .filter(|entry| up(entry))
            .count()
            + 1
    }

    fn counts(&self) -> NodeCounts {
        let stats = self.node.stats().presence;
        let me = self.node.me().origin();
        NodeCounts {
            members: self.members(),
            keys: stats.keys,
            entries: stats.rows,
            owned: stats
                .owned_rows
                .iter()
                .find(|(origin, _)| *origin == me)
                .map_or(0, |(_, entries)| *entries),
            received: self
                .counter
                .as_ref()
                .map_or(0, |counter| counter.counts().total()),
        }
    }
}

/// Starts a node and waits until it is ready.
async fn start(builder: NodeBuilder) -> Result<Node, NodeError> {
    let node = builder.start().await?;
    node.ready().await?;
    Ok(node)
}
