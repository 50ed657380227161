//! Rounds: how the leader executes commands without showing their writes.
//!
//! In a round, the leader executes all waiting commands on its real store, so that each reads the
//! writes of those before it. It captures their operations, replies and messages, and undoes every
//! change before it releases the state lock. It then proposes the operations, and releases the
//! replies and messages when it has applied them. A round that writes nothing waits for a quorum to
//! confirm the leader instead, so no read relies on a lease.
//!
//! One round is in flight at a time. Commands that arrive meanwhile share the next.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use bytes::Bytes;
use headcount_cluster::{GoneReason, Origin, WallMs};
use tokio::sync::oneshot;

use crate::format::consensus::RoundEnd;
use crate::format::term_origin;
use crate::format::wire::WireVector;
use crate::protocol::State;
use crate::protocol::atomic::HeldResults;
use crate::replica::store::authors::OriginStatus;

/// Gossip rounds for which a leader waits for operations that a round has observed in a snapshot.
const DEPENDENCY_TIMEOUT_ROUNDS: u64 = 10;

/// Resolves once a round is committed. Fails if its leader is replaced first, in which case the
/// round takes effect entirely or not at all.
pub type Confirmation = oneshot::Receiver<()>;

/// The result of an attempt to run a round.
#[derive(Debug)]
pub enum RoundStart<T> {
    /// The round was executed and proposed.
    Executed(T),
    /// The leader cannot start one yet. The receiver completes when it is worth trying again.
    Busy(oneshot::Receiver<()>),
    /// This node is not the leader.
    NotLeader,
}

#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// The round that is being executed or is in flight.
    current: Option<Round>,
    /// The last entry that must be applied before the next round.
    last_proposed: u64,
    /// What must be applied before any round, because earlier generations have it.
    pub(super) handed_over: WireVector,
    has_finished_one: bool,
    turn: Turn,
}

/// Whether the next round belongs to the Redis protocol server. It also executes the queued calls,
/// whereas a round that the core starts would leave out its commands.
#[derive(Debug, Default)]
enum Turn {
    #[default]
    Free,
    Requested(oneshot::Sender<()>),
    Granted,
}

#[derive(Debug, Default)]
struct Round {
    stage: Stage,
    results: HeldResults,
    messages: Vec<(Bytes, Bytes)>,
    confirmations: Vec<oneshot::Sender<()>>,
    /// For a term's first round, the origins of other terms. Its commit shows that they have ended.
    earlier_terms: Vec<Origin>,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Executing,
    /// The leader has to apply the dependencies first, and resigns in this gossip round.
    Unproposed(Bytes, RoundEnd, u64),
    Proposed,
    /// It wrote nothing, and waits for this read to be confirmed.
    Reading(u64),
}

impl State {
    /// Runs `execute` and the queued calls as one round. Results of `execute` are valid only after
    /// their [confirmation](Self::confirm_round).
    ///
    /// It must not process frames or time, or create ephemeral entries.
    pub fn run_round<T>(
        &mut self,
        now: WallMs,
        execute: impl FnOnce(&mut Self) -> T,
    ) -> RoundStart<T> {
        if !self.is_leader() {
            return RoundStart::NotLeader;
        }
        self.wake_atomic();
        if !self.can_start_round() {
            let (sender, receiver) = oneshot::channel();
            self.consensus.rounds.turn = Turn::Requested(sender);
            return RoundStart::Busy(receiver);
        }
        let budget = self.batch_sizes.slice_entries;
        RoundStart::Executed(self.execute_round(budget, now, execute).0)
    }

    /// The confirmation of the round that is being executed.
    pub fn confirm_round(&mut self) -> Confirmation {
        let (sender, confirmation) = oneshot::channel();
        if let Some(round) = &mut self.consensus.rounds.current {
            round.confirmations.push(sender);
        }
        confirmation
    }

    /// Whether the shell must call [`reset_read_quorum`](Self::reset_read_quorum) in a few
    /// milliseconds.
    pub fn has_read_quorum(&self) -> bool {
        self.consensus.raft.has_read_quorum()
    }

    /// Asks all followers to confirm the current read and the next.
    pub fn reset_read_quorum(&mut self) {
        self.consensus.raft.reset_read_quorum();
        self.wake_atomic();
    }

    pub(super) fn is_between_rounds(&self) -> bool {
        self.consensus.rounds.current.is_none()
    }

    fn can_start_round(&self) -> bool {
        let (raft, rounds) = (&self.consensus.raft, &self.consensus.rounds);
        self.is_leader()
            && self.is_between_rounds()
            && !self.needs_review()
            && raft.applied().index >= rounds.last_proposed
            // Otherwise it would stop leading before it learned the outcome.
            && raft.configuration().final_voters().contains_key(&raft.id())
            && self.consensus.shortfall.is_none()
            && !self.closed
            && !self.is_incomplete()
            && self.has_applied(&rounds.handed_over)
    }

    /// Whether the core would start a round now.
    pub(crate) fn has_round_to_start(&self) -> bool {
        let rounds = &self.consensus.rounds;
        matches!(rounds.turn, Turn::Free)
            && self.can_start_round()
            && (!rounds.has_finished_one || self.has_chores() || self.next_queued().is_some())
    }

    /// Returns the remaining budget if it has executed a round.
    pub(super) fn start_next_round(&mut self, budget: usize, now: WallMs) -> Option<usize> {
        if matches!(self.consensus.rounds.turn, Turn::Requested(_))
            && self.can_start_round()
            && let Turn::Requested(sender) = std::mem::take(&mut self.consensus.rounds.turn)
            && sender.send(()).is_ok()
        {
            self.consensus.rounds.turn = Turn::Granted;
        }
        (budget > 0 && self.has_round_to_start()).then(|| self.execute_round(budget, now, |_| ()).1)
    }

    fn execute_round<T>(
        &mut self,
        budget: usize,
        now: WallMs,
        execute: impl FnOnce(&mut Self) -> T,
    ) -> (T, usize) {
        let origin = self
            .current_leader()
            .map_or(self.origin(), |leader| leader.writes_as);
        let mut round = Round::default();
        if !self.consensus.rounds.has_finished_one {
            let live = self.origins.iter();
            let live = live.filter(|(ix, _)| self.origins.status(*ix) != OriginStatus::Gone);
            round.earlier_terms = (live.map(|(_, state)| state.origin))
                .filter(|it| term_origin::is_term(*it) && *it != origin)
                .filter(|it| !self.peers.contains_key(it))
                .collect();
        }
        self.consensus.rounds.turn = Turn::Free;
        self.consensus.rounds.current = Some(round);
        self.notify_removed_expired();
        let savepoint = self.replica.begin_round(origin, now);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            self.fence_earlier_leaders();
            let chores = self.do_chores(budget, now);
            let remaining = self.execute_queued(budget, now);
            let result = execute(self);
            self.notify_removed_expired();
            (result, remaining.saturating_sub(chores))
        }));
        let written = self.replica.end_round(savepoint, now);
        let results = self.take_held_results();
        let messages = self.pubsub.take_held_messages();
        let outcome = outcome.unwrap_or_else(|panic| {
            // The callers send their calls again in the next term.
            self.resign();
            self.wake_atomic();
            resume_unwind(panic)
        });
        let deadline = self.uptime.round() + DEPENDENCY_TIMEOUT_ROUNDS;
        if let Some(round) = &mut self.consensus.rounds.current {
            round.results = results;
            round.messages = messages;
            round.stage = match written {
                Some((ops, end)) => Stage::Unproposed(ops, end, deadline),
                None => Stage::Reading(self.consensus.raft.begin_read()),
            };
        }
        outcome
    }

    /// Proposes or finishes the round in flight, if that is possible.
    pub(super) fn advance_round(&mut self, now: WallMs) {
        let (raft, rounds) = (&self.consensus.raft, &self.consensus.rounds);
        let term = self.consensus.known.term;
        let Some(round) = rounds.current.as_ref() else {
            return;
        };
        let is_confirmed = match &round.stage {
            Stage::Executing => false,
            Stage::Unproposed(_, end, _) => {
                if raft.is_leader() && raft.term() == term && self.has_applied(&end.dependencies) {
                    self.propose_round(now);
                }
                return;
            }
            // In a later term, the entries at these indexes may be another leader's.
            Stage::Proposed => raft.term() == term && raft.applied().index >= rounds.last_proposed,
            Stage::Reading(number) => raft.is_leader() && raft.is_read_confirmed(*number),
        };
        let writes_as = self.current_leader().map(|leader| leader.writes_as);
        if is_confirmed
            && writes_as == Some(self.consensus.known.generation.origin_of(raft.term()))
            && let Some(round) = self.consensus.rounds.current.take()
        {
            self.finish_round(round, now);
        }
    }

    fn propose_round(&mut self, now: WallMs) {
        let consensus = &mut self.consensus;
        if let Some(round) = &mut consensus.rounds.current
            && let Stage::Unproposed(ops, end, _) =
                std::mem::replace(&mut round.stage, Stage::Proposed)
        {
            consensus.storage.require(&end.dependencies);
            consensus.rounds.last_proposed = consensus.raft.propose(ops, end);
            // A single voter without a disk has committed them already.
            self.collect_raft_outputs();
            self.apply_committed(now);
            self.advance_round(now);
        }
    }

    fn finish_round(&mut self, round: Round, now: WallMs) {
        self.consensus.rounds.has_finished_one = true;
        if let Stage::Reading(number) = round.stage {
            self.consensus.raft.end_read(number);
        }
        if matches!(round.stage, Stage::Proposed)
            && let Some(dot) = self.consensus.raft.applied().last_op
        {
            // So that replies and messages arrive after the writes.
            self.replica.depend_on(dot);
        }
        for origin in round.earlier_terms {
            self.declare_gone(origin, GoneReason::Reported, now);
        }
        self.release_results(round.results, now);
        for (topic, payload) in round.messages {
            self.fan_out(&topic, &payload);
        }
        for sender in round.confirmations {
            let _ = sender.send(());
        }
    }

    /// Fails the round in flight, because the leader has changed.
    pub(super) fn reset_rounds(&mut self) {
        self.consensus.rounds = Rounds {
            last_proposed: self.consensus.raft.last().index,
            ..Rounds::default()
        };
    }

    pub(super) fn time_out_round(&mut self) {
        self.reset_read_quorum();
        let rounds = &mut self.consensus.rounds;
        if matches!(rounds.turn, Turn::Granted) {
            rounds.turn = Turn::Free;
        }
        if let Some(Stage::Unproposed(.., deadline)) = rounds.current.as_ref().map(|it| &it.stage)
            && self.replica.uptime.round() >= *deadline
        {
            self.resign();
            self.defer_campaign();
        }
    }
}
