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

    /// Whether any node that takes over this one's keys will have its operations up to `seq`: another
    /// node of the view has applied them, or the view has no other node.
    pub fn is_known_to_next_home(&self, seq: u64) -> bool {
        let applied = self.peers_in_view().map(|(_, peer)| peer.applied).max();
        applied.is_none_or(|applied| applied >= seq)
    }

    /// Asks one node of the view to acknowledge this node's operations so far, which suffices for
    /// [`is_known_to_next_home`](Self::is_known_to_next_home).
    pub(crate) fn request_one_ack(&mut self) {
        let linked = self.peers_in_view().filter(|(_, it)| it.is_established());
        let promptest = linked
            .min_by_key(|(_, it)| (self.peers.is_lagging(it), it.response_times.average_ms()));
        if let Some((origin, _)) = promptest {
            self.peers.request_ack(origin, self.replica.last_seq());
        }
    }

    /// Whether this node executes the atomic commands on a key.
    pub fn is_home(&self, _key: &[u8]) -> bool {
        self.is_executor()
    }
}
