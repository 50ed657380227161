//! Voting eligibility: when a node starts to count towards a majority if `voters` is not set.
//!
//! A restarted node has lost what it had acknowledged, and its data file may be out of date. If it
//! counted immediately, a majority could consist of nodes that all lack the result of an earlier
//! atomic command. So a new process votes only once it has caught up with at least one member of
//! every majority that may have confirmed a command.
//!
//! A new process learns which nodes belong to the cluster from the nodes that already vote. If no
//! node votes, as after a full cluster shutdown, only `fleet_size` and the recorded names of the
//! nodes with a data file can show that a node is missing, which may have newer data.

use headcount_cluster::{GoneReason, NodeId, Origin};

use crate::core::State;

impl State {
    /// Whether majorities are counted among all nodes, and this node does not count yet.
    pub(crate) fn is_vote_pending(&self) -> bool {
        self.limits.voters.is_empty() && self.is_pending_voter()
    }

    pub(super) fn can_vote_among_all(&self) -> bool {
        let mut voting = 0;
        let mut unknown = self.atomic.timed_out.len();
        let mut restarted = usize::from(
            self.node
                .as_ref()
                .is_some_and(|me| self.is_restarted(self.origin(), me)),
        );
        for (origin, peer) in self.peers.iter() {
            if !(peer.up
                && peer.is_established()
                && peer.vote.is_known()
                && self.is_caught_up_with(peer))
            {
                unknown += 1;
            } else if !peer.vote.is_abstaining() {
                voting += 1;
            } else if self.is_restarted(*origin, &peer.member.node) {
                restarted += 1;
            }
        }
        if voting == 0 {
            return unknown == 0 && !self.is_missing_initial_nodes();
        }
        // A majority unknown to this node could consist only of unknown nodes and predecessors of
        // restarted ones.
        unknown == 0 || voting >= unknown + restarted
    }

    /// Whether `fleet_size` or a data file indicates nodes that this one has not contacted.
    pub(crate) fn is_missing_initial_nodes(&self) -> bool {
        let is_incomplete = 1 + self.peers.len() < self.limits.fleet_size
            || !self.absent_persistent_nodes().is_empty();
        is_incomplete && !self.readiness.is_quorum_waived()
    }

    /// Whether an earlier process with this name may have acknowledged writes that it never handed
    /// over.
    fn is_restarted(&self, origin: Origin, node: &NodeId) -> bool {
        self.atomic.restarted.contains_key(node)
            || self.readiness.knows_other_incarnation(origin, node)
    }

    /// Records that a peer is Gone. Unless it handed over all its data, its successor counts as
    /// restarted, not as new.
    pub(crate) fn record_voter_gone(&mut self, origin: Origin, reason: GoneReason) {
        let Some(peer) = self
            .peers
            .get(&origin)
            .filter(|peer| !peer.vote.is_abstaining())
        else {
            return;
        };
        let is_handed_over = reason == GoneReason::WrittenOff
            || reason == GoneReason::Left && self.is_caught_up_with(peer);
        if !is_handed_over {
            self.record_restart(peer.member.node.clone());
        }
    }

    /// Records a peer's list of absent or restarted nodes. Only a node that does not vote yet needs
    /// it.
    pub(crate) fn handle_restarts(&mut self, nodes: &[NodeId]) {
        if self.is_vote_pending() {
            for node in nodes {
                self.record_restart(node.clone());
            }
        }
    }

    fn record_restart(&mut self, node: NodeId) {
        if self.requires_majority() && self.limits.voters.is_empty() {
            self.atomic
                .restarted
                .insert(node, self.replica.uptime.uptime());
        }
    }

    /// The nodes whose data a joining node cannot rely on: absent nodes, and restarted members that
    /// do not vote yet, including the joining node itself.
    pub(crate) fn absent_or_restarted(&self, joiner: &NodeId) -> Vec<NodeId> {
        let is_member = |node: &&NodeId| {
            *node == joiner || self.peers.values().any(|peer| peer.member.node == **node)
        };
        let mut nodes = self.absent_nodes();
        nodes.extend(self.atomic.restarted.keys().filter(is_member).cloned());
        nodes
    }
}
