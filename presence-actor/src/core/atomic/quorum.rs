//! Quorums, used when [`HomeRequires`] is `Majority`.
//!
//! A quorum is more than half of all known nodes or, if `voters` is set, more than half of the
//! voters.
//!
//! A restarted voter has lost the record of the leases that it granted, and the data that it
//! acknowledged. So it votes only after it has caught up with more than half of the voters, or with
//! all other voters (no voter can then have data that it lacks).
//!
//! A majority of the voters and a majority of all nodes are both required while nodes are
//! configured with different voters, or while a linked node runs 0.1.0, which has no voters.
//! Without `voters`, a newly started process also has to catch up before it votes
//! ([`vote_eligibility`](super::vote_eligibility)).

use std::collections::{BTreeMap, BTreeSet};

use headcount_cluster::{GoneReason, NodeId, Origin};

use crate::core::peer::Peer;
use crate::core::{State, StateEvent};
use crate::error::{Error, TryAgain};
use crate::home_requires::HomeRequires;
use crate::wire::{Frame, LINK_PROTOCOL_WITH_CAUSALITY, LINK_PROTOCOL_WITH_VOTES};

/// A vote count: the votes in favour, and the total.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Quorum {
    pub(crate) votes: usize,
    pub(crate) total: usize,
    /// Whether only voters count.
    pub(crate) voters_only: bool,
}

impl Quorum {
    pub(crate) fn is_met(self) -> bool {
        2 * self.votes > self.total
    }
}

/// Whether a node is a voter that has caught up enough to vote.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum VoteStatus {
    #[default]
    NonVoting,
    Voting,
}

/// A peer's reported voting state.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PeerVote {
    /// Whether it supports votes, as versions from 0.1.1 on do.
    pub(crate) supports_votes: bool,
    /// The hash of the peer's configured voters, known once it has been linked.
    voters_hash: Option<u64>,
    status: VoteStatus,
}

impl PeerVote {
    /// The state after a new link is established. The peer's earlier reports remain valid.
    pub(crate) fn relinked(self, version: u16) -> Self {
        let supports_votes = version >= LINK_PROTOCOL_WITH_VOTES;
        Self {
            supports_votes,
            voters_hash: if supports_votes {
                self.voters_hash
            } else {
                Some(NO_VOTERS)
            },
            ..self
        }
    }

    fn is_voting(self) -> bool {
        self.status == VoteStatus::Voting
    }

    /// Whether the peer's voting state is known.
    pub(super) fn is_known(self) -> bool {
        self.voters_hash.is_some()
    }

    /// Whether the peer has reported that it does not vote.
    pub(super) fn is_abstaining(self) -> bool {
        self.supports_votes && self.is_known() && !self.is_voting()
    }
}

/// The placeholder for the hash of the voters on a 0.1.0 node, which has no voters.
const NO_VOTERS: u64 = 0;

fn hash_voters(voters: &[&str]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(voters.join(" ").as_bytes())
}

/// Why a node could not be removed with `FORGET`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ForgetError {
    /// The node is Up.
    #[error("it is up: shut it down gracefully, or stop its process")]
    Up,
    /// The node is a voter. It counts towards the majority whichever process runs under its name.
    #[error(
        "it is a voter: replace it by starting a process under its name, or change `voters` on \
         all nodes"
    )]
    Voter,
    /// No node with this name is Down, has timed out, or is an absent persistent node.
    #[error("no node with this name is down or has timed out")]
    Unknown,
}

impl State {
    /// Counts the votes of this node and of the peers for which `counts` returns `true`.
    pub(crate) fn quorum(&self, counts: impl Fn(Origin, &Peer) -> bool) -> Quorum {
        let agreeing = || {
            self.peers
                .iter()
                .filter(|(origin, peer)| counts(**origin, peer))
                .map(|(_, peer)| peer)
        };
        let all = || Quorum {
            votes: 1 + agreeing().count(),
            total: self.cluster_size(),
            voters_only: false,
        };
        let voters = &self.limits.voters;
        if voters.is_empty() {
            let granted = usize::from(!self.is_vote_pending())
                + agreeing().filter(|peer| !peer.vote.is_abstaining()).count();
            return Quorum {
                votes: granted,
                total: self.cluster_size(),
                voters_only: false,
            };
        }
        let agree = agreeing()
            .filter(|peer| peer.vote.is_voting() && voters.contains(&peer.member.node))
            .count();
        let quorum = Quorum {
            votes: agree + usize::from(self.atomic.vote == VoteStatus::Voting),
            total: voters.len(),
            voters_only: true,
        };
        if quorum.is_met() && !self.has_same_voters() {
            all()
        } else {
            quorum
        }
    }

    /// The cluster size for computing a majority: nodes that are Up or Down, plus those that
    /// recently timed out and may be running on the other side of a partition.
    pub(crate) fn cluster_size(&self) -> usize {
        self.peers.len() + 1 + self.atomic.timed_out.len()
    }

    /// The nodes that count towards the cluster size but are not Up.
    pub(crate) fn absent_nodes(&self) -> Vec<NodeId> {
        let down = self
            .peers
            .values()
            .filter(|peer| !peer.up)
            .map(|peer| &peer.member.node);
        let absent: BTreeSet<&NodeId> = down.chain(self.atomic.timed_out.keys()).collect();
        absent.into_iter().cloned().collect()
    }

    /// Makes a joining node count absent nodes that it has never contacted, as its peers do.
    /// Otherwise it would compute too small a majority.
    pub(crate) fn add_absent_nodes(&mut self, absent: Vec<NodeId>) {
        if self.readiness.is_ready() && !self.is_vote_pending() || absent.is_empty() {
            return;
        }
        let known: BTreeSet<&NodeId> = self
            .replica
            .node
            .iter()
            .chain(self.peers.values().map(|peer| &peer.member.node))
            .collect();
        let age = self.replica.uptime.uptime();
        for node in absent {
            if !known.contains(&node) {
                self.atomic.timed_out.entry(node).or_insert(age);
            }
        }
    }

    /// Whether all peers that were ever linked are configured with the same voters as this node.
    fn has_same_voters(&self) -> bool {
        let mine = self.voters_hash();
        self.peers
            .values()
            .filter_map(|peer| peer.vote.voters_hash)
            .all(|theirs| theirs == mine)
    }

    /// A hash of this node's configured voters.
    fn voters_hash(&self) -> u64 {
        let names: Vec<&str> = self.limits.voters.iter().map(NodeId::as_str).collect();
        hash_voters(&names)
    }

    /// The frame that reports this node's vote on a link of the given version. Older releases
    /// support only votes of configured voters.
    pub(crate) fn vote_frame(&self, version: u16) -> Frame {
        let votes = if self.limits.voters.is_empty() {
            !self.is_vote_pending() && version >= LINK_PROTOCOL_WITH_CAUSALITY
        } else {
            self.atomic.vote == VoteStatus::Voting
        };
        Frame::Vote {
            voters: self.voters_hash(),
            votes,
        }
    }

    /// Handles a peer's report of its configured voters and of whether it votes.
    pub(crate) fn handle_vote(&mut self, from: Origin, voters: u64, counts: bool) {
        let mine = self.voters_hash();
        if let Some(peer) = self.peers.get_mut(from) {
            let has_changed = peer.vote.voters_hash != Some(voters);
            if has_changed
                && voters != mine
                && self.replica.limits.home_requires == HomeRequires::Majority
            {
                self.events.push_back(StateEvent::VotersMismatch {
                    peer: peer.member.node.clone(),
                });
            }
            let counts = if self.replica.limits.voters.is_empty() {
                // An older release, or a node with named voters, does not say when it has caught up
                // with all nodes.
                counts || voters != mine || peer.link.version < LINK_PROTOCOL_WITH_CAUSALITY
            } else {
                counts && voters != hash_voters(&[])
            };
            let status = if counts {
                VoteStatus::Voting
            } else {
                VoteStatus::NonVoting
            };
            if counts && !peer.vote.is_voting() {
                self.atomic.lease.discard_grant_before_vote(from);
            }
            peer.vote = PeerVote {
                voters_hash: Some(voters),
                status,
                ..peer.vote
            };
            if counts {
                self.atomic.restarted.remove(&peer.member.node);
            }
            if self.is_vote_pending() {
                self.try_to_vote();
            }
            self.wake_atomic();
        }
    }

    /// Whether this node is a voter that does not vote yet.
    pub(crate) fn is_pending_voter(&self) -> bool {
        let voters = &self.limits.voters;
        let is_voter = |me| {
            if voters.is_empty() {
                self.requires_majority()
            } else {
                voters.contains(me)
            }
        };
        self.atomic.vote != VoteStatus::Voting && self.node.as_ref().is_some_and(is_voter)
    }

    /// Starts voting if possible. Without configured voters, this node must be ready, so that it
    /// knows the membership.
    pub(crate) fn try_to_vote(&mut self) {
        if self.readiness.is_ready() || !self.limits.voters.is_empty() {
            self.start_voting();
        }
    }

    /// Starts voting once this node has caught up sufficiently.
    pub(crate) fn start_voting(&mut self) {
        if !self.is_pending_voter() || !self.can_vote() {
            return;
        }
        self.atomic.vote = VoteStatus::Voting;
        for origin in self.linked_peers() {
            let vote = self.vote_frame(self.peers[&origin].link.version);
            if let Some(peer) = self
                .peers
                .get_mut(origin)
                .filter(|peer| peer.vote.supports_votes)
            {
                peer.outbox.send(&vote);
                self.has_output = true;
            }
        }
        self.wake_atomic();
    }

    fn can_vote(&self) -> bool {
        let voters = &self.limits.voters;
        if voters.is_empty() {
            return !self.is_loading() && self.can_vote_among_all();
        }
        let others = || {
            self.peers
                .values()
                .filter(|peer| peer.is_established() && voters.contains(&peer.member.node))
        };
        let is_known = |peer: &&Peer| {
            peer.vector
                .iter()
                .all(|(origin, seq)| self.origins.applied(*origin) >= *seq)
        };
        let known = others()
            .filter(|peer| peer.vote.is_voting())
            .filter(is_known)
            .count();
        let knows_all =
            others().count() + 1 == voters.len() && others().all(|peer| is_known(&peer));
        !self.is_loading() && (2 * known > voters.len() || knows_all)
    }

    /// Whether atomic commands are refused because a majority is required and does not vote.
    pub fn lacks_majority(&self) -> bool {
        self.check_majority().is_err()
    }

    /// Fails immediately if a majority is required and unavailable.
    pub(crate) fn check_majority(&self) -> Result<(), Error> {
        if !self.readiness.is_ready() || !self.requires_majority() {
            return Ok(());
        }
        if self.limits.voters.is_empty() {
            return self.check_majority_of_all();
        }
        let quorum = self.quorum(|_, peer| peer.up);
        let Quorum {
            votes: up,
            total,
            voters_only,
        } = quorum;
        match (quorum.is_met(), voters_only) {
            (true, _) => Ok(()),
            (false, false) => Err(Error::TryAgain(TryAgain::NoMajority { up, known: total })),
            (false, true) => Err(Error::TryAgain(TryAgain::NoVoters { up, voters: total })),
        }
    }

    fn check_majority_of_all(&self) -> Result<(), Error> {
        let known = self.cluster_size();
        let peers_up = || self.peers.values().filter(|peer| peer.up);
        // A joiner votes before it is ready, so calls wait for it instead of failing.
        let voting = peers_up()
            .filter(|peer| !peer.ready || !peer.vote.is_abstaining())
            .count();
        let caught_up = usize::from(!self.is_vote_pending()) + voting;
        if 2 * caught_up > known {
            return Ok(());
        }
        let up = 1 + peers_up().count();
        Err(Error::TryAgain(if 2 * up > known {
            TryAgain::NotCaughtUp { caught_up, known }
        } else {
            TryAgain::NoMajority { up, known }
        }))
    }

    /// The nodes missing from a majority: those that are not Up, and voters that are Up but do not
    /// vote yet.
    pub(crate) fn missing_voters(&self) -> (Vec<NodeId>, Vec<NodeId>) {
        let voters = &self.limits.voters;
        if voters.is_empty() {
            let mut absent = self.absent_nodes();
            let files = self
                .absent_persistent_nodes()
                .into_iter()
                .filter(|node| self.is_vote_pending() && !absent.contains(node));
            absent.extend(files.collect::<Vec<_>>());
            let behind = self
                .peers
                .values()
                .filter(|peer| peer.up && peer.ready && peer.vote.is_abstaining());
            let me = self.node.iter().filter(|_| self.is_vote_pending());
            return (
                absent,
                me.chain(behind.map(|peer| &peer.member.node))
                    .cloned()
                    .collect(),
            );
        }
        let up = self
            .peers
            .values()
            .filter(|peer| peer.up)
            .map(|peer| (&peer.member.node, peer.vote.status));
        let up: BTreeMap<&NodeId, VoteStatus> = up
            .chain(self.node.iter().map(|me| (me, self.atomic.vote)))
            .collect();
        let missing = voters
            .iter()
            .filter(|voter| up.get(voter) != Some(&VoteStatus::Voting))
            .cloned();
        missing.partition(|voter| !up.contains_key(voter))
    }

    /// The nodes that timed out but still count towards the cluster size for a majority.
    pub fn timed_out_nodes(&self) -> Vec<NodeId> {
        let counts = self.requires_majority() && self.limits.voters.is_empty();
        self.atomic
            .timed_out
            .keys()
            .filter(|_| counts)
            .cloned()
            .collect()
    }

    /// Removes a node that will not return, as `FORGET` does. It no longer counts towards any
    /// majority, here or on any linked node.
    ///
    /// # Errors
    /// [`ForgetError`], in which case nothing has changed.
    pub fn forget_node(&mut self, node: &NodeId) -> Result<(), ForgetError> {
        if self.limits.voters.contains(node) {
            return Err(ForgetError::Voter);
        }
        let named = || {
            self.peers
                .iter()
                .filter(|(_, peer)| peer.member.node == *node)
        };
        if named().any(|(_, peer)| peer.up) || self.node.as_ref() == Some(node) {
            return Err(ForgetError::Up);
        }
        let down: Vec<Origin> = named().map(|(origin, _)| *origin).collect();
        self.atomic.restarted.remove(node);
        let was_missing = self.atomic.timed_out.remove(node).is_some();
        let was_persistent = self
            .replica
            .forget_persistent(node, self.replica.uptime.last_round_at());
        if down.is_empty() && !was_missing && !was_persistent {
            return Err(ForgetError::Unknown);
        }
        let declare_gone = |origin| StateEvent::DeclareGone(origin, GoneReason::WrittenOff);
        self.events.extend(down.into_iter().map(declare_gone));
        self.broadcast_if_supported(&Frame::Forget { node: node.clone() });
        self.wake_atomic();
        Ok(())
    }

    /// Sends a frame to every linked peer except those of version 0.1.0, which would not understand
    /// it.
    fn broadcast_if_supported(&mut self, frame: &Frame) {
        for peer in self
            .peers
            .values_mut()
            .filter(|peer| peer.is_linked() && peer.vote.supports_votes)
        {
            peer.outbox.send(frame);
            self.has_output = true;
        }
    }
}
