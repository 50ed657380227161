//! Progress of the peers: which operations they are known to have.

use headcount_cluster::Origin;

use super::{Audience, Awaited, Peer, Peers};
use crate::format::atomic::Dot;
use crate::format::wire::WireVector;
use crate::protocol::Replica;
use crate::types::ack::Ack;
use crate::types::error::Result;

impl Peers {
    pub(crate) fn reachable(&self, replica: &Replica) -> impl Iterator<Item = &Peer> {
        self.values()
            .filter(|peer| peer.is_reachable(replica.uptime.round()))
    }

    /// Records that a peer has written up to `seq`.
    pub(crate) fn record_position(&mut self, from: Origin, seq: u64) {
        if let Some(peer) = self.get_mut(from) {
            let known = peer.vector.entry(from).or_default();
            *known = seq.max(*known);
        }
    }

    /// How many peers an [`Ack`] currently requires.
    #[inline]
    pub(crate) fn needed_for(&self, ack: Ack) -> Result<usize> {
        if ack == Ack::Local {
            return Ok(0); // most writes, which must not visit the peers
        }
        ack.peers_needed(|| self.up_count() - 1, self.counted().count())
    }

    /// How many peers are known to have an operation.
    pub(crate) fn count_with(&self, dot: Dot) -> usize {
        self.values().filter(|peer| peer.has(dot)).count()
    }

    /// The same without tools, whose replicas are about to be discarded.
    pub(crate) fn count_copies_of(&self, dot: Dot) -> usize {
        self.counted().filter(|peer| peer.has(dot)).count()
    }

    /// Whether an applied operation is on a second node too, or no other node is in reach.
    pub(crate) fn has_second_copy(&self, replica: &Replica, dot: Dot) -> bool {
        // A peer that gets this node's writes may be ready before its announcement arrives.
        let gets_writes = |peer: &Peer| peer.link.cursor.is_some();
        dot.origin != replica.origin()
            || self.count_copies_of(dot) > 0
            || self.is_replicated(replica, dot.seq) && !self.connected_nodes().any(gets_writes)
    }

    /// How many peers have applied this node's operations up to `seq`.
    pub(crate) fn count_acked(&self, seq: u64) -> usize {
        self.counted().filter(|peer| peer.applied >= seq).count()
    }

    /// Whether every ready peer in reach has applied this node's operations up to `seq`.
    pub(crate) fn is_replicated(&self, replica: &Replica, seq: u64) -> bool {
        self.acked_through(replica, Awaited::Writes(Audience::All)) >= seq
    }

    /// This node's full vector, in the form that a peer needs to serve a pull.
    pub(crate) fn vector_for(&self, replica: &Replica, peer: Origin) -> WireVector {
        replica
            .wire_vector()
            .into_iter()
            .chain(self.forgotten_of(replica, peer))
            .collect()
    }

    /// Origins that a peer still mentions and this node has forgotten.
    pub(crate) fn forgotten_of(
        &self,
        replica: &Replica,
        peer: Origin,
    ) -> impl Iterator<Item = (Origin, u64)> {
        let mentioned = self
            .get(&peer)
            .into_iter()
            .flat_map(|peer| peer.vector.keys());
        mentioned.filter_map(|origin| Some((*origin, replica.origins.forgotten.get(*origin)?)))
    }
}
