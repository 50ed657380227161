//! A node's view of its cluster, from which a test tells that a fault has been noticed.
//!
//! It is read in one step from the state that answers the application's calls, so a call that
//! follows it cannot see an earlier membership.

use headcount_cluster::Origin;
use serde::Serialize;

use crate::protocol::State;
use crate::protocol::peers::Peer;

/// What a node knows of its peers and of the leader.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterView {
    /// The members that are Up or Down, by name.
    pub peers: Vec<(String, PeerView)>,
    /// The leader, if this node can reach one.
    pub leader: Option<String>,
    /// The voters, in order of their names.
    pub voters: Vec<String>,
    /// Whether this node expects no election and no change of the voters.
    pub is_settled: bool,
}

/// What a node knows of one peer.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum PeerView {
    /// It is Up and linked, and its ephemeral entries are shown.
    Up,
    /// It is Up, but has no link yet, or its entries are still hidden.
    Connecting,
    /// It is Down, and may be running.
    Down,
    /// It is Down, and its process has certainly ended.
    Exited,
}

impl State {
    /// This node's view of its cluster.
    pub fn view(&self) -> ClusterView {
        let peer = |it: &Peer| (it.member.node.whole().to_owned(), self.view_of(it));
        let (leader, voters) =
            (self.voters()).map_or((None, Vec::new()), |it| (it.leader, it.names));
        ClusterView {
            peers: self.peers.values().map(peer).collect(),
            leader: leader.map(|it| it.whole().to_owned()),
            voters: voters.iter().map(|it| it.whole().to_owned()).collect(),
            is_settled: self.is_consensus_settled(),
        }
    }

    fn view_of(&self, peer: &Peer) -> PeerView {
        let origin = peer.member.origin();
        let is_linked = peer.is_established() && peer.ready && peer.link.has_status;
        match peer.up {
            true if is_linked && !self.is_returning(origin) => PeerView::Up,
            true => PeerView::Connecting,
            false if self.has_exited(origin) => PeerView::Exited,
            false => PeerView::Down,
        }
    }

    /// The last operation of each origin that this node has applied.
    pub fn applied_writes(&self) -> Vec<(Origin, u64)> {
        self.wire_vector()
    }

    /// Whether this node has the [`applied_writes`](Self::applied_writes) of another.
    pub fn has_writes(&self, writes: &[(Origin, u64)]) -> bool {
        (writes.iter()).all(|(origin, seq)| self.origins.applied(*origin) >= *seq)
    }
}
