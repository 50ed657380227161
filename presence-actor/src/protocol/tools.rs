//! Tools: the temporary nodes of `backup`, `export`, `restore` and `import`.
//!
//! Invariant: a tool has a replica, but changes no decision of the cluster. No rule counts it, and it
//! never reports that it is ready, so it is neither a voter nor a joining node's source. It
//! loads whatever its peers have, and then reports any [`Outage`] to its command.

use headcount_cluster::NodeId;

use super::State;

/// Why a tool's replica may lack writes that the cluster has acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Outage {
    /// There is no node to read from or write to.
    #[error("no node can be used, because they have stopped")]
    NoNode,
    /// The nodes are waiting for the rest of their cluster.
    #[error("no reachable node is ready")]
    NotReady,
    /// The other nodes may have continued without these.
    #[error("the reachable nodes have no leader")]
    NoLeader,
}

impl State {
    /// The names of the other tools that are running.
    pub fn running_tools(&self) -> impl Iterator<Item = &NodeId> {
        let tools = self.peers.values().filter(|it| it.up && it.is_tool());
        tools.map(|peer| &peer.member.node)
    }

    /// Why this tool cannot rely on its replica, if it cannot.
    pub fn outage(&self) -> Option<Outage> {
        let loaded = || {
            (self.peers.connected_nodes()).filter(|it| it.ready && it.is_merged_into(&self.replica))
        };
        if self.peers.connected_nodes().next().is_none() {
            Some(Outage::NoNode)
        } else if loaded().next().is_none() {
            Some(Outage::NotReady)
        } else {
            let has_leader = loaded().any(|it| Some(it.member.origin()) == self.leader());
            (!has_leader).then_some(Outage::NoLeader)
        }
    }
}
