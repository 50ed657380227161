//! Consensus: a Raft leader executes all atomic commands.
//!
//! Invariant: no replica shows, replicates or saves the writes of such a command before Raft has
//! committed them. The leader executes commands in [rounds](round), captures their operations and
//! undoes them. Every node then applies the committed operations like those of a peer.
//!
//! Raft has no heartbeats here. The membership layer detects failures: a leader counts as alive
//! while it is Up and has a link.
//!
//! This module is built on [`atomic`](super::atomic), which does not use it. It reports the leader
//! to that module, executes its queued calls and chores, and releases their held results.
//!
//! - `raft`: the library; `storage`: the records for the file `consensus`
//! - `replication`: sending, accepting and applying entries
//! - `election`: the status that nodes exchange, and which voter leads
//! - `round`: the execution of commands
//! - `voters`: changes of the configuration; `voter_choice`: which nodes should vote
//! - `generation`: the start of Raft, and its recovery; `succession`: which side may recover
//! - `recovery`: what leases and actors must know of a new generation
//! - `departures`: graceful leaves of voters; `losses`: voters that have exited or are silent
//! - `lease`: the leader's lease, for seats
//! - `quorum`: what is missing when there can be no leader

mod departures;
mod election;
mod generation;
mod lease;
mod losses;
mod quorum;
mod raft;
mod recovery;
mod replication;
mod round;
mod storage;
mod succession;
mod takeover;
mod voter_choice;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use headcount_cluster::{NodeId, Origin, WallMs};

use self::departures::Departures;
use self::election::Election;
pub(crate) use self::lease::{LeaderLease, LeaseTime, RemovedNodes, Ticket};
use self::losses::Losses;
pub use self::quorum::{ForgetError, Remedy, Shortfall, Voters};
use self::raft::Raft;
use self::recovery::RecoveryHistory;
use self::replication::Replication;
use self::round::Rounds;
pub use self::round::{Confirmation, RoundStart};
use self::storage::LogStorage;
pub use self::storage::{LogWrite, StoredLog};
pub(crate) use self::takeover::UnusedLog;
use crate::format::consensus::{Generation, KnownVoters, Status, VoterId};
use crate::format::wire::WireVector;
use crate::protocol::State;

/// A node's state for Raft.
#[derive(Debug)]
pub(crate) struct Consensus {
    /// The log of the generation in `known`. It is empty unless this node is or was a member.
    raft: Raft,
    known: KnownVoters,
    /// This node votes in no earlier generation than this.
    promised: Generation,
    is_proposing: bool,
    /// How many generations this process has started without half of the earlier voters.
    recoveries: u64,
    /// See [`Status::handed_over`].
    handed_over: WireVector,
    /// Voters that an operator has removed with `FORGET`.
    forgotten: BTreeSet<NodeId>,
    /// Voters whose logs a starting node has [taken over](takeover), until there is a leader.
    retired: BTreeSet<NodeId>,
    history: RecoveryHistory,
    departures: Departures,
    losses: Losses,
    /// The address of this node's machine.
    pub(super) machine: IpAddr,
    /// The last term in which this process was the leader.
    led: Option<(Generation, u64)>,
    /// The term in which no other node can have a [lease], if this process leads it.
    sole_lease_in: Option<(Generation, u64)>,
    pub(super) has_had_leader: bool,
    /// The status that the peers were last sent.
    announced: Option<Status>,
    /// The linked peers, by their ids.
    routes: BTreeMap<VoterId, Origin>,
    shortfall: Option<Shortfall>,
    election: Election,
    replication: Replication,
    rounds: Rounds,
    storage: LogStorage,
    /// Whether a status, the membership, or this node's role or configuration may have changed.
    needs_review: bool,
}

impl Consensus {
    /// The state of a process that has no file, and so takes its id from its first origin.
    pub(crate) fn new(origin: Origin) -> Self {
        Self {
            raft: Raft::new(VoterId(origin.0)),
            known: KnownVoters::default(),
            promised: Generation::default(),
            is_proposing: false,
            recoveries: 0,
            handed_over: WireVector::new(),
            forgotten: BTreeSet::new(),
            retired: BTreeSet::new(),
            history: RecoveryHistory::default(),
            departures: Departures::new(),
            losses: Losses::default(),
            machine: Ipv4Addr::LOCALHOST.into(),
            led: None,
            sole_lease_in: None,
            has_had_leader: false,
            announced: None,
            routes: BTreeMap::new(),
            shortfall: None,
            election: Election::default(),
            replication: Replication::default(),
            rounds: Rounds::default(),
            storage: LogStorage::default(),
            needs_review: true,
        }
    }
}

impl State {
    /// Whether this process has started a generation because most voters had lost their state.
    pub fn has_recovered(&self) -> bool {
        self.consensus.recoveries > 0
    }

    /// Whether a peer, or this node, is a voter.
    pub(crate) fn is_voter(&self, origin: Origin) -> bool {
        let id = match self.peers.get(&origin) {
            Some(peer) => peer.status.as_ref().map(|status| status.id),
            None => Some(self.consensus.raft.id()),
        };
        id.is_some_and(|id| self.consensus.known.configuration.is_voter(id))
    }

    /// Does all that the last inputs have made possible. Executes at most `budget` queued commands,
    /// and returns the remaining budget.
    pub(crate) fn drive_consensus(&mut self, mut budget: usize, now: WallMs) -> usize {
        loop {
            self.accept_held_append();
            self.collect_raft_outputs();
            self.apply_committed(now);
            self.advance_round(now);
            self.hand_over_leadership();
            if self.needs_review() {
                self.consensus.needs_review = false;
                self.atomic.has_unreviewed_change = false;
                self.review_consensus(now);
            } else if let Some(remaining) = self.start_next_round(budget, now) {
                budget = remaining;
            } else {
                break;
            }
        }
        self.send_raft_messages();
        self.answer_held_probes(now);
        budget
    }

    fn needs_review(&self) -> bool {
        self.consensus.needs_review || self.atomic.has_unreviewed_change
    }

    /// Reconsiders the leader, the generation and the voters. This is linear in the number of peers,
    /// and never runs for a command.
    fn review_consensus(&mut self, now: WallMs) {
        self.update_routes();
        self.update_departures();
        self.check_quorum();
        self.update_leader();
        self.update_losses();
        if self.leader().is_none() {
            self.advance_generation(now);
            self.record_recovery(now);
            self.campaign_if_due();
        } else {
            self.end_generation_change();
            self.change_voters();
        }
        if !self.needs_review() {
            self.update_shortfall();
            self.announce_status();
            self.update_readiness();
        }
    }

    /// Writes what a leaving leader of release 0.1.4 has left in stored logs.
    #[cfg(test)]
    pub(crate) fn propose_own_removal(&mut self) {
        let raft = &mut self.consensus.raft;
        let mut next = raft.configuration().clone();
        next.new_voters.clone_from(&next.voters);
        next.new_voters.remove(&raft.id());
        raft.propose_configuration(&next);
        self.invalidate_view();
    }

    /// Periodic work of a gossip round.
    pub(crate) fn consensus_round(&mut self) {
        self.compact_log();
        self.resume_stalled_replication();
        self.time_out_round();
        self.count_idle_round();
        self.consensus.needs_review = true;
    }

    /// Discards what depends on a link that is new or closed.
    pub(crate) fn consensus_link_changed(&mut self, peer: Origin) {
        self.consensus.replication.forget_link(peer);
        self.consensus.needs_review = true;
    }
}
