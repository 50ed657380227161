//! The leader's side of seats: reports, requests and open grants.
//!
//! A node's requests are decided in order, each after the writes that the node had applied when it
//! asked. No node waits for another, except for the first reports and claims of a term.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use headcount_cluster::{Origin, WallMs};

use super::census::Census;
use super::decisions::Decisions;
use crate::format::seats::{
    CountVersion, Holdings, Report, SeatMessage, SeatRequest, Settlement, ToCaller, ToLeader,
};
use crate::format::wire::WireVector;
use crate::protocol::State;
use crate::protocol::consensus::{LeaderLease, LeaseTime, Ticket};
use crate::replica::store::authors::OriginStatus;

/// How long a new leader waits for the reports and claims of nodes that stay Up, such as one to which it
/// has no link. They are then treated as if they were Down.
const MAX_REPORT_WAIT: Duration = Duration::from_secs(5);

/// The state of one term.
#[derive(Debug)]
pub(super) struct SeatLeader {
    term: Origin,
    elected_at: LeaseTime,
    lease: LeaderLease,
    /// `None` until the first reports are complete.
    census: Option<Census>,
    callers: BTreeMap<Origin, Caller>,
    /// The callers with something to process.
    busy: BTreeSet<Origin>,
    /// The callers that are claiming their seats.
    claimants: BTreeSet<Origin>,
    /// Whether the claims that follow the first reports are still awaited.
    awaits_first_claims: bool,
}

/// A node that is Up and has reported, or this one.
#[derive(Debug, Default)]
struct Caller {
    conversation: u64,
    /// Its unanswered report, and what must be applied first.
    report: Option<(Report, WireVector)>,
    /// Its last operation when it had ended its lost seats, until that is applied.
    checked_at: Option<u64>,
    requests: BTreeMap<u64, (SeatRequest, Ticket)>,
    /// What must be applied before the request with each number, and the later ones.
    dependencies: VecDeque<(u64, WireVector)>,
    grants: BTreeMap<u64, SeatRequest>,
    settlements: VecDeque<Settlement>,
    /// The version of the counted nodes that it was last sent.
    sent_version: Option<CountVersion>,
}

impl SeatLeader {
    pub(super) fn new(state: &State, term: Origin, now: WallMs) -> Self {
        let elected_at = state.lease_time(now);
        Self {
            term,
            elected_at,
            lease: LeaderLease::new(elected_at),
            census: None,
            callers: BTreeMap::new(),
            busy: BTreeSet::new(),
            claimants: BTreeSet::new(),
            awaits_first_claims: true,
        }
    }

    pub(super) fn has_report_of(&self, node: Origin) -> bool {
        self.callers.contains_key(&node)
    }

    /// Handles a message. `after` has the third nodes' writes that it must wait for.
    pub(super) fn handle(
        &mut self,
        state: &mut State,
        (from, conversation): (Origin, u64),
        body: ToLeader,
        mut after: WireVector,
        now: WallMs,
    ) {
        if let ToLeader::Report(report) = &body
            && report.term == self.term
            && (from == state.origin() || state.peers.get(&from).is_some_and(|it| it.up))
        {
            self.forget_requests_of(from);
            self.callers.entry(from).or_default().conversation = conversation;
        }
        let caller = self.callers.get_mut(&from);
        let Some(caller) = caller.filter(|it| it.conversation == conversation) else {
            return;
        };
        self.busy.insert(from);
        match body {
            ToLeader::Report(report) => {
                after.push((from, report.settlement.seq));
                caller.settlements.push_back(report.settlement);
                caller.report = Some((report, after));
            }
            ToLeader::Requests {
                settlement,
                cancelled,
                requests,
            } => {
                for number in cancelled {
                    caller.requests.remove(&number);
                    end_grants(state, caller.grants.remove(&number));
                }
                caller.settlements.push_back(settlement);
                if let Some((first, _)) = requests.first() {
                    after.push((from, settlement.seq));
                    caller.dependencies.push_back((*first, after));
                    let ticket = self.lease.demand(state.lease_time(now));
                    let requests = requests.into_iter();
                    (caller.requests).extend(requests.map(|(number, it)| (number, (it, ticket))));
                }
            }
            ToLeader::Checked { seq } => caller.checked_at = Some(seq),
        }
    }

    /// Ends a conversation. Its grants stay open, because their sessions may have been written.
    pub(super) fn forget_requests_of(&mut self, node: Origin) {
        if let Some(caller) = self.callers.get_mut(&node) {
            caller.requests.clear();
            caller.dependencies.clear();
            (caller.report, caller.checked_at) = (None, None);
        }
    }

    /// Ends the grants of a node that is Down or removed, and stops counting it.
    pub(super) fn drop_caller(&mut self, state: &mut State, node: Origin) {
        if let Some(caller) = self.callers.remove(&node) {
            end_grants(state, caller.grants.into_values());
        }
        self.busy.remove(&node);
        self.claimants.remove(&node);
        if let Some(census) = &mut self.census {
            census.lapse(node);
            census.retain_lapses(|it| is_member(state, it));
        }
    }

    /// Decides at most about `budget` requests, and returns the remaining budget.
    pub(super) fn serve(&mut self, state: &mut State, budget: usize, now: WallMs) -> usize {
        if state.closed || state.is_incomplete() {
            return budget;
        }
        let time = state.lease_time(now);
        let follows = |node| self.callers.contains_key(&node);
        state.await_earlier_leases(&mut self.lease, &state.seats.removed, follows, time);
        let has_requests = (self.busy.iter()).any(|it| !self.callers[it].requests.is_empty());
        state.renew_leader_lease(&mut self.lease, has_requests, time);
        if self.busy.is_empty() {
            return budget;
        }
        // The index lags behind the entries of a node that has gone Down or has returned.
        let is_sweeping = !state.keyspace.watches.presences.sweeps.is_empty();
        if is_sweeping {
            state.seats.has_work = true;
            return budget;
        }
        self.take_census(state, time);
        self.answer_reports(state);
        self.settle_grants(state);
        self.awaits_first_claims &= self.census.is_none()
            || !self.claimants.is_empty() && !self.elected_at.is_older_than(MAX_REPORT_WAIT, time);
        let remaining = if has_requests {
            self.decide_requests(state, budget, now)
        } else {
            budget
        };
        self.busy.retain(|it| !self.callers[it].is_idle());
        remaining
    }

    /// Begins the census once the reports of all nodes that are Up have been applied.
    fn take_census(&mut self, state: &State, now: LeaseTime) {
        if self.census.is_some() {
            return;
        }
        let has_reported = |node| {
            let report = self.callers.get(&node).and_then(|it| it.report.as_ref());
            report.is_some_and(|(_, after)| state.has_applied(after))
        };
        let awaited = (state.peers.iter())
            .filter(|(origin, peer)| peer.up && !peer.is_tool() && !state.has_exited(**origin));
        let mut awaited = awaited.map(|(origin, _)| *origin).chain([state.origin()]);
        if awaited.all(has_reported) || self.elected_at.is_older_than(MAX_REPORT_WAIT, now) {
            let reports = self.callers.values().filter_map(|it| it.report.as_ref());
            let known = reports.filter_map(|(it, _)| it.counted.as_ref());
            let mut census = Census::new(state.known_term(), known.max_by_key(|it| it.version));
            census.retain_lapses(|it| is_member(state, it));
            self.census = Some(census);
        }
    }

    /// Counts the callers that have reported or have finished their claims, or asks for those.
    fn answer_reports(&mut self, state: &mut State) {
        let Some(census) = &mut self.census else {
            return;
        };
        let mut counted = Vec::new();
        for node in &self.busy {
            let Some(caller) = self.callers.get_mut(node) else {
                continue;
            };
            let applied = state.origins.applied(*node);
            let is_counted = if caller.checked_at.take_if(|seq| *seq <= applied).is_some() {
                true
            } else if let Some((report, _)) =
                caller.report.take_if(|(_, after)| state.has_applied(after))
            {
                census.compare(*node, report.counted.map(|it| it.version));
                match report.holdings {
                    Holdings::None => true,
                    Holdings::Confirmed => {
                        census.is_counted(*node)
                            || census.is_safe_everywhere(*node) && is_shown(state, *node)
                    }
                    Holdings::Unconfirmed => false,
                }
            } else {
                continue;
            };
            if is_counted {
                census.count(*node);
                self.claimants.remove(node);
                counted.push(*node);
            } else {
                census.lapse(*node);
                self.claimants.insert(*node);
                caller.send(state, *node, ToCaller::Check);
            }
        }
        for node in counted {
            if let Some(caller) = self.callers.get_mut(&node) {
                caller.sent_version = Some(census.counted().version);
                caller.send(state, node, ToCaller::Counted(census.counted().clone()));
            }
        }
    }

    /// Ends the grants whose sessions count by themselves, or have ended.
    fn settle_grants(&mut self, state: &mut State) {
        for node in self.busy.difference(&self.claimants) {
            let caller = self.callers.get_mut(node);
            let Some(caller) = caller.filter(|_| is_shown(state, *node)) else {
                continue;
            };
            let applied = state.origins.applied(*node);
            while let Some(settled) = caller.settlements.pop_front_if(|it| it.seq <= applied) {
                let next = || {
                    let first = caller.grants.first_entry()?;
                    (*first.key() <= settled.through).then(|| first.remove())
                };
                end_grants(state, std::iter::from_fn(next));
            }
        }
    }

    fn decide_requests(&mut self, state: &mut State, mut budget: usize, now: WallMs) -> usize {
        let Some(census) = &mut self.census else {
            return budget;
        };
        if state.presence_index().is_none() {
            state.replica.build_presence_index(budget, now);
        }
        if state.presence_index().is_none() || budget == 0 {
            state.seats.has_work = true;
            return budget;
        }
        let (time, share) = (state.lease_time(now), budget.div_ceil(self.busy.len()));
        let counted = census.counted().clone();
        let mut decisions = Decisions::new(census, &self.claimants, now);
        for node in &self.busy {
            let must_wait = self.awaits_first_claims && !self.claimants.contains(node);
            let Some(caller) = self.callers.get_mut(node).filter(|_| !must_wait) else {
                continue;
            };
            let mut answers = Vec::new();
            while answers.len() < share
                && let Some((number, request)) = caller.next_request(state, &self.lease, time)
            {
                let is_granted = decisions.decide(state, *node, &request);
                if is_granted {
                    end_grants(state, caller.grants.insert(number, request));
                }
                answers.push((number, is_granted));
            }
            state.seats.has_work |= answers.len() == share && !caller.requests.is_empty();
            budget = budget.saturating_sub(answers.len());
            if !answers.is_empty() {
                let is_known =
                    caller.sent_version.replace(counted.version) == Some(counted.version);
                let counted = (!is_known).then(|| counted.clone());
                caller.send(state, *node, ToCaller::Answers { counted, answers });
            }
        }
        budget
    }
}

impl Caller {
    /// Takes the oldest request, if it can be decided.
    fn next_request(
        &mut self,
        state: &State,
        lease: &LeaderLease,
        now: LeaseTime,
    ) -> Option<(u64, SeatRequest)> {
        let is_applied = |(_, after): &mut (u64, WireVector)| state.has_applied(after);
        while self.dependencies.pop_front_if(is_applied).is_some() {}
        let oldest = self.requests.first_entry()?;
        let number = *oldest.key();
        let is_ready = (self.dependencies.front()).is_none_or(|(first, _)| number < *first);
        (is_ready && lease.covers(oldest.get().1, now)).then(|| (number, oldest.remove().0))
    }

    fn is_idle(&self) -> bool {
        self.report.is_none()
            && self.checked_at.is_none()
            && self.requests.is_empty()
            && self.settlements.is_empty()
    }

    fn send(&self, state: &mut State, to: Origin, body: ToCaller) {
        let conversation = self.conversation;
        state.send_seat_message(to, SeatMessage::ToCaller { conversation, body });
    }
}

fn end_grants(state: &mut State, grants: impl IntoIterator<Item = SeatRequest>) {
    for SeatRequest { topic, player, .. } in grants {
        if let Some(index) = state.replica.presence_index_mut() {
            index.end_reservation(&topic, &player);
        }
    }
}

fn is_member(state: &State, node: Origin) -> bool {
    node == state.origin() || state.peers.contains_key(&node)
}

/// Whether this node lists a node's sessions.
fn is_shown(state: &State, node: Origin) -> bool {
    (state.origins.find(node)).is_some_and(|ix| state.origins.status(ix) == OriginStatus::Up)
}
