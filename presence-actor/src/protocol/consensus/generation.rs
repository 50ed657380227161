//! Generations: how Raft starts, and how it recovers when its voters can form no quorum.
//!
//! Raft itself can do neither. So a node proposes a new *generation* when the voters that still have
//! their state are no quorum, and [no other side can continue](super::succession).
//!
//! The same ends a [deadlock](State::is_deadlocked).
//!
//! 1. The proposer is the node with the most up-to-date log.
//! 2. Every node that it can reach *promises*, on its disk, to vote in no earlier generation, and
//!    reports its version vector.
//! 3. The proposer applies the rest of its log, and starts a new one with the present voters.
//! 4. A leader of the new generation executes nothing until it has applied the reported vectors.
//!
//! Raft's proof does not cover this. It keeps every result that a participant knows of.

use std::cmp::Reverse;

use headcount_cluster::{Origin, WallMs};

use super::election::Participant;
use super::raft::Raft;
use super::succession::{Succession, may_proceed};
use super::voters::choose_among;
use crate::format::atomic::Dot;
use crate::format::consensus::{
    Availability, Configuration, Generation, KnownVoters, Members, Position, Role, Snapshot,
};
use crate::protocol::{State, StateEvent};

/// Where the log of a new generation starts. Empty logs end before it, and so get a snapshot.
const FIRST_POSITION: Position = Position { term: 1, index: 1 };

/// What a node without a leader does next.
enum Step {
    Wait,
    Promise(Generation),
    Propose(Generation),
    Start(Members),
    Abandon,
}

impl State {
    pub(super) fn advance_generation(&mut self, now: WallMs) {
        match self.next_step(now) {
            Step::Wait => return,
            Step::Promise(generation) => self.promise(generation, false),
            Step::Propose(generation) => self.promise(generation, true),
            Step::Start(voters) => self.start_generation(voters, now),
            Step::Abandon => self.consensus.is_proposing = false,
        }
        self.consensus.needs_review = true;
    }

    fn next_step(&self, now: WallMs) -> Step {
        let status = self.status();
        let participants = self.participants(&status);
        let is_proposing = |it: &&Participant<'_>| {
            matches!(it.status.role, Role::Leaderless { is_proposing, .. } if is_proposing)
                && it.status.promised > status.known.generation
        };
        let proposals = participants.iter().filter(is_proposing);
        let proposed = proposals.map(|it| it.status.promised).max();
        if let Some(generation) = proposed.filter(|it| *it > status.promised) {
            return Step::Promise(generation);
        }
        let should_propose = self.needs_generation(&participants)
            && self.may_start_generation(&participants)
            && self.choose_proposer(&participants) == Some(self.origin());
        let highest = participants.iter().map(|it| it.status.promised).max();
        let highest = highest.unwrap_or_default();
        if !self.consensus.is_proposing {
            return if should_propose && proposed != Some(highest) {
                Step::Propose(highest.successor(self.origin(), now))
            } else {
                Step::Wait
            };
        }
        let has_promised = |it: &Participant<'_>| {
            it.status.promised == status.promised || it.status.availability == Availability::Stalled
        };
        if !should_propose || highest > status.promised {
            Step::Abandon
        } else if participants.iter().all(has_promised) && self.consensus.storage.is_saved() {
            Step::Start(self.first_voters(&participants))
        } else {
            Step::Wait
        }
    }

    /// Whether the voters that are present cannot elect a leader, even with working disks.
    fn needs_generation(&self, participants: &[Participant<'_>]) -> bool {
        let generation = self.consensus.known.generation;
        let holders = || {
            let all = participants.iter();
            all.filter(|it| it.status.promised <= generation)
        };
        let has_log = |it: &Participant<'_>| {
            it.last() != Some(Position::default())
                && (self.consensus.known.configuration).is_voter(it.status.id)
        };
        let is_quorum =
            |it: &Configuration| it.is_quorum(|id, _| holders().any(|it| it.status.id == id));
        self.is_deadlocked() || !holders().any(has_log) || !self.configurations().all(is_quorum)
    }

    /// The configurations that may be in effect. This node's log may lack the last one.
    pub(super) fn configurations(&self) -> impl Iterator<Item = &Configuration> {
        let (known, raft) = (&self.consensus.known.configuration, &self.consensus.raft);
        let own =
            Some(raft.configuration()).filter(|it| it.is_valid() && known.is_voter(raft.id()));
        std::iter::once(known).chain(own)
    }

    fn may_start_generation(&self, participants: &[Participant<'_>]) -> bool {
        let has_no_leader = |it: &Participant<'_>| {
            it.last().is_some() && it.status.known.generation == self.consensus.known.generation
        };
        !self.is_tool()
            && self
                .peers
                .reachable(&self.replica)
                .all(|it| it.is_tool() || it.link.has_status)
            && participants.iter().all(has_no_leader)
            && (may_proceed(participants) || !self.lacks_first_nodes(participants.len()))
    }

    /// Whether a cluster that knows of no voters may have other nodes than the `present` ones.
    pub(super) fn lacks_first_nodes(&self, present: usize) -> bool {
        !self.consensus.known.exists()
            && self.limits.voters.is_empty()
            && (present < self.limits.cluster_size
                || !self.peers.is_majority_of_known(present)
                || !self.absent_persistent_nodes().is_empty())
    }

    fn choose_proposer(&self, participants: &[Participant<'_>]) -> Option<Origin> {
        match self.succession(participants) {
            Succession::BestLog => {
                let best = self.eligible(participants);
                let best = best.max_by_key(|it| (it.last(), it.preference()))?;
                best.suitability.is_available.then_some(best.origin)
            }
            Succession::LastLeader(leader) => Some(leader),
            Succession::Awaits(_) => None,
        }
    }

    /// The participants that may be voters of a new generation, and so its proposer.
    fn eligible<'a>(
        &self,
        participants: &'a [Participant<'a>],
    ) -> impl Iterator<Item = &'a Participant<'a>> {
        participants.iter().filter(|it| {
            let voters = &self.limits.voters;
            (voters.is_empty() || voters.contains(it.name))
                && matches!(
                    it.status.availability,
                    Availability::Starting | Availability::Available
                )
        })
    }

    fn first_voters(&self, participants: &[Participant<'_>]) -> Members {
        if !self.limits.voters.is_empty() {
            let named = participants.iter();
            let named = named.filter(|it| self.limits.voters.contains(it.name));
            return named.map(|it| (it.status.id, it.name.clone())).collect();
        }
        let (me, mut others): (Vec<_>, Vec<&Participant<'_>>) =
            (self.eligible(participants)).partition(|it| it.origin == self.origin());
        others.sort_by_key(|it| Reverse(it.preference()));
        choose_among(&me, &others, Some(self.consensus.raft.id()))
    }

    fn promise(&mut self, generation: Generation, is_proposing: bool) {
        self.consensus.handed_over = self.wire_vector();
        self.consensus.promised = generation;
        self.consensus.is_proposing = is_proposing;
        self.consensus.storage.request_checkpoint();
    }

    fn start_generation(&mut self, voters: Members, now: WallMs) {
        // Any of its entries may have been committed.
        self.apply_log(u64::MAX, now);
        let status = self.status();
        if self.consensus.known.exists() && !self.has_half_of_logs(&self.participants(&status)) {
            let voters = voters.values().cloned().collect();
            self.events.push_back(StateEvent::Recovered { voters });
            self.consensus.recoveries += 1;
        }
        let succession = self.succession(&self.participants(&status));
        let consensus = &mut self.consensus;
        if matches!(succession, Succession::LastLeader(_))
            && consensus.sole_lease_in == consensus.led
        {
            // Nobody has led since this node, and nobody will before the first election.
            consensus.sole_lease_in = Some((consensus.promised, FIRST_POSITION.term + 1));
        }
        let snapshot = Snapshot {
            position: FIRST_POSITION,
            configuration: Configuration {
                voters,
                ..Configuration::default()
            },
            last_op: self.consensus.raft.applied().last_op,
        };
        self.replace_log(Raft::from_snapshot(self.consensus.raft.id(), &snapshot));
        let vector = self.wire_vector();
        self.consensus.storage.require(&vector);
        self.consensus.is_proposing = false;
        self.consensus.election = super::Election::default();
        self.consensus.known = KnownVoters {
            generation: self.consensus.promised,
            term: FIRST_POSITION.term,
            index: FIRST_POSITION.index,
            configuration: snapshot.configuration,
        };
    }

    /// Completes or aborts a change of the generation, now that there is a leader.
    pub(super) fn end_generation_change(&mut self) {
        if self.consensus.promised > self.consensus.known.generation {
            // The earlier generation has survived, and this id has promised not to vote in it.
            self.discard_identity();
        }
        self.consensus.retired.clear();
        let (known, forgotten) = (&self.consensus.known, &mut self.consensus.forgotten);
        forgotten.retain(|name| known.configuration.all_voters().any(|(_, it)| it == name));
        let leader = self.leader().and_then(|leader| self.peers.get(&leader));
        let is_handed_over = |&(origin, seq): &_| {
            self.origins.find(origin).is_none()
                || leader.is_none_or(|it| it.has(Dot { origin, seq }))
        };
        if self.consensus.handed_over.iter().all(is_handed_over) {
            self.consensus.handed_over.clear();
        }
        if self.is_leader() {
            self.await_handed_over();
        }
    }

    fn await_handed_over(&mut self) {
        let ahead = self.live_peers();
        let ahead = ahead.filter(|it| !self.has_applied(&it.status.handed_over));
        let ahead: Vec<_> = ahead
            .map(|it| (it.origin, it.status.handed_over.clone()))
            .collect();
        self.consensus.rounds.handed_over.clear();
        for (peer, vector) in ahead {
            self.record_needed(&vector, peer);
            self.consensus.rounds.handed_over.extend(vector);
        }
        self.fetch_missing();
    }
}
