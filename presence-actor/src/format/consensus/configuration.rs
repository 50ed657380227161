//! Raft configurations: which nodes vote, and in which generation.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use headcount_cluster::primitives::codec;
use headcount_cluster::{NodeId, Origin, WallMs};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// Identifies a node together with its Raft state. A node that has lost that state has a new id,
/// so no id ever forgets a vote or an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct VoterId(pub(crate) u64);

/// Members of a configuration, with the names of their nodes.
pub(crate) type Members = BTreeMap<VoterId, NodeId>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Configuration {
    pub(crate) voters: Members,
    /// The voters after a change by joint consensus. Empty unless one is in progress.
    pub(crate) new_voters: Members,
    /// Nodes that receive the log before they become voters.
    pub(crate) learners: Members,
}

impl Configuration {
    /// The old and the new voters, each once.
    pub(crate) fn all_voters(&self) -> impl Iterator<Item = (&VoterId, &NodeId)> {
        let added = self.new_voters.iter();
        let added = added.filter(|(id, _)| !self.voters.contains_key(id));
        self.voters.iter().chain(added)
    }

    /// The voters once any change in progress has finished.
    pub(crate) fn final_voters(&self) -> &Members {
        if self.is_joint() {
            &self.new_voters
        } else {
            &self.voters
        }
    }

    pub(crate) fn is_joint(&self) -> bool {
        !self.new_voters.is_empty()
    }

    pub(crate) fn is_voter(&self, id: VoterId) -> bool {
        self.voters.contains_key(&id) || self.new_voters.contains_key(&id)
    }

    pub(crate) fn contains(&self, id: VoterId) -> bool {
        self.is_voter(id) || self.learners.contains_key(&id)
    }

    /// Whether the selected voters are a majority of both the old and the new voters.
    pub(crate) fn is_quorum(&self, is_selected: impl Fn(VoterId, &NodeId) -> bool) -> bool {
        self.shares(is_selected).all(|(part, all)| 2 * part > all)
    }

    /// Whether they are at least half of both, and so overlap with every quorum.
    pub(crate) fn is_half(&self, is_selected: impl Fn(VoterId, &NodeId) -> bool) -> bool {
        self.shares(is_selected).all(|(part, all)| 2 * part >= all)
    }

    /// How many of the old voters are selected, out of how many, and then the same for the new ones.
    fn shares(
        &self,
        is_selected: impl Fn(VoterId, &NodeId) -> bool,
    ) -> impl Iterator<Item = (usize, usize)> {
        let both = [&self.voters, self.final_voters()].into_iter();
        both.map(move |members| {
            let selected = members.iter().filter(|(id, name)| is_selected(**id, name));
            (selected.count(), members.len())
        })
    }

    pub(crate) fn is_valid(&self) -> bool {
        !self.voters.is_empty() && self.learners.keys().all(|id| !self.is_voter(*id))
    }
}

/// One run of Raft, which ends when its voters can form no quorum. If two generations
/// meet, the greater one continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Generation {
    pub(crate) number: u64,
    /// The older one is greater, so that a node that has started alone does not replace the
    /// generation of a running cluster.
    proposed_at: Reverse<WallMs>,
    proposed_by: Origin,
}

/// The value before the first generation.
impl Default for Generation {
    fn default() -> Self {
        Self {
            number: 0,
            proposed_at: Reverse(WallMs(0)),
            proposed_by: Origin(0),
        }
    }
}

impl Generation {
    pub(crate) fn successor(self, proposed_by: Origin, now: WallMs) -> Self {
        Self {
            number: self.number + 1,
            proposed_at: Reverse(now),
            proposed_by,
        }
    }

    pub(crate) fn proposed_by(self) -> Origin {
        self.proposed_by
    }

    /// The origin of the operations that the leader of a term writes.
    pub(crate) fn origin_of(self, term: u64) -> Origin {
        crate::format::term_origin::numbered(xxh3_64(&codec::encode(&self)).wrapping_add(term))
    }
}

/// A leader's latest configuration, which all nodes pass on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownVoters {
    pub(crate) generation: Generation,
    /// The leader's term.
    pub(crate) term: u64,
    /// An index at which its log had this configuration.
    pub(crate) index: u64,
    pub(crate) configuration: Configuration,
}

impl KnownVoters {
    pub(crate) fn is_later_than(&self, other: &Self) -> bool {
        (self.generation, self.term, self.index) > (other.generation, other.term, other.index)
    }

    /// Whether there has been a generation.
    pub(crate) fn exists(&self) -> bool {
        self.generation.number > 0
    }
}
