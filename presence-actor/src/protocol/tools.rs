//! Tools: the temporary nodes of `backup`, `export`, `restore` and `import`.
//!
//! Invariant: a tool has a replica, but changes no decision of the cluster. No rule counts it, and it
//! never reports that it is ready, so it is neither a home node nor a joining node's source. It
//! loads whatever its peers have, and then reports any [`Outage`] to its command.

use std::collections::BTreeSet;

use headcount_cluster::NodeId;
use headcount_cluster::link::Capability;

use super::State;
use super::peers::Peer;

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
    #[error(
        "no node can be used: they have stopped, or are not ready and run a release before 0.1.5"
    )]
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

    /// Whether all frames to a peer are held back. An older release counts every `Hello` towards its
    /// startup quorum, so between a tool and a node it gets none until the node is ready.
    pub(super) fn withholds_frames_from(&self, peer: &Peer) -> bool {
        !peer.link.has(Capability::Tools)
            && peer.link.sync_target.is_none()
            && (self.is_tool() || peer.is_tool() && !self.readiness.is_ready())
    }

    /// The nodes with which this tool exchanges data.
    pub(super) fn sources(&self) -> impl Iterator<Item = &Peer> {
        let connected = self.peers.connected_nodes();
        connected.filter(|peer| !self.withholds_frames_from(peer))
    }

    /// Why this tool cannot rely on its replica, if it cannot.
    pub fn outage(&self, access: Access) -> Option<Outage> {
        let loaded = || (self.sources()).filter(|it| it.ready && it.is_merged_into(&self.replica));
        if self.sources().next().is_none() {
            Some(Outage::NoNode)
        } else if loaded().next().is_none() {
            Some(Outage::NotReady)
        } else if self.requires_majority() && !loaded().all(Peer::is_before_raft) {
            let has_leader = loaded().any(|it| Some(it.member.origin()) == self.leader());
            (!has_leader).then_some(Outage::NoLeader)
        } else {
            self.minority(access)
        }
    }

    /// A reader needs more than half of the nodes. A writer must only not outvote the data files
    /// of a majority, so that the survivor of two nodes can be repaired.
    fn minority(&self, access: Access) -> Option<Outage> {
        let reached = self.sources().count();
        // Where there are data files, the other nodes are usually game servers that come and go.
        let missing = if self.has_persistence() || access == Access::Write {
            self.missing_nodes()
        } else {
            BTreeSet::from_iter(self.peers.absent_nodes())
        };
        let known = self.limits.cluster_size().max(reached + missing.len());
        let is_minority = match access {
            Access::Read => 2 * reached <= known,
            Access::Write => reached < missing.len(),
        };
        is_minority.then_some(Outage::Minority { reached, known })
    }
}
