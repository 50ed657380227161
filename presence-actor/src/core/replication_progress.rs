//! Replication progress: which peers have applied this node's writes.

use super::State;
use super::peers::Peer;
use crate::ack::Ack;
use crate::atomic::Dot;
use crate::error::Result;

impl State {
    /// How many peers an [`Ack`] currently requires.
    #[inline]
    pub(crate) fn peers_needed(&self, ack: Ack) -> Result<usize> {
        if ack == Ack::Local {
            return Ok(0); // most writes, which must not visit the peers
        }
        ack.peers_needed(|| self.peers.up_count() - 1, self.peers.counted().count())
    }

    /// How many peers are known to have an operation.
    pub(crate) fn count_peers_with(&self, dot: Dot) -> usize {
        self.peers.values().filter(|peer| peer.has(dot)).count()
    }

    /// The same without tools, whose replicas are about to be discarded.
    pub(crate) fn count_copies_of(&self, dot: Dot) -> usize {
        self.peers.counted().filter(|peer| peer.has(dot)).count()
    }

    /// Whether an applied operation is on a second node too, or no other node is in reach.
    pub(crate) fn has_second_copy(&self, dot: Dot) -> bool {
        // A peer that gets this node's writes may be ready before its announcement arrives.
        let gets_writes = |peer: &Peer| peer.link.cursor.is_some();
        dot.origin != self.origin()
            || self.count_copies_of(dot) > 0
            || self.is_replicated(dot.seq) && !self.peers.connected_nodes().any(gets_writes)
    }

    /// How many peers have applied this node's operations up to `seq`.
    pub(crate) fn count_peers_acked(&self, seq: u64) -> usize {
        self.peers
            .counted()
            .filter(|peer| peer.applied >= seq)
            .count()
    }

    /// Whether every ready peer in reach has applied this node's operations up to `seq`.
    pub(crate) fn is_replicated(&self, seq: u64) -> bool {
        self.reachable_peers()
            .all(|peer| !peer.ready || peer.applied >= seq)
    }

    /// Whether a reachable peer is older than 0.1.3. As a home node, it does not make a caller wait
    /// for the writes of the key's previous caller.
    pub fn has_peer_without_causality(&self) -> bool {
        self.reachable_peers()
            .any(|peer| !peer.link.supports_causality())
    }

    /// Whether a member, reachable or not, is known to be older than 0.1.3.
    pub fn has_older_member(&self) -> bool {
        let mut versions = self.peers.values().filter_map(|peer| peer.known_version);
        versions.any(|version| version < crate::wire::LINK_PROTOCOL_WITH_CAUSALITY)
    }

    /// How many local operations the slowest reachable peer has not acknowledged. If no peer is
    /// reachable, the slowest of all peers is used.
    pub fn unacked_ops(&self) -> u64 {
        let any_reachable = self.reachable_peers().next().is_some();
        let counted = self
            .peers
            .values()
            .filter(|peer| self.is_reachable(peer) || !any_reachable);
        let acked = counted.map(|peer| peer.applied).min();
        acked.map_or(0, |seq| self.last_seq().saturating_sub(seq))
    }

    /// How many local operations no peer has acknowledged.
    pub fn unreplicated_ops(&self) -> u64 {
        self.last_seq() - self.max_acked
    }

    /// Whether every live peer has acknowledged all operations, all queued frames have been passed
    /// to the links, and the outcomes of this node's atomic commands are known.
    pub fn is_flushed(&self) -> bool {
        let is_sent = |peer: &Peer| {
            peer.outbox().is_empty() && !peer.has_unsent_fragments()
                || self.withholds_frames_from(peer)
        };
        self.unacked_ops() == 0
            && self.is_atomic_drained()
            && self.peers.values().all(is_sent)
            && !self.is_needed_as_voter()
    }
}
