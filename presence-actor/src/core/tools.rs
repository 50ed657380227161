//! Tools: the temporary nodes of `backup`, `export`, `restore` and `import`.
//!
//! Invariant: a tool has a replica, but changes no decision of the cluster. No rule counts it, and it
//! never reports that it is ready, so it is neither a home node nor a joining node's source. It
//! loads whatever its peers have, and then reports any [`Outage`] to its command.

use std::collections::BTreeSet;

use headcount_cluster::NodeId;

use super::State;
use super::peers::Peer;

/// From this version of the link protocol on, nodes tell tools from other nodes.
const LINK_PROTOCOL_WITH_TOOLS: u16 = 8;

/// The node names of the tools before 0.1.5.
const OLD_TOOL_NAMES: [&str; 4] = ["import", "export", "backup", "restore"];

/// The lowest port that common operating systems assign by themselves.
const MIN_EPHEMERAL_PORT: u16 = 32_768;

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

impl Peer {
    /// Before 0.1.5, a tool had the name of its command. A server may be called `backup` too, but
    /// it has a configured port.
    pub(crate) fn is_tool(&self) -> bool {
        self.member.node.is_tool()
            || self.known_version < Some(LINK_PROTOCOL_WITH_TOOLS)
                && self.member.addr.port() >= MIN_EPHEMERAL_PORT
                && OLD_TOOL_NAMES.contains(&self.member.node.as_str())
    }
}

impl State {
    /// Whether this node is a tool.
    pub(crate) fn is_tool(&self) -> bool {
        self.node.as_ref().is_some_and(NodeId::is_tool)
    }

    /// The names of the other tools that are running.
    pub fn running_tools(&self) -> impl Iterator<Item = &NodeId> {
        let tools = self.peers.values().filter(|it| it.up && it.is_tool());
        tools.map(|peer| &peer.member.node)
    }

    /// Whether all frames to a peer are held back. An older release counts every `Hello` towards its
    /// startup quorum, so between a tool and a node it gets none until the node is ready.
    pub(super) fn withholds_frames_from(&self, peer: &Peer) -> bool {
        peer.link.version < LINK_PROTOCOL_WITH_TOOLS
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
        let loaded = || (self.sources()).filter(|it| it.ready && self.has_merged_data_of(it));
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
        let known = self.limits.fleet_size.max(reached + missing.len());
        let is_minority = match access {
            Access::Read => 2 * reached <= known,
            Access::Write => reached < missing.len(),
        };
        is_minority.then_some(Outage::Minority { reached, known })
    }
}
