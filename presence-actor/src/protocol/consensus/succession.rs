//! Succession: whether a side without a quorum may start a [generation](super::generation).
//!
//! Invariant: unless an operator or `home_requires = "any"` overrides it, at most one side may. Each
//! voter must be present, or else one of two rules must hold. They are never combined, and neither
//! applies with the `voters` setting.
//!
//! - **Survivors continue.** All absent voters have [exited](super::losses), so no other side has a
//!   vote. Most remaining members must take part, because several sides can see the same exits. If
//!   fewer than half of the voters remain, a result may exist only on the disks of the others, so
//!   those with a disk are awaited.
//! - **The leader breaks ties.** Half of the voters have every committed entry, and leave the other
//!   half no quorum. Each election has a voter in both halves, so both know the latest term, and only
//!   one has its leader. That process itself proposes, because it must know whether it has already
//!   started a generation with another half.

use std::collections::BTreeSet;
use std::time::Duration;

use headcount_cluster::{NodeId, Origin};

use super::election::Participant;
use super::losses::Exit;
use crate::format::consensus::{Availability, Configuration, Role, VoterId};
use crate::protocol::State;
use crate::protocol::peers::Peer;
use crate::types::home_requires::HomeRequires;

/// How long a side waits for a leader before it proceeds with `home_requires = "any"`.
const PROCEED_DELAY: Duration = Duration::from_secs(30);

/// How long half of the voters wait for a link to the others while those are Up.
const RELINK_DELAY: Duration = Duration::from_secs(1);

/// A link that has been silent for so long was not merely closed, and is not awaited.
const MAX_RELINK_SILENCE: Duration = Duration::from_secs(3);

/// Who may propose a generation.
#[derive(Debug)]
pub(super) enum Succession {
    /// The node with the most up-to-date log.
    BestLog,
    /// This node, which was the last leader.
    LastLeader(Origin),
    /// No node, until these are back or forgotten.
    Awaits(BTreeSet<NodeId>),
}

impl State {
    pub(super) fn succession(&self, participants: &[Participant<'_>]) -> Succession {
        let awaited = self.awaited_nodes(participants);
        if awaited.is_empty() {
            Succession::BestLog
        } else if let Some(leader) = self.tie_breaker(participants) {
            Succession::LastLeader(leader)
        } else {
            Succession::Awaits(awaited)
        }
    }

    /// The absent nodes that may have results, or may continue by themselves.
    fn awaited_nodes(&self, participants: &[Participant<'_>]) -> BTreeSet<NodeId> {
        let mut absent = self.required_names(may_proceed(participants));
        absent.retain(|name| participants.iter().all(|it| it.name != *name));
        let mut awaited: BTreeSet<NodeId> = absent.iter().copied().cloned().collect();
        if !self.limits.voters.is_empty() {
            return awaited;
        }
        let has_all_results = self.has_half_of_logs(participants);
        let is_dispensable = |id| {
            let is_on_disk = |it: &Exit| it.has_disk && !self.consensus.retired.contains(&it.name);
            (self.exit_of(id)).is_some_and(|it| has_all_results || !is_on_disk(it))
        };
        let has_exits = awaited.iter().any(|name| self.has_voter_exited(name));
        awaited.retain(|name| !self.ids_of(name).all(is_dispensable));
        if has_exits {
            let others = self.other_remaining_members(participants);
            if others.len() >= participants.len() {
                awaited.extend(others);
            }
        }
        awaited
    }

    /// The ids under which a node votes. It has two while a new process replaces its predecessor.
    fn ids_of<'a>(&'a self, name: &'a NodeId) -> impl Iterator<Item = VoterId> + 'a {
        let voters = self.configurations().flat_map(Configuration::all_voters);
        voters.filter(move |(_, it)| *it == name).map(|(id, _)| *id)
    }

    /// The members that take no part, and may be running.
    fn other_remaining_members(&self, participants: &[Participant<'_>]) -> BTreeSet<NodeId> {
        let long_absent = &self.consensus.losses.long_absent;
        let mut others: BTreeSet<NodeId> = self.peers.absent_nodes().into_iter().collect();
        others.retain(|name| !long_absent.contains(name));
        // A node that is long absent from here may still have seen the exits, but it awaits a voter.
        let has_voter = (participants.iter()).any(|it| self.ids_of(it.name).next().is_some());
        for peer in self.peers.counted() {
            let name = &peer.member.node;
            if self.has_exited(peer.member.origin()) {
                others.remove(name);
            } else if !(has_voter && long_absent.contains(name)) {
                others.insert(name.clone());
            }
        }
        others.retain(|name| participants.iter().all(|it| it.name != name));
        others
    }

    /// Whether at least half of the voters are present with their state, or have had it taken over, so
    /// that a new generation loses no result.
    pub(super) fn has_half_of_logs(&self, participants: &[Participant<'_>]) -> bool {
        let is_present = |id, name: &NodeId| {
            self.consensus.retired.contains(name)
                || participants.iter().any(|it| it.status.id == id)
        };
        self.configurations().all(|it| it.is_half(is_present))
    }

    /// The leader of the latest term, if it is present with half of the voters.
    fn tie_breaker(&self, participants: &[Participant<'_>]) -> Option<Origin> {
        let generation = self.consensus.known.generation;
        let current =
            || (participants.iter()).filter(|it| it.status.known.generation == generation);
        let latest = current().map(|it| it.status.latest_term()).max()?;
        let leader = current().find(|it| {
            matches!(it.status.role, Role::Leaderless { term, has_led: true, .. } if term == latest)
        })?;
        // A promise to another node may have started a generation.
        let takes_part = |id, _: &NodeId| {
            current().any(|it| {
                let promised = it.status.promised;
                it.status.id == id
                    && it.status.availability != Availability::Stalled
                    && (promised == generation || promised.proposed_by() == leader.origin)
            })
        };
        let is_relinking =
            |(id, name): (&VoterId, &NodeId)| !takes_part(*id, name) && self.may_relink(name);
        (self.limits.voters.is_empty()
            && leader.suitability.is_available
            && self.configurations().all(|it| it.is_half(takes_part))
            && !(self.configurations().flat_map(Configuration::all_voters)).any(is_relinking))
        .then_some(leader.origin)
    }

    fn may_relink(&self, name: &NodeId) -> bool {
        let is_silent =
            |it: &Peer| it.member.node == *name && self.peers.silence_of(it) >= MAX_RELINK_SILENCE;
        self.is_up(name)
            && self.time_without_leader() < RELINK_DELAY
            && !self.peers.values().any(is_silent)
    }

    /// The voters without which no generation starts, unless they have exited.
    pub(super) fn required_names(&self, may_proceed: bool) -> BTreeSet<&NodeId> {
        let members = self.configurations().flat_map(Configuration::all_voters);
        let names = members.map(|(_, name)| name);
        names
            .filter(|name| !may_proceed && !self.consensus.forgotten.contains(*name))
            .chain(&self.limits.voters)
            .collect()
    }

    /// The voters that have exited, if their files are all that the survivors await.
    pub fn exited_voters_awaited_for_disks(&self) -> Vec<NodeId> {
        let shortfall = self.shortfall().filter(|it| {
            self.limits.voters.is_empty() && it.absent.iter().all(|it| self.has_voter_exited(it))
        });
        shortfall.map_or_default(|it| it.absent.clone())
    }

    fn has_voter_exited(&self, name: &NodeId) -> bool {
        let mut ids = self.ids_of(name).peekable();
        ids.peek().is_some() && ids.all(|id| self.exit_of(id).is_some())
    }

    /// Whether this node wants a generation without the absent nodes, although they may be running.
    pub(super) fn wants_to_proceed(&self) -> bool {
        self.readiness.is_quorum_waived() && !self.consensus.has_had_leader
            || self.limits.home_requires == HomeRequires::Any
                && self.time_without_leader() >= PROCEED_DELAY
    }
}

/// Whether any of them wants to proceed without the absent nodes.
pub(super) fn may_proceed(participants: &[Participant<'_>]) -> bool {
    let mut roles = participants.iter().map(|it| it.status.role);
    roles.any(|role| matches!(role, Role::Leaderless { may_proceed, .. } if may_proceed))
}
