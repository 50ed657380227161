//! Taking over the Raft log of a stopped voter, from a file that no running node uses.
//!
//! The node keeps the more up-to-date of the two logs, under its own id and with its own vote. That
//! log has every committed entry of the other. Once it is saved, the shell deletes the voter's file,
//! so that the voter can never vote with it again. Only then is the voter forgotten, which allows a
//! [new generation](super::generation) without it.
//!
//! A starting node does this before its first leader. A survivor does it for the voters that have
//! exited, and only stops waiting for their disks: the other conditions for a generation remain.

use headcount_cluster::NodeId;

use super::raft::Raft;
use super::{Consensus, StoredLog};
use crate::format::consensus::{KnownVoters, LogRecord};
use crate::protocol::State;

/// The log of a stopped node.
#[derive(Debug)]
pub(crate) struct UnusedLog {
    raft: Raft,
    known: KnownVoters,
}

impl State {
    /// Opens the log beside the data file that this state was read from.
    pub(crate) fn read_unused_log(&mut self, log: StoredLog) -> Option<UnusedLog> {
        self.open_log(log);
        let Consensus { raft, known, .. } =
            std::mem::replace(&mut self.consensus, Consensus::new(self.replica.origin()));
        known.exists().then_some(UnusedLog { raft, known })
    }

    /// Keeps a stopped node's log if it is more up to date. Its data must have been merged, and this
    /// node must have no leader.
    pub(crate) fn take_over_log(&mut self, UnusedLog { raft, known }: UnusedLog) {
        let (own, generation) = (&self.consensus.raft, self.consensus.known.generation);
        if (known.generation, raft.last()) > (generation, own.last()) {
            let vote = if (generation, own.term()) >= (known.generation, raft.term()) {
                own.vote_record()
            } else {
                LogRecord::Vote {
                    term: raft.term(),
                    voted_for: None,
                }
            };
            let (snapshot, records) = raft.checkpoint();
            let records = records.into_iter().chain([vote]);
            let Some(raft) = Raft::restore(own.id(), &snapshot, records) else {
                return;
            };
            self.replace_log(raft);
            let vector = self.wire_vector();
            self.consensus.storage.require(&vector);
        }
        if known.is_later_than(&self.consensus.known) {
            self.consensus.promised = self.consensus.promised.max(known.generation);
            self.consensus.known = known;
            self.consensus.storage.request_checkpoint();
        }
        self.consensus.needs_review = true;
        self.wake_atomic();
    }

    /// Whether the file `consensus` has this node's whole log.
    pub fn is_log_saved(&self) -> bool {
        self.consensus.storage.is_saved()
    }

    /// Whether the log of a node whose files were merged must be deleted. It stays if the node will
    /// return under its name, or if its vote may be needed in place of an absent voter's.
    pub fn should_retire_log_of(&self, node: &NodeId) -> bool {
        if !self.has_taken_log_of(node) {
            return false;
        }
        if self.consensus.has_had_leader {
            return self.exited_voters_awaited_for_disks().contains(node);
        }
        let (voters, present) = (self.required_names(false), self.present_nodes());
        !self.limits.voters.contains(node)
            && (voters.is_subset(&present) || !voters.iter().any(|it| self.is_own_name(it)))
    }

    /// Whether no generation starts without this node.
    pub(crate) fn is_needed_for_generation(&self, node: &NodeId) -> bool {
        self.required_names(false).contains(node)
    }

    /// Stops waiting for a voter whose log this node or a peer has taken over and deleted.
    pub(crate) fn forget_retired_voter(&mut self, voter: &NodeId) {
        if self.leader().is_some() {
            return;
        }
        self.consensus.retired.insert(voter.clone());
        if !self.consensus.has_had_leader && !self.is_up(voter) {
            self.consensus.forgotten.insert(voter.clone());
        }
        self.consensus.needs_review = true;
        self.wake_atomic();
    }
}
