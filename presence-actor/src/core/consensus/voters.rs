//! Membership changes: the leader keeps the configuration in line with the cluster.
//!
//! A node becomes a learner first, and a voter by joint consensus once it has the log. A node that
//! has lost its state has a new id, and replaces its predecessor in this way.

use std::cmp::Reverse;

use headcount_cluster::NodeId;

use super::election::Participant;
use crate::consensus::{Availability, Configuration, Members, VoterId};
use crate::core::State;

/// The number of voters without the `voters` setting, if the cluster has so many nodes.
pub(super) const MAX_AUTOMATIC_VOTERS: usize = 5;

impl State {
    /// Proposes the next step towards the wanted voters, once the last one is committed.
    pub(super) fn change_voters(&mut self) {
        let raft = &self.consensus.raft;
        let current = raft.configuration();
        if !raft.is_leader()
            || current.is_joint()
            || raft.applied().index < raft.configuration_index()
            || !raft.has_committed_in_term()
        {
            return;
        }
        let status = self.status();
        let participants = self.participants(&status);
        let has_log = |id| raft.matched(id) >= Some(raft.configuration_index());
        let mut learners = self.wanted_voters(&current.voters, &participants, |_| true);
        learners.retain(|id, _| !current.voters.contains_key(id));
        let mut new_voters = self.wanted_voters(&current.voters, &participants, has_log);
        if new_voters == current.voters {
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
    fn wanted_voters(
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
            self.choose_voters(&mut wanted, participants, &spares);
        } else if (participants.iter())
            .all(|it| it.status.voters_setting == participants[0].status.voters_setting)
        {
            self.apply_voters_setting(&mut wanted, &spares);
        }
        let live = wanted.keys().filter(|id| is_live(participants, **id));
        if 2 * live.count() > wanted.len() {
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

    /// Without the setting, a voter that has failed remains one until a spare replaces it. Were it
    /// merely removed, the cluster would silently come to depend on fewer nodes.
    fn choose_voters(
        &self,
        members: &mut Members,
        participants: &[Participant<'_>],
        spares: &[&Participant<'_>],
    ) {
        let status_of = |id| {
            let mut statuses = participants.iter().map(|it| it.status);
            statuses.find(|status| status.id == id)
        };
        members.retain(|id, name| {
            !self.consensus.forgotten.contains(name)
                && status_of(*id).is_none_or(|it| it.availability != Availability::Leaving)
        });
        let leader = self.leader().and_then(|leader| {
            let mut all = participants.iter();
            all.find(|it| it.origin == leader).map(|it| it.status.id)
        });
        for spare in spares {
            let is_in_memory =
                |id| Some(id) != leader && status_of(id).is_some_and(|it| !it.has_disk);
            if let Some(id) =
                find_member(members, |id, name| self.has_failed(participants, id, name))
            {
                replace(members, id, spare);
            } else if members.len() < MAX_AUTOMATIC_VOTERS {
                members.insert(spare.status.id, spare.name.clone());
            } else if let Some(id) =
                find_member(members, |id, _| spare.status.has_disk && is_in_memory(id))
            {
                replace(members, id, spare);
            }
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

    /// Whether this node should become a voter and is not one yet, or has no leader yet.
    pub(crate) fn is_pending_voter(&self) -> bool {
        let Some(me) = self.node.as_ref().filter(|_| self.requires_majority()) else {
            return false;
        };
        let (configuration, id) = (
            &self.consensus.known.configuration,
            self.consensus.raft.id(),
        );
        let is_wanted = if self.limits.voters.is_empty() {
            configuration.voters.len() < MAX_AUTOMATIC_VOTERS
                || configuration.all_voters().any(|(_, name)| name == me)
        } else {
            self.limits.voters.contains(me)
        };
        let is_voter = configuration.voters.contains_key(&id)
            && self.consensus.raft.configuration().is_voter(id);
        is_wanted && !(is_voter && self.consensus.leader.is_some())
    }

    /// Whether a leaving node has yet to hand over its leadership or its vote.
    pub(crate) fn is_needed_as_voter(&self) -> bool {
        if !self.requires_majority() || self.consensus.shortfall.is_some() {
            return false;
        }
        let (status, configuration) = (self.status(), &self.consensus.known.configuration);
        let participants = self.participants(&status);
        if !participants.iter().any(|it| it.suitability.is_available) {
            return false;
        }
        if !configuration.is_voter(status.id) {
            return self.is_leader();
        }
        let wanted = self.wanted_voters(configuration.final_voters(), &participants, |_| true);
        // Its vote may be needed to elect its successor.
        self.has_successor() || self.consensus.leader.is_none() || !wanted.contains_key(&status.id)
    }
}

fn is_live(participants: &[Participant<'_>], id: VoterId) -> bool {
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
