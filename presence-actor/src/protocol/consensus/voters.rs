//! Membership changes: the leader keeps the configuration in line with the cluster.
//!
//! A node becomes a learner first, and a voter by joint consensus once it has the log. A node that
//! has lost its state has a new id, and replaces its predecessor in this way.
//!
//! A leader never removes itself, but hands over first. If it stopped during its own removal, it
//! could have the longest log and no right to campaign, while the others still needed its vote.

use std::cmp::Reverse;

use headcount_cluster::NodeId;

use super::election::Participant;
use super::voter_choice::{self, MAX_AUTOMATIC_VOTERS};
use crate::format::consensus::{Availability, Configuration, Members, VoterId};
use crate::protocol::State;

impl State {
    /// Proposes the next step towards the wanted voters, once the last one is committed.
    pub(super) fn change_voters(&mut self) {
        let raft = &self.consensus.raft;
        let current = raft.configuration();
        if !raft.is_leader()
            || current.is_joint()
            || raft.applied().index < raft.configuration_index()
            || !raft.has_committed_in_term()
            || self.is_leaving() && self.has_successor()
        {
            return;
        }
        let status = self.status();
        let participants = self.participants(&status);
        let has_log = |id| raft.matched(id) >= Some(raft.configuration_index());
        let mut learners = self.wanted_voters(&current.voters, &participants, |_| true);
        learners.retain(|id, _| !current.voters.contains_key(id));
        let mut new_voters = self.wanted_voters(&current.voters, &participants, has_log);
        new_voters.extend(self.node.clone().map(|name| (raft.id(), name)));
        let awaits_learners =
            !learners.keys().all(|id| has_log(*id)) && self.may_await_replacements();
        if new_voters == current.voters || awaits_learners {
            new_voters.clear();
        } else {
            learners.clone_from(&current.learners);
            learners.retain(|id, _| !new_voters.contains_key(id));
        }
        let next = Configuration {
            voters: current.voters.clone(),
            new_voters,
            learners,
        };
        if next != *current {
            self.consensus.raft.propose_configuration(&next);
            self.consensus.needs_review = true;
        }
    }

    /// The voters that should replace the current ones. Only ids that `is_eligible` are added.
    pub(super) fn wanted_voters(
        &self,
        current: &Members,
        participants: &[Participant<'_>],
        is_eligible: impl Fn(VoterId) -> bool,
    ) -> Members {
        let mut spares: Vec<&Participant<'_>> = participants
            .iter()
            .filter(|it| it.suitability.is_available && it.status.can_vote())
            .filter(|it| !current.contains_key(&it.status.id) && is_eligible(it.status.id))
            .collect();
        spares.sort_by_key(|it| Reverse((it.status.has_disk, it.preference())));
        let mut wanted = current.clone();
        spares.retain(|spare| {
            let predecessor = find_member(&wanted, |_, name| name == spare.name);
            predecessor.is_none_or(|id| !replace(&mut wanted, id, spare))
        });
        if self.limits.voters.is_empty() {
            let departing = wanted
                .extract_if(.., |id, _| self.is_departing(*id))
                .count();
            self.choose_voters(&mut wanted, participants, spares);
            // Failed voters must not turn a graceful leave into an outage.
            while departing > 0
                && !has_live_majority(&wanted, participants)
                && let Some(id) = find_member(&wanted, |id, _| !is_live(participants, id))
            {
                wanted.remove(&id);
            }
        } else if have_same_setting(participants) {
            self.apply_voters_setting(&mut wanted, &spares);
        }
        if has_live_majority(&wanted, participants) {
            wanted
        } else {
            current.clone()
        }
    }

    /// Changes the names to those of the setting, once all of them have a node.
    fn apply_voters_setting(&self, members: &mut Members, spares: &[&Participant<'_>]) {
        let mut named = members.clone();
        named.extend(spares.iter().map(|it| (it.status.id, it.name.clone())));
        named.retain(|_, name| self.limits.voters.contains(name));
        if named.len() == self.limits.voters.len() {
            *members = named;
        }
    }

    /// Without the setting, a voter that has failed is replaced at once if there is a spare. Otherwise
    /// it has time to return, because it can then stand in for the next one that fails.
    fn choose_voters(
        &self,
        members: &mut Members,
        participants: &[Participant<'_>],
        mut spares: Vec<&Participant<'_>>,
    ) {
        members.retain(|id, name| !self.is_lost(*id, name));
        while let Some(id) =
            find_member(members, |id, name| self.has_failed(participants, id, name))
            && !spares.is_empty()
        {
            replace(members, id, spares.remove(0));
        }
        let live = |id: &VoterId| {
            let mut all = participants.iter();
            all.find(|it| it.status.id == *id && it.status.can_vote())
        };
        if let Some(voters) = members.keys().map(live).collect::<Option<Vec<_>>>() {
            let leader = participants
                .iter()
                .find(|it| Some(it.origin) == self.leader());
            *members = choose_among(&voters, &spares, leader.map(|it| it.status.id));
        }
    }

    /// Whether a voter cannot vote, and is not merely without a link for a moment.
    fn has_failed(&self, participants: &[Participant<'_>], id: VoterId, name: &NodeId) -> bool {
        let is_linking = self.peers.values().any(|peer| {
            peer.member.node == *name
                && peer.up
                && !peer.link.has_status
                && !self.peers.is_excluded(peer.member.origin())
        });
        !is_live(participants, id) && !is_linking
    }

    /// Whether this node expects no election and no change of the voters: it has a leader, or knows
    /// that there can be none.
    pub(in crate::protocol) fn is_consensus_settled(&self) -> bool {
        if self.leader().is_none() {
            return self.lacks_majority() && !self.needs_review();
        }
        let known = &self.consensus.known.configuration;
        let has_wanted_voters = || {
            let status = self.status();
            let participants = self.participants(&status);
            let latest = self.consensus.raft.configuration();
            !latest.is_joint()
                && latest.voters == known.voters
                && self.consensus.raft.has_committed_in_term()
                && has_live_majority(&known.voters, &participants)
                && self.wanted_voters(&known.voters, &participants, |_| true) == known.voters
        };
        !known.is_joint() && !self.is_pending_voter() && (!self.is_leader() || has_wanted_voters())
    }

    /// Whether this node should become a voter and is not one yet, or has no leader yet.
    pub(crate) fn is_pending_voter(&self) -> bool {
        let Some(me) = &self.node else {
            return false;
        };
        let (configuration, id) = (
            &self.consensus.known.configuration,
            self.consensus.raft.id(),
        );
        let is_wanted = if !self.limits.voters.is_empty() {
            self.limits.voters.contains(me)
        } else if self.leader().is_none() {
            configuration.voters.len() < MAX_AUTOMATIC_VOTERS
                || configuration.all_voters().any(|(_, name)| name == me)
        } else {
            let mut status = self.status();
            status.availability = Availability::Available;
            let participants = self.participants(&status);
            (self.wanted_voters(configuration.final_voters(), &participants, |_| true))
                .contains_key(&id)
        };
        let is_voter = configuration.voters.contains_key(&id)
            && self.consensus.raft.configuration().is_voter(id);
        is_wanted && !(is_voter && self.leader().is_some())
    }
}

/// See [`voter_choice::choose`].
pub(super) fn choose_among(
    voters: &[&Participant<'_>],
    spares: &[&Participant<'_>],
    leader: Option<VoterId>,
) -> Members {
    let candidates =
        |nodes: &[&Participant<'_>]| nodes.iter().map(|it| it.as_candidate()).collect();
    let chosen = voter_choice::choose(candidates(voters), candidates(spares), leader);
    let all = voters.iter().chain(spares);
    all.filter(|it| chosen.iter().any(|voter| voter.id == it.status.id))
        .map(|it| (it.status.id, it.name.clone()))
        .collect()
}

pub(super) fn have_same_setting(participants: &[Participant<'_>]) -> bool {
    (participants.iter())
        .all(|it| it.status.voters_setting == participants[0].status.voters_setting)
}

fn has_live_majority(members: &Members, participants: &[Participant<'_>]) -> bool {
    2 * members
        .keys()
        .filter(|id| is_live(participants, **id))
        .count()
        > members.len()
}

pub(super) fn is_live(participants: &[Participant<'_>], id: VoterId) -> bool {
    (participants.iter()).any(|it| it.status.id == id && it.status.can_vote())
}

fn find_member(
    members: &Members,
    is_selected: impl Fn(VoterId, &NodeId) -> bool,
) -> Option<VoterId> {
    let mut selected = members.iter().filter(|(id, name)| is_selected(**id, name));
    selected.next().map(|(id, _)| *id)
}

/// Replaces a voter with a spare. Returns whether it was a voter.
fn replace(members: &mut Members, id: VoterId, spare: &Participant<'_>) -> bool {
    members.insert(spare.status.id, spare.name.clone());
    members.remove(&id).is_some()
}
