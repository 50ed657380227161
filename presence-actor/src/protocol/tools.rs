//! Tools: the temporary nodes of `backup`, `export`, `restore` and `import`.
//!
//! Invariant: a tool has a replica, but changes no decision of the cluster. No rule counts it, and it
//! never reports that it is ready, so it is neither a voter nor a joining node's source. It
//! loads whatever its peers have, and then reports any [`Outage`] to its command.

use std::collections::BTreeSet;

use headcount_cluster::NodeId;

use super::State;

/// What a tool does with the cluster's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// `backup` and `export`.
    Read,
    /// `restore` and `import`.
    Write,
}

/// Why a tool's replica may lack writes that the cluster has acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Outage {
    /// There is no node to read from or write to.
    #[error("no node can be used, because they have stopped")]
    NoNode,
    /// The nodes are waiting for the rest of their cluster.
    #[error("no reachable node is ready")]
    NotReady,
    /// A majority is required, and there is no leader.
    #[error("the reachable nodes have no leader")]
    NoLeader,
    /// The other nodes may have continued without these.
    #[error("only {reached} of {known} nodes can be reached")]
    Minority {
        /// The nodes that the tool is linked to.
        reached: usize,
        /// Those, and the missing ones.
        known: usize,
    },
}

impl State {
    /// The names of the other tools that are running.
    pub fn running_tools(&self) -> impl Iterator<Item = &NodeId> {
        let tools = self.peers.values().filter(|it| it.up && it.is_tool());
        tools.map(|peer| &peer.member.node)
    }

    /// Why this tool cannot rely on its replica, if it cannot.
    pub fn outage(&self, access: Access) -> Option<Outage> {
        let loaded = || {
            (self.peers.connected_nodes()).filter(|it| it.ready && it.is_merged_into(&self.replica))
        };
        if self.peers.connected_nodes().next().is_none() {
            Some(Outage::NoNode)
        } else if loaded().next().is_none() {
            Some(Outage::NotReady)
        } else if !self.is_standalone() {
            let has_leader = loaded().any(|it| Some(it.member.origin()) == self.leader());
            (!has_leader).then_some(Outage::NoLeader)
        } else {
            self.minority(access)
        }
    }

    /// A reader needs more than half of the nodes. A writer must only not outvote the data files
    /// of a majority, so that the survivor of two nodes can be repaired.
    fn minority(&self, access: Access) -> Option<Outage> {
        let reached = self.peers.connected_nodes().count();
        // Where there are data files, the other nodes are usually game servers that come and go.
        let missing = if self.has_persistence() || access == Access::Write {
            self.missing_nodes()
        } else {
            BTreeSet::from_iter(self.peers.absent_nodes())
        };
        let known = self.limits.cluster_size.max(reached + missing.len());
        let is_minority = match access {
            Access::Read => 2 * reached <= known,
            Access::Write => reached < missing.len(),
        };
        is_minority.then_some(Outage::Minority { reached, known })
    }
}
