//! The view: the nodes that this one considers Up, ready, reachable by all others, and not
//! [slow](crate::protocol::monitoring::slow_nodes).

use headcount_cluster::Origin;

use crate::protocol::State;
use crate::protocol::peers::Peer;

impl State {
    /// Whether this node is in its own view.
    fn is_in_view(&self) -> bool {
        self.node.is_some()
            && self.is_advertised_ready()
            && !self.peers.is_excluded(self.origin())
            && !self.slow_nodes.is_slow()
    }

    pub(super) fn peers_in_view(&self) -> impl Iterator<Item = (Origin, &Peer)> {
        let peers = self.peers.iter().map(|(origin, peer)| (*origin, peer));
        peers.filter(|(origin, peer)| self.is_peer_in_view(*origin, peer))
    }

    fn is_peer_in_view(&self, origin: Origin, peer: &Peer) -> bool {
        peer.up && peer.ready && peer.slow_cause.is_none() && !self.peers.is_excluded(origin)
    }

    /// Whether an origin, which may be this node's, is in the view.
    pub(crate) fn is_origin_in_view(&self, origin: Origin) -> bool {
        match self.peers.get(&origin) {
            Some(peer) => self.is_peer_in_view(origin, peer),
            None => origin == self.origin() && self.is_in_view(),
        }
    }

    /// Whether no other node of the view has been running for longer than this one. A side whose
    /// nodes are all slow or excluded has an empty view, and then they all count.
    pub(crate) fn is_oldest_in_view(&self) -> bool {
        let me = self
            .atomic
            .primary
            .incarnation
            .filter(|_| self.is_advertised_ready());
        let me = me.map(|incarnation| (!self.is_in_view(), incarnation, self.origin()));
        let peers = self.peers.iter().filter(|(_, peer)| peer.up && peer.ready);
        let mut ranks = peers.map(|(origin, peer)| {
            let is_in_view = self.is_peer_in_view(*origin, peer);
            (!is_in_view, peer.member.incarnation, *origin)
        });
        me.is_some_and(|me| ranks.all(|rank| me < rank))
    }
}
