//! Progress of the peers: which operations and subscriptions they are known to have.

use std::time::Duration;

use headcount_cluster::{Origin, WallMs};

use super::{Peer, Peers};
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
        self.replicated_through(replica) >= seq
    }

    /// The last of this node's operations that [is replicated](Self::is_replicated).
    pub(crate) fn replicated_through(&self, replica: &Replica) -> u64 {
        self.applied_in_reach(replica).min().unwrap_or(u64::MAX)
    }

    /// For each ready peer in reach, the last of this node's operations that it has applied.
    pub(crate) fn applied_in_reach(&self, replica: &Replica) -> impl Iterator<Item = u64> {
        let ready = self.reachable(replica).filter(|peer| peer.ready);
        ready.map(|peer| peer.applied)
    }

    /// Whether every reachable peer has acknowledged an interest version, or is known to lag.
    pub(crate) fn have_responsive_acked(&self, replica: &Replica, version: u64) -> bool {
        self.reachable(replica).all(|peer| {
            peer.has_acked_interest(version)
                || peer.link.is_silent
                || !peer.has_acked_interest(peer.link.interest_overdue)
        })
    }

    pub(crate) fn have_acked_or_gone_silent(&self, replica: &Replica, version: u64) -> bool {
        self.reachable(replica)
            .all(|peer| peer.has_acked_interest(version) || peer.link.is_silent)
    }

    /// Marks the peers that lack an interest version, and have sent nothing for `timeout`.
    pub(crate) fn mark_silent(&mut self, version: u64, timeout: Duration, now: WallMs) {
        for peer in self.values_mut() {
            let silence = Duration::from_millis(now.since_ms(peer.link.last_frame_at));
            peer.link.is_silent |= !peer.has_acked_interest(version) && silence >= timeout;
        }
    }

    pub(crate) fn mark_interest_overdue(&mut self, version: u64) {
        for peer in self.values_mut() {
            peer.link.interest_overdue = peer.link.interest_overdue.max(version);
        }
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
