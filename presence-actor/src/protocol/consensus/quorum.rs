//! Loss of the quorum: what this node reports when there can be no leader, and `FORGET`.
//!
//! Commands wait while an election or a new generation is possible, and fail at once otherwise.

use std::collections::BTreeSet;
use std::fmt;

use headcount_cluster::{GoneReason, NodeId, Origin};

use super::succession::{Succession, may_proceed};
use crate::format::consensus::{Availability, Configuration, VoterId};
use crate::format::wire::Frame;
use crate::protocol::peers::Peer;
use crate::protocol::{State, StateEvent};
use crate::types::error::TryAgain;

/// Why there can be no leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortfall {
    pub(crate) reason: TryAgain,
    /// The nodes that are needed and not Up.
    pub(crate) absent: Vec<NodeId>,
    /// The voters that are Up, but have lost their state or cannot write to their disks.
    pub(crate) behind: Vec<NodeId>,
    /// Whether the cluster has never had a leader.
    pub(crate) is_new: bool,
}

/// A step by which an operator ends a [`Shortfall`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remedy {
    /// Start a node with a name from the `voters` setting, if necessary without data.
    Start(NodeId),
    /// Start a node, or `FORGET` it.
    StartOrForget(NodeId),
    /// Make the disk of a voter work.
    RepairDisk(NodeId),
    /// Start the rest of `cluster_size`, or `PROCEED`.
    Proceed,
}

/// The Raft configuration, as one node knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voters {
    /// `None` if this node cannot reach a leader.
    pub leader: Option<NodeId>,
    /// Those that are Up, but have yet to catch up or cannot write to their disks.
    pub behind: Vec<NodeId>,
    /// The term of the last known leader.
    pub term: u64,
    /// In order of their names. Before the first election, those of the `voters` setting.
    pub names: Vec<NodeId>,
}

impl Voters {
    /// `leader`, `voter` or `not-voting`. `None` for a node that is not meant to vote.
    pub fn role_of(&self, node: &NodeId) -> Option<&'static str> {
        if self.leader.as_ref() == Some(node) {
            Some("leader")
        } else if self.behind.contains(node) {
            Some("not-voting")
        } else {
            self.names.contains(node).then_some("voter")
        }
    }
}

impl fmt::Display for Voters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.names.iter().map(NodeId::whole).collect();
        let leader = self.leader.as_ref().map_or("none", NodeId::whole);
        match &names[..] {
            [] => write!(f, "leader: {leader}; voters: none"),
            names => write!(f, "leader: {leader}; voters: {}", names.join(", ")),
        }
    }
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
    /// The leader and the voters. `None` outside a cluster.
    pub fn voters(&self) -> Option<Voters> {
        let known = &self.consensus.known;
        let members = || known.configuration.all_voters();
        let mut names: BTreeSet<NodeId> = members().map(|(_, name)| name.clone()).collect();
        if names.is_empty() {
            names.clone_from(&self.limits.voters);
        }
        let is_behind = |name: &&NodeId| {
            self.is_up(name) && !members().any(|(id, it)| it == *name && self.is_voting(*id, it))
        };
        self.node.is_some().then(|| Voters {
            leader: self.leader().and_then(|leader| self.author(leader).node),
            behind: names.iter().filter(is_behind).cloned().collect(),
            term: known.term,
            names: names.into_iter().collect(),
        })
    }

    /// Whether atomic commands are refused because there can be no leader.
    pub fn lacks_majority(&self) -> bool {
        self.consensus.shortfall.is_some()
    }

    pub(crate) fn shortfall(&self) -> Option<&Shortfall> {
        self.consensus.shortfall.as_ref()
    }

    /// What would allow an election. It is empty unless the majority is lost.
    pub fn remedies(&self) -> Vec<Remedy> {
        let Some(shortfall) = self.shortfall() else {
            return Vec::new();
        };
        let for_absent = |name: NodeId| {
            if self.limits.voters.contains(&name) {
                Remedy::Start(name)
            } else {
                Remedy::StartOrForget(name)
            }
        };
        let mut remedies: Vec<Remedy> = shortfall.absent.iter().cloned().map(for_absent).collect();
        let status = self.status();
        let participants = self.participants(&status).into_iter();
        let stalled = participants.filter(|it| it.status.availability == Availability::Stalled);
        remedies.extend(stalled.map(|it| Remedy::RepairDisk(it.name.clone())));
        if remedies.is_empty() {
            remedies.push(Remedy::Proceed);
        }
        remedies
    }

    pub(super) fn update_shortfall(&mut self) {
        self.consensus.shortfall = self.find_shortfall();
        self.set_refusal(self.shortfall().map(|it| it.reason.clone()));
    }

    fn find_shortfall(&self) -> Option<Shortfall> {
        if !self.readiness.is_ready() {
            return None;
        }
        if self.leader().is_some() {
            None
        } else if self.consensus.known.exists() {
            self.find_lost_quorum()
        } else {
            self.find_missing_first_nodes()
        }
    }

    fn find_lost_quorum(&self) -> Option<Shortfall> {
        let is_quorum = |it: &Configuration| it.is_quorum(|id, name| self.is_voting(id, name));
        if self.configurations().all(is_quorum) && !self.is_deadlocked() {
            return None;
        }
        let status = self.status();
        let participants = self.participants(&status);
        let is_stalled = |it: &super::election::Participant<'_>| {
            it.status.availability == Availability::Stalled
                && self.configurations().any(|all| all.is_voter(it.status.id))
        };
        let absent: Vec<NodeId> = match self.succession(&participants) {
            Succession::Awaits(nodes) => nodes.into_iter().filter(|it| !self.is_up(it)).collect(),
            Succession::BestLog | Succession::LastLeader(_) => Vec::new(),
        };
        if absent.is_empty() && !participants.iter().any(is_stalled) {
            return None; // a new generation is about to start
        }
        let members = self.consensus.known.configuration.final_voters();
        let behind = members.iter();
        let behind = behind.filter(|(id, name)| self.is_up(name) && !self.is_voting(**id, name));
        let behind: Vec<NodeId> = behind.map(|(_, name)| name.clone()).collect();
        let voting = members
            .iter()
            .filter(|(id, name)| self.is_voting(**id, name));
        let (up, known) = (voting.count(), members.len());
        let reason = if !self.limits.voters.is_empty() {
            TryAgain::NoVoters { up, voters: known }
        } else if 2 * (up + behind.len()) > known {
            TryAgain::NotCaughtUp {
                caught_up: up,
                known,
                absent: names_of(&absent),
            }
        } else {
            TryAgain::NoMajority {
                up,
                known,
                absent: names_of(&absent),
            }
        };
        Some(Shortfall {
            reason,
            absent,
            behind,
            is_new: false,
        })
    }

    fn find_missing_first_nodes(&self) -> Option<Shortfall> {
        let status = self.status();
        let up = self.peers.up_count();
        let (mut absent, voters) = (self.absent_voters(), self.limits.voters.len());
        let reason = if !absent.is_empty() {
            TryAgain::NoVoters { up: 0, voters }
        } else if self.lacks_first_nodes(up) && !may_proceed(&self.participants(&status)) {
            let mut missing = BTreeSet::from_iter(self.peers.absent_nodes());
            missing.extend(self.absent_persistent_nodes());
            absent.extend(missing);
            let known = self.limits.cluster_size.max(up + absent.len());
            TryAgain::NotCaughtUp {
                caught_up: 0,
                known,
                absent: names_of(&absent),
            }
        } else {
            return None;
        };
        let waiting = self.limits.voters.iter().filter(|name| self.is_up(name));
        let me = self.node.iter().filter(|_| voters == 0);
        Some(Shortfall {
            reason,
            absent,
            behind: waiting.chain(me).cloned().collect(),
            is_new: true,
        })
    }

    /// Whether a voter is Up and has its state, as far as this node knows.
    fn is_voting(&self, id: VoterId, name: &NodeId) -> bool {
        if id == self.consensus.raft.id() {
            return self.status().can_vote();
        }
        self.peers.values().any(|peer| {
            let status = peer.status.as_ref();
            peer.up
                && peer.member.node == *name
                && status.is_none_or(|it| it.id == id && it.can_vote())
        })
    }

    pub(in crate::protocol) fn is_up(&self, name: &NodeId) -> bool {
        self.node.as_ref() == Some(name)
            || (self.peers.values()).any(|peer| peer.up && peer.member.node == *name)
    }

    /// The voters that are expected, and whose names have no node that is Up.
    pub(crate) fn absent_voters(&self) -> Vec<NodeId> {
        let names = self.required_names(false).into_iter();
        names.filter(|name| !self.is_up(name)).cloned().collect()
    }

    /// The voters that are no longer members, and count until `FORGET` or a leader removes them.
    pub fn timed_out_nodes(&self) -> Vec<NodeId> {
        let mut absent = self.absent_voters();
        absent.retain(|name| {
            self.limits.voters.is_empty() && self.peers.values().all(|it| it.member.node != *name)
        });
        absent
    }

    /// Whether `PROCEED` would start a generation. That is refused once this process has had a
    /// leader, because the absent nodes are then more likely to be running behind a partition.
    pub(crate) fn awaits_first_leader(&self) -> bool {
        let is_needed = |name: &NodeId| self.limits.voters.contains(name);
        !self.consensus.has_had_leader
            && self
                .shortfall()
                .is_some_and(|it| !it.absent.iter().any(is_needed))
    }

    /// Removes a node that will not return, as `FORGET` does. It no longer counts towards any
    /// majority, and nothing is kept for it, here or on any linked node.
    ///
    /// # Errors
    /// [`ForgetError`], in which case nothing has changed.
    pub fn forget_node(&mut self, node: &NodeId) -> Result<(), ForgetError> {
        if self.limits.voters.contains(node) {
            return Err(ForgetError::Voter);
        }
        if self.is_up(node) {
            return Err(ForgetError::Up);
        }
        let named = self.peers.iter().filter(|(_, it)| it.member.node == *node);
        let down: Vec<Origin> = named.map(|(origin, _)| *origin).collect();
        let was_voter = self.required_names(false).contains(node)
            && self.consensus.forgotten.insert(node.clone());
        let was_missing = self.peers.forget_timeout(node);
        // A node that has joined since a timeout knows the name and the origin, but cannot match them.
        let was_last = was_missing && self.peers.timed_out_count() == 0;
        let was_held = self.release_gc_holds(|_, name| name.map_or(was_last, |it| it == node));
        let was_persistent = self
            .replica
            .forget_persistent(node, self.replica.uptime.last_round_at());
        if down.is_empty() && !was_voter && !was_missing && !was_held && !was_persistent {
            return Err(ForgetError::Unknown);
        }
        self.record_forget(&down);
        let declare_gone = |origin| StateEvent::DeclareGone(origin, GoneReason::Forgotten);
        self.events.extend(down.iter().copied().map(declare_gone));
        let frame = Frame::Forget {
            node: node.clone(),
            origins: down,
        };
        self.peers.broadcast(Peer::is_linked, &frame);
        self.consensus.needs_review = true;
        self.wake_atomic();
        Ok(())
    }
}

fn names_of(nodes: &[NodeId]) -> Vec<String> {
    nodes.iter().map(|it| it.whole().to_owned()).collect()
}
