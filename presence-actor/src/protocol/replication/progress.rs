//! Replication progress: which peers have applied this node's writes.

use std::time::Duration;

use headcount_cluster::{NodeId, Origin, WallMs};

use crate::protocol::State;
use crate::protocol::peers::Peer;

impl State {
    /// The peers that are Up and overdue, were so recently, or are slow or excluded. Empty if most
    /// nodes seem overdue. Only a peer that was asked for an acknowledgement can be overdue.
    pub fn lagging_nodes(&self) -> Vec<NodeId> {
        let peers = &self.peers;
        (peers.values())
            .filter(|peer| peer.up && peers.is_lagging(peer) && !peers.are_most_overdue())
            .map(|peer| peer.member.node.clone())
            .collect()
    }

    /// How long a call that does not need a node may wait for its reply. `None` if calls do not skip
    /// overdue peers, this node seems to be cut off, or that one is not a peer.
    pub fn patience_for(&self, node: &NodeId) -> Option<Duration> {
        let peers = &self.peers;
        let is_prompt =
            |peer: &Peer| peer.is_reachable(self.uptime.round()) && !peers.is_overdue(peer);
        let running = || {
            (peers.counted()).filter(|peer| peer.up || !(peer.is_presumed_dead || peer.has_ended))
        };
        let is_cut_off = 2 * running().filter(|it| !is_prompt(it)).count() > running().count() + 1;
        let peer = peers.values().find(|peer| peer.member.node == *node)?;
        let patience = if is_prompt(peer) {
            peers.patience(peer)
        } else {
            Duration::ZERO
        };
        (peers.skips_overdue(&self.replica) && !is_cut_off).then_some(patience)
    }

    /// For each ready peer, Up or Down: the interest version that it has confirmed, and whether it is
    /// reachable.
    pub fn confirmations(&self) -> impl Iterator<Item = (Origin, u64, bool)> {
        let round = self.replica.uptime.round();
        let ready = self.peers.counted().filter(|peer| peer.ready);
        ready.map(move |it| {
            (
                it.member.origin(),
                it.confirmed_interest(),
                it.is_reachable(round),
            )
        })
    }

    /// Whether all peers, Up or Down, have confirmed an interest version.
    pub fn is_interest_confirmed(&self, version: u64) -> bool {
        (self.peers.counted()).all(|peer| peer.confirmed_interest() >= version)
    }

    pub(crate) fn update_overdue(&mut self, now: WallMs) {
        let interest_version = self.pubsub.interest_version();
        self.peers
            .update_overdue(&self.replica, interest_version, now);
    }

    /// How many local operations the slowest reachable peer has not acknowledged. If no peer is
    /// reachable, the slowest of all peers is used.
    pub fn unacked_ops(&self) -> u64 {
        let any_reachable = self.peers.reachable(&self.replica).next().is_some();
        let counted = self
            .peers
            .values()
            .filter(|peer| peer.is_reachable(self.uptime.round()) || !any_reachable);
        let acked = counted.map(|peer| peer.applied).min();
        acked.map_or(0, |seq| self.last_seq().saturating_sub(seq))
    }

    /// How many local operations no peer has acknowledged.
    pub fn unreplicated_ops(&self) -> u64 {
        self.last_seq() - self.max_acked
    }

    /// Whether every live peer has acknowledged all operations and messages, no message is held for
    /// another, all queued frames have been passed to the links, and the outcomes of this node's atomic
    /// commands are known.
    pub fn is_flushed(&self) -> bool {
        let is_sent = |peer: &Peer| {
            let awaits_receipt =
                peer.is_linked() && peer.outbox().awaits_receipt() || peer.has_backlog();
            peer.outbox().is_empty() && !peer.has_unsent_fragments() && !awaits_receipt
        };
        self.unacked_ops() == 0
            && self.is_atomic_drained()
            && self.peers.values().all(is_sent)
            && !self.is_needed_as_voter()
    }

    /// Asks the peers to acknowledge all local operations so far. Whatever waits for that must call
    /// this first.
    pub(crate) fn request_acks(&mut self) {
        self.peers.request_acks(&self.replica);
    }
}
