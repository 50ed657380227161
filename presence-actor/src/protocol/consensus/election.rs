//! Leader election.
//!
//! Every node reports its [`Status`] to all peers. A voter without a leader campaigns once a quorum
//! reports the same, and would vote for its log. This is Raft's pre-vote, so a node that has lost
//! only its own link disturbs nobody. The best candidate campaigns at once, and each other one a
//! little later than those before it, so no election waits for a random timeout.

use std::cmp::Reverse;

use headcount_cluster::{Incarnation, NodeId, Origin};
use rand::RngExt as _;
use xxhash_rust::xxh3::xxh3_64;

use super::raft::Raft;
use super::voter_choice::Candidate;
use super::voters::{have_same_setting, is_live};
use crate::format::consensus::{
    Availability, KnownVoters, Location, Position, Role, Status, VoterId,
};
use crate::format::wire::Frame;
use crate::protocol::atomic::Leader;
use crate::protocol::peers::Handshake;
use crate::protocol::{State, StateEvent};

/// Gossip rounds that each candidate leaves to the one before it.
const ROUNDS_PER_RANK: u64 = 2;

/// The minimum and maximum gossip rounds before a campaign is repeated. They double with each
/// attempt, up to `MAX_DOUBLINGS` times, for slow networks and disks.
const RETRY_ROUNDS: [u64; 2] = [2, 4];
const MAX_DOUBLINGS: u32 = 3;

/// Gossip rounds between two resignations of a leader that could continue.
const HANDOVER_INTERVAL_ROUNDS: u64 = 50;

/// Gossip rounds without a campaign after which no voter is taken to be electable. It exceeds the
/// longest pause between two campaigns.
const DEADLOCK_ROUNDS: u64 = (RETRY_ROUNDS[1] << MAX_DOUBLINGS) + 8;

#[derive(Debug, Default)]
pub(super) struct Election {
    /// The gossip round since which a quorum would vote for this node.
    supported_since: Option<u64>,
    /// The first gossip round in which it may campaign again.
    not_before: u64,
    attempts: u32,
    /// The voters that should lead instead of this node.
    successors: Vec<VoterId>,
    next_handover: u64,
    /// Gossip rounds without a campaign, although a quorum of voters is present.
    idle_rounds: u64,
}

/// A node that this one can reach, or is, as it has reported itself.
#[derive(Debug, Clone, Copy)]
pub(super) struct Participant<'a> {
    pub(super) origin: Origin,
    pub(super) name: &'a NodeId,
    pub(super) status: &'a Status,
    pub(super) incarnation: Incarnation,
    pub(super) suitability: Suitability,
}

/// How well a node is suited to lead. Greater is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(clippy::struct_excessive_bools)] // they are independent
pub(super) struct Suitability {
    pub(super) is_available: bool,
    /// Whether the `voters` setting of all nodes names it.
    is_named: bool,
    /// Whether it is not excluded because of its broken links.
    is_included: bool,
    /// Redis clients in primary mode are better served by a slow leader than by one that cannot.
    is_in_primary_mode: bool,
    /// Whether it is not [slow](crate::protocol::monitoring::slow_nodes).
    is_prompt: bool,
    /// Whether it can serve the excluded nodes too.
    has_all_links: bool,
}

impl Participant<'_> {
    /// Orders nodes with equal logs. Greater is better.
    pub(super) fn preference(&self) -> (Suitability, Reverse<(Incarnation, Origin)>) {
        (self.suitability, Reverse((self.incarnation, self.origin)))
    }

    /// A leaving voter may, because only a leader can promote the nodes that remain.
    pub(super) fn may_campaign(&self) -> bool {
        matches!(
            self.status.availability,
            Availability::Available | Availability::Leaving
        )
    }

    pub(super) fn as_candidate(&self) -> Candidate {
        Candidate {
            id: self.status.id,
            location: self.status.location,
            has_disk: self.status.has_disk,
            is_in_primary_mode: self.suitability.is_in_primary_mode,
        }
    }

    /// The end of its log, if it has no leader.
    pub(super) fn last(&self) -> Option<Position> {
        match self.status.role {
            Role::Leaderless { last, .. } => Some(last),
            Role::Leader | Role::Follower => None,
        }
    }
}

impl Status {
    /// Whether its votes and acknowledgements count in its generation.
    pub(super) fn can_vote(&self) -> bool {
        self.promised == self.known.generation && self.availability != Availability::Stalled
    }

    /// The latest term that it has reported.
    pub(super) fn latest_term(&self) -> u64 {
        match self.role {
            Role::Leaderless { term, .. } => term,
            Role::Leader | Role::Follower => self.known.term,
        }
    }
}

impl State {
    /// The peers with a [live status](Peer::live_status), except tools.
    pub(super) fn live_peers(&self) -> impl Iterator<Item = Participant<'_>> {
        let members = self.peers.values().filter(|peer| !peer.is_tool());
        members.filter_map(|peer| {
            let (origin, status) = (peer.member.origin(), peer.live_status()?);
            Some(Participant {
                origin,
                name: &peer.member.node,
                status,
                incarnation: peer.member.incarnation,
                suitability: self.suitability(origin, status, peer.redis_role.is_candidate),
            })
        })
    }

    /// This node, with its [`status`](Self::status), and then the live peers.
    pub(super) fn participants<'a>(&'a self, status: &'a Status) -> Vec<Participant<'a>> {
        let me = self.node.iter().map(|name| Participant {
            origin: self.origin(),
            name,
            status,
            incarnation: self.atomic.primary.incarnation.unwrap_or(Incarnation(0)),
            suitability: self.suitability(self.origin(), status, self.limits.is_primary_candidate),
        });
        let mut all: Vec<Participant<'a>> = me.chain(self.live_peers()).collect();
        if have_same_setting(&all) {
            for it in &mut all {
                it.suitability.is_named = self.limits.voters.contains(it.name);
            }
        }
        all
    }

    fn suitability(&self, origin: Origin, status: &Status, is_candidate: bool) -> Suitability {
        let is_slow = match self.peers.get(&origin) {
            Some(peer) => peer.slow_cause.is_some(),
            None => self.slow_nodes.is_slow(),
        };
        Suitability {
            is_available: status.availability == Availability::Available,
            is_named: false,
            is_included: !self.peers.is_excluded(origin),
            is_prompt: !is_slow,
            is_in_primary_mode: is_candidate,
            has_all_links: self.peers.has_all_links(origin),
        }
    }

    pub(super) fn status(&self) -> Status {
        let consensus = &self.consensus;
        let term = consensus.raft.term().max(consensus.known.term);
        let role = match self.leader() {
            Some(_) if self.is_leader() => Role::Leader,
            Some(_) => Role::Follower,
            None => Role::Leaderless {
                last: consensus.raft.last(),
                term,
                has_led: consensus.led == Some((consensus.known.generation, term)),
                is_proposing: consensus.is_proposing,
                may_proceed: self.wants_to_proceed(),
            },
        };
        let availability = if consensus.storage.is_stalled(self.uptime.round()) {
            Availability::Stalled
        } else if self.is_leaving() || self.is_tool() {
            // A leaving node is never made a voter.
            Availability::Leaving
        } else if self.readiness.has_loaded() {
            Availability::Available
        } else {
            Availability::Starting
        };
        Status {
            id: consensus.raft.id(),
            role,
            availability,
            has_disk: consensus.storage.has_file(),
            location: Location {
                zone: xxh3_64(self.limits.zone.as_deref().unwrap_or_default().as_bytes()),
                machine: consensus.machine,
            },
            voters_setting: self.voters_setting(),
            known: consensus.known.clone(),
            promised: consensus.promised,
            handed_over: consensus.handed_over.clone(),
            exited: self.exits_to_report(),
        }
    }

    fn voters_setting(&self) -> u64 {
        let names: Vec<&str> = self.limits.voters.iter().map(NodeId::as_str).collect();
        xxh3_64(names.join(" ").as_bytes())
    }

    /// Sends this node's status to all peers if it has changed. A promise must be saved first.
    pub(super) fn announce_status(&mut self) {
        let mut status = self.status();
        if !self.consensus.storage.is_saved() {
            let announced = self.consensus.announced.as_ref().map(|it| it.promised);
            let saved = announced.unwrap_or_default().min(status.promised);
            status.promised = saved.max(status.known.generation);
        }
        if self.consensus.announced.as_ref() != Some(&status) {
            self.consensus.announced = Some(status);
            for peer in self.linked_peers() {
                self.send_status(peer);
            }
        }
    }

    /// Sends the last announced status on a link, once the peer's `Hello` has arrived. A peer that
    /// knows of a restore stops a node with older files before that, and so keeps its generation.
    pub(crate) fn send_status(&mut self, to: Origin) {
        if let Some(status) = &self.consensus.announced
            && let Some(peer) = self.peers.get(&to)
            && peer.link.handshake == Handshake::Complete
        {
            self.peers
                .send(to, &Frame::Status(Box::new(status.clone())));
        }
    }

    pub(crate) fn handle_status(&mut self, from: Origin, status: Status) {
        if status.known.is_later_than(&self.consensus.known) {
            self.adopt(status.known.clone());
        }
        self.record_availability(from, &status);
        self.record_reported_exits(&status.exited);
        let setting = self.voters_setting();
        let Some(peer) = self.peers.get_mut(from) else {
            return;
        };
        let before = peer.status.as_ref().map(|it| it.voters_setting);
        if status.voters_setting != setting && before != Some(status.voters_setting) {
            let peer = peer.member.node.clone();
            self.events.push_back(StateEvent::VotersMismatch { peer });
        }
        self.consensus.forgotten.remove(&peer.member.node);
        self.consensus.routes.insert(status.id, from);
        if !std::mem::replace(&mut peer.link.has_status, true) {
            // What was sent on an earlier link may be lost.
            self.consensus.raft.send_heartbeat(status.id);
        }
        let needs_ack = status.availability == Availability::Leaving;
        peer.status = Some(status);
        if needs_ack {
            self.peers.send(from, &Frame::LeaveAck);
        }
        self.consensus.needs_review = true;
    }

    /// Takes over a later leader's configuration.
    fn adopt(&mut self, known: KnownVoters) {
        if known.generation > self.consensus.known.generation {
            if let Some(leader) = self.leader() {
                self.consensus.handed_over = self.wire_vector();
                // A follower that was paused has only missed that its leader has broken a tie.
                if leader != known.generation.proposed_by() {
                    self.events.push_back(StateEvent::GenerationsMet);
                }
            }
            self.consensus.promised = self.consensus.promised.max(known.generation);
            self.consensus.is_proposing = false;
            self.replace_log(Raft::new(self.consensus.raft.id()));
        } else if self.consensus.raft.is_leader() && known.term > self.consensus.raft.term() {
            self.resign();
        }
        self.consensus.known = known;
    }

    pub(super) fn update_routes(&mut self) {
        let linked = self.peers.iter().filter(|(_, peer)| peer.link.has_status);
        self.consensus.routes = linked
            .filter_map(|(origin, peer)| Some((peer.status.as_ref()?.id, *origin)))
            .collect();
    }

    /// Makes a leader resign if it cannot commit, and finds the voters that would lead better.
    pub(super) fn check_quorum(&mut self) {
        self.consensus.election.successors.clear();
        if !self.consensus.raft.is_leader() {
            return;
        }
        let status = self.status();
        let participants = self.participants(&status);
        let configuration = self.consensus.raft.configuration();
        let voters = || {
            let all = participants.iter();
            all.filter(|it| it.status.can_vote() && configuration.is_voter(it.status.id))
        };
        if !status.can_vote()
            || !configuration.is_quorum(|id, _| voters().any(|it| it.status.id == id))
        {
            return self.resign();
        }
        let is_better = |it: &&Participant<'_>| {
            it.suitability.is_available && it.suitability > participants[0].suitability
        };
        let successors = voters().filter(is_better).map(|it| it.status.id).collect();
        self.consensus.election.successors = successors;
    }

    /// Resigns between two rounds, once a better voter has the whole log and so can win.
    pub(super) fn hand_over_leadership(&mut self) {
        let (raft, election) = (&self.consensus.raft, &self.consensus.election);
        let last = raft.last().index;
        let round = self.uptime.round();
        if (election.successors.iter()).any(|id| raft.matched(*id) == Some(last))
            && raft.applied().index == last
            && self.is_between_rounds()
            && (self.is_leaving() || round >= election.next_handover)
            && !self.needs_review()
        {
            self.consensus.election.next_handover = round + HANDOVER_INTERVAL_ROUNDS;
            self.send_raft_messages();
            self.resign();
        }
    }

    /// Whether a leaving leader has a voter to hand over to.
    pub(super) fn has_successor(&self) -> bool {
        !self.consensus.election.successors.is_empty()
    }

    pub(super) fn resign(&mut self) {
        self.consensus.raft.resign();
        self.consensus.election.successors.clear();
        self.consensus.needs_review = true;
    }

    pub(super) fn update_leader(&mut self) {
        let consensus = &mut self.consensus;
        if consensus.raft.is_leader() {
            let mut known = KnownVoters {
                generation: consensus.known.generation,
                term: consensus.raft.term(),
                index: consensus.raft.configuration_index(),
                configuration: consensus.raft.configuration().clone(),
            };
            // Removed voters stop when they learn of their removal, so it must be committed first.
            if consensus.known.configuration.new_voters == known.configuration.voters
                && !known.configuration.is_joint()
                && consensus.raft.applied().index < known.index
            {
                known.index -= 1;
                known
                    .configuration
                    .clone_from(&consensus.known.configuration);
            }
            if known.term < consensus.known.term {
                self.resign();
            } else {
                consensus.led = Some((known.generation, known.term));
                consensus.known = known;
            }
        }
        let KnownVoters {
            generation, term, ..
        } = self.consensus.known;
        let leads = |it: &Participant<'_>| {
            let known = &it.status.known;
            it.status.role == Role::Leader && (known.generation, known.term) == (generation, term)
        };
        let node = if self.consensus.raft.is_leader() {
            Some(self.origin())
        } else {
            self.live_peers().find(leads).map(|it| it.origin)
        };
        let leader = node.map(|node| Leader {
            node,
            writes_as: generation.origin_of(term),
        });
        if self.current_leader() != leader {
            self.handle_leader_change(leader);
        }
    }

    fn handle_leader_change(&mut self, leader: Option<Leader>) {
        self.reset_rounds();
        self.replace_leader(leader);
        if let Some(leader) = leader {
            let election = &mut self.consensus.election;
            (
                election.supported_since,
                election.not_before,
                election.attempts,
            ) = (None, 0, 0);
            let previous = self.replica.leader.as_ref();
            if previous.is_some_and(|(term, _)| *term != leader.writes_as) {
                self.stats.leader_changes += 1;
            }
            self.consensus.has_had_leader = true;
            let node = self.author(leader.node).node;
            self.replica.leader = node.clone().map(|node| (leader.writes_as, node));
            let term = self.consensus.known.term;
            self.events
                .extend(node.map(|node| StateEvent::Leader { node, term }));
        }
        self.resend_to_leader();
    }

    pub(super) fn campaign_if_due(&mut self) {
        let Some(rank) = self.rank_as_candidate() else {
            self.consensus.election.supported_since = None;
            return;
        };
        let (round, election) = (self.uptime.round(), &mut self.consensus.election);
        let since = *election.supported_since.get_or_insert(round);
        if round >= election.not_before.max(since + rank * ROUNDS_PER_RANK)
            && self.consensus.storage.is_saved()
        {
            self.consensus.raft.campaign();
            self.stats.elections += 1;
            self.defer_campaign();
            self.consensus.needs_review = true;
        }
    }

    /// Leaves time for an election that has just begun.
    pub(super) fn defer_campaign(&mut self) {
        let election = &mut self.consensus.election;
        let [min, max] = RETRY_ROUNDS.map(|it| it << election.attempts.min(MAX_DOUBLINGS));
        election.not_before = self.replica.uptime.round() + self.rng.random_range(min..=max);
        election.attempts += 1;
        election.idle_rounds = 0;
    }

    pub(super) fn count_idle_round(&mut self) {
        let is_idle = self.leader().is_none() && {
            let (status, configuration) = (self.status(), &self.consensus.known.configuration);
            let participants = self.participants(&status);
            let mut voters = participants
                .iter()
                .filter(|it| configuration.is_voter(it.status.id));
            voters.all(|it| it.suitability.is_available && it.last().is_some())
                && configuration.is_quorum(|id, _| is_live(&participants, id))
        };
        let rounds = &mut self.consensus.election.idle_rounds;
        *rounds = if is_idle { *rounds + 1 } else { 0 };
    }

    /// Whether a quorum is present, but none of its voters can win an election. A leader that is
    /// lost while it changes the voters can leave such logs, and so could release 0.1.4.
    pub(super) fn is_deadlocked(&self) -> bool {
        self.consensus.election.idle_rounds >= DEADLOCK_ROUNDS
    }

    /// How many voters should campaign before this one, if it could win.
    fn rank_as_candidate(&self) -> Option<u64> {
        let (status, raft) = (self.status(), &self.consensus.raft);
        let participants = self.participants(&status);
        let (me, last, configuration) = (participants.first()?, raft.last(), raft.configuration());
        let voters = || {
            participants.iter().filter(|it| {
                it.status.can_vote()
                    && it.status.known.generation == status.known.generation
                    && configuration.is_voter(it.status.id)
            })
        };
        let would_vote = |id, _: &NodeId| {
            voters().any(|it| it.status.id == id && it.last().is_some_and(|it| it <= last))
        };
        // A voter that still has a leader is about to report its log.
        let is_better = |it: &&Participant<'_>| {
            it.may_campaign()
                && (it.last().unwrap_or(last), it.preference()) > (last, me.preference())
        };
        (me.may_campaign()
            && participants.iter().any(|it| it.suitability.is_available)
            && voters().any(|it| it.origin == me.origin)
            && configuration.is_quorum(would_vote))
        .then(|| voters().filter(is_better).count() as u64)
    }
}
