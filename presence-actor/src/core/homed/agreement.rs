//! View leases: when a home node may serve.
//!
//! A home node serves only while it holds a *lease* from every other node in its view, granted within the last second.
//! For somewhat longer than that, the granting node grants no lease for another view, except to nodes that have left
//! the old view themselves. So two views that share a node are never served at the same time, whatever each node
//! believes.
//!
//! A grant carries its sender's version vector. The home node waits until it has applied everything these vectors
//! cover, so it has seen the previous home node's writes. Writes of a former home node that were never replicated have
//! earlier timestamps ([`stamps`](super::stamps)).
//!
//! Among connected nodes, a view change waits for no timer. A home node first confirms the commands it has executed,
//! then releases its leases by requesting the new view. A node that had to deny a request grants it as soon as it can.
//!
//! Time is measured both in gossip rounds and by the wall clock. The holder uses a lease only while it is valid by
//! both, and the granting node is bound until it has expired by both, because a clock adjustment or a paused process
//! affects just one of them.

use std::collections::{BTreeMap, BTreeSet};

use headcount_cluster::knobs::Knob;
use headcount_cluster::{Hlc, NodeId, Origin, WallMs};

use super::stamps::Stamps;
use crate::answers::Refusal;
use crate::core::peer::Peer;
use crate::core::replica::ForCall;
use crate::core::{State, StateEvent};
use crate::home_requires::HomeRequires;
use crate::limits::SPENT_HOLD;
use crate::wire::{Frame, WireVector};

/// How long the holder may use a lease.
const LEASE: Span = Span { rounds: 5, ms: 1_000 };
/// How long a grant binds the granting node.
const PROMISE: Span = Span { rounds: 8, ms: 1_600 };
/// Gossip rounds after which a lease that is still needed is renewed.
const REFRESH_ROUNDS: u64 = 2;
/// Gossip rounds without a command after which leases are no longer renewed.
const IDLE_ROUNDS: u64 = 10;
/// How long to wait for unresponsive nodes, if [`HomeRequires`] allows serving without them.
const PATIENCE: Span = Span { rounds: 2, ms: 2_000 };
/// The minimum range of timestamps that a home node needs beyond those of earlier views: one millisecond's worth.
const MORE_STAMPS: u64 = 1 << 16;
/// Milliseconds within which a lease request is not repeated in the same round.
const QUESTION_MS: u64 = 100;

#[derive(Debug, Clone, Copy)]
struct Span {
    rounds: u64,
    ms: u64,
}

/// A point in time, in both gossip rounds and wall-clock time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Moment {
    round: u64,
    at: WallMs,
}

impl Moment {
    /// Whether it is certainly less than the given period ago.
    fn is_within(self, span: Span, now: Self) -> bool {
        now.round - self.round < span.rounds && now.at >= self.at && now.at.since_ms(self.at) < span.ms
    }

    /// Whether it is certainly more than the given period ago. If the clock was set back, only the rounds count.
    fn is_before(self, span: Span, now: Self) -> bool {
        now.round - self.round >= span.rounds && (now.at < self.at || now.at.since_ms(self.at) >= span.ms)
    }
}

/// A lease request that this node sent.
#[derive(Debug, Clone, Copy)]
struct Question {
    asked: Moment,
    /// The latest timestamp that this node would write as a home node.
    until: Hlc,
}

/// Another node's lease request, and when it arrived.
#[derive(Debug, Clone, Copy)]
struct Proposal {
    number: u64,
    view: u64,
    until: Hlc,
    came: Moment,
}

/// The leases that this node holds and has granted.
#[derive(Debug, Default)]
pub(crate) struct Agreement {
    /// The view for which leases are requested.
    view: u64,
    /// The request that each node has granted.
    consents: BTreeMap<Origin, Question>,
    /// When each node last responded, whether with a grant or a denial.
    answered: BTreeMap<Origin, Moment>,
    /// The nodes whose last response was a denial.
    dissent: BTreeSet<Origin>,
    /// The version vector that must be applied before serving starts.
    to_know: BTreeMap<Origin, u64>,
    /// Whether this node is serving. It had applied the required version vector when it started.
    serving: bool,
    /// How many times serving has stopped.
    lapses: u64,
    /// The requests that may still get a response.
    questions: BTreeMap<u64, Question>,
    last_question: u64,
    /// The last request that was sent under a different view.
    last_of_other_view: u64,
    /// Since when this node has been waiting for missing grants.
    sought_since: Option<Moment>,
    /// The last gossip round in which a command needed the lease.
    needed_in: Option<u64>,
    /// For each node, the view for which this node has granted it a lease, and when.
    promises: BTreeMap<Origin, (u64, Moment)>,
    /// The last request of each node, if this node denied it.
    refused: BTreeMap<Origin, Proposal>,
    /// When this node last requested leases or rejected a call. Both make other nodes wait for its next view.
    kept_waiting: Option<Moment>,
    /// The leases for the previous view, kept while calls executed under it are being confirmed.
    handing_over: Option<BTreeMap<Origin, Question>>,
    stamps: Stamps,
}

impl Agreement {
    /// How many times serving has stopped. Calls executed before the last lapse can no longer be confirmed.
    pub(super) fn lapses(&self) -> u64 {
        self.lapses
    }

    /// Discards a peer's denied request, because its link is new or closed.
    pub(super) fn forget_question_of(&mut self, peer: Origin) {
        self.refused.remove(&peer);
    }

    #[cfg(test)]
    pub(super) fn is_of(&self, view: u64) -> bool {
        self.view == view
    }

    /// Whether a node's grant is still valid and allows timestamps later than those of earlier views.
    fn is_consented_by(&self, origin: Origin, now: Moment) -> bool {
        let used = self.stamps.used_before(self.view);
        self.consents.get(&origin).is_some_and(|to| to.asked.is_within(LEASE, now) && to.until > used)
    }
}

impl State {
    fn moment(&self, at: WallMs) -> Moment {
        Moment { round: self.life.round(), at }
    }

    /// Whether this node may serve as a home node now. Also detects a lapse, after which it must catch up with the
    /// other nodes again.
    pub(crate) fn may_serve(&mut self, now: WallMs) -> bool {
        if self.node.is_none() {
            return true;
        }
        if self.misses_consents(now) == Some(0) {
            self.homed.agreement.sought_since = None;
        }
        let (served, agreed) = (self.homed.agreement.serving, self.is_agreed(now));
        let serving = agreed && (served || self.knows_what_was_told());
        self.homed.agreement.serving = serving;
        if served && !serving {
            self.homed.agreement.lapses += 1;
            self.homed.heard_of_progress = true;
        }
        if serving {
            self.homed.agreement.to_know.clear();
        }
        if serving && !served {
            self.reset_history();
            self.tell_silent(now);
        }
        serving
    }

    /// Reports the unresponsive nodes that this home node is serving without.
    fn tell_silent(&mut self, now: WallMs) {
        let (moment, agreement) = (self.moment(now), &self.homed.agreement);
        // A node that denied the request, or whose grant has just expired, is healthy.
        let answers = |origin| agreement.answered.get(origin).is_some_and(|at| !at.is_before(PATIENCE, moment));
        let silent = self.view().nodes.iter().filter(|(origin, _)| **origin != self.origin() && !answers(*origin));
        let silent: Vec<NodeId> = silent.map(|(_, node)| node.clone()).collect();
        if !silent.is_empty() {
            self.events.push_back(StateEvent::ServesWithout { silent });
        }
    }

    /// How many nodes in the view have not granted a valid lease, or `None` if this node is not in its own view.
    fn misses_consents(&self, now: WallMs) -> Option<usize> {
        let (moment, agreement) = (self.moment(now), &self.homed.agreement);
        let agrees = |origin: &Origin| agreement.is_consented_by(*origin, moment);
        self.is_in_view().then(|| self.peers_in_view().filter(|(origin, _)| !agrees(origin)).count())
    }

    fn knows_what_was_told(&self) -> bool {
        self.homed.agreement.to_know.iter().all(|(origin, seq)| self.origins.applied(*origin) >= *seq)
    }

    fn is_agreed(&self, now: WallMs) -> bool {
        let Some(missing) = self.misses_consents(now) else { return false };
        let agreement = &self.homed.agreement;
        let moment = self.moment(now);
        let patience_is_over = agreement.sought_since.is_some_and(|since| since.is_before(PATIENCE, moment));
        let enough = match self.limits.home_requires {
            // A node that denies the request has a different view, and may serve under it or have granted a lease for
            // it.
            HomeRequires::Any => missing == 0 || patience_is_over && agreement.dissent.is_empty(),
            HomeRequires::Majority => {
                let agrees = |origin, peer: &Peer| {
                    self.is_peer_in_view(origin, peer) && agreement.is_consented_by(origin, moment)
                };
                (missing == 0 || patience_is_over) && self.quorum(agrees).is_met()
            }
        };
        enough
            && agreement.handing_over.is_none()
            && !self.is_promised_elsewhere(self.origin(), self.view_number(), now)
    }

    /// Whether a node other than `to` may still be serving under a different view for which this node granted a lease.
    fn is_promised_elsewhere(&self, to: Origin, view: u64, now: WallMs) -> bool {
        let moment = self.moment(now);
        let promises = &self.homed.agreement.promises;
        promises
            .iter()
            .any(|(other, (promised, at))| *other != to && *promised != view && !at.is_before(PROMISE, moment))
    }

    /// Requests leases from the view because a command needs them, unless a request was just sent.
    pub(super) fn seek_agreement(&mut self, now: WallMs) {
        if self.needs_confirmation() && !self.is_kept_fresh() {
            // The leases could expire before the commands executed under them are confirmed.
            self.homed.agreement.consents.clear();
        }
        self.homed.agreement.needed_in = Some(self.life.round());
        let round = self.life.round();
        let just_asked = self.homed.agreement.questions.values().next_back().is_some_and(|last| {
            last.asked.round == round && now >= last.asked.at && now.since_ms(last.asked.at) < QUESTION_MS
        });
        if !just_asked {
            self.ask_to_agree(now);
        }
    }

    fn ask_to_agree(&mut self, now: WallMs) {
        if self.homed.agreement.handing_over.is_some() || self.has_stepped_down() {
            return;
        }
        // A lapse must be detected before new grants hide it.
        self.may_serve(now);
        let is_complete = self.misses_consents(now) == Some(0);
        let (moment, view) = (self.moment(now), self.view_number());
        let others: Vec<Origin> = self.view().nodes.keys().copied().filter(|origin| *origin != self.origin()).collect();
        let until = self.latest_stamp(view, now);
        let agreement = &mut self.homed.agreement;
        agreement.questions.retain(|_, question| question.asked.is_within(LEASE, moment));
        if agreement.questions.is_empty() {
            agreement.sought_since = None; // a node that was not asked is not unresponsive
        }
        if !is_complete {
            agreement.sought_since.get_or_insert(moment);
        }
        agreement.kept_waiting = Some(moment);
        agreement.last_question += 1;
        let number = agreement.last_question;
        agreement.questions.insert(number, Question { asked: moment, until });
        for other in others {
            self.send_homed(other, Frame::Agree { number, view, until });
        }
    }

    /// The latest timestamp that this node would write while a lease is valid. It is based on the local clock and is
    /// later than the timestamps of earlier views.
    fn latest_stamp(&self, view: u64, now: WallMs) -> Hlc {
        // The lease is added to the wall clock. The logical clock follows the timestamps of home nodes, so adding the
        // lease to it would advance it by a second with every view change.
        let used = self.homed.agreement.stamps.used_before(view).max(self.clock.peek(now));
        Hlc::from_wall(now.plus_ms(LEASE.ms)).max(Hlc(used.0.saturating_add(MORE_STAMPS)))
    }

    /// Attaches the allowed timestamp range to a call: later than all timestamps of earlier views, and no later than
    /// other nodes have granted.
    pub(super) fn with_stamps(&self, (caller, number): (Origin, u64), now: WallMs) -> ForCall {
        let (moment, agreement) = (self.moment(now), &self.homed.agreement);
        let consents = agreement.consents.values().filter(|to| to.asked.is_within(LEASE, moment));
        let earliest = Hlc(agreement.stamps.used_before(agreement.view).0.saturating_add(1));
        ForCall { caller, number, earliest, latest: consents.map(|to| to.until).min().unwrap_or(Hlc(u64::MAX)) }
    }

    /// Renews leases while commands keep arriving.
    pub(super) fn refresh_agreement(&mut self, now: WallMs) {
        let round = self.life.round();
        let last = self.homed.agreement.questions.values().next_back().copied();
        let due = last.is_none_or(|last| round >= last.asked.round + REFRESH_ROUNDS);
        if self.is_kept_fresh() && (!self.may_serve(now) || due) {
            self.ask_to_agree(now);
        }
        let moment = self.moment(now);
        self.homed.agreement.promises.retain(|_, (_, at)| !at.is_before(PROMISE, moment));
        self.homed.heard_of_progress |= self.homed.agreement.handing_over.is_some();
        let age = self.life.age();
        self.homed.missing.retain(|_, since| age.since(*since) < Knob::AbsenceSeconds.cap_seconds(SPENT_HOLD));
        self.homed.restarted.retain(|_, since| age.since(*since) < Knob::AbsenceSeconds.cap_seconds(SPENT_HOLD));
    }

    /// Whether leases are renewed before they expire.
    fn is_kept_fresh(&self) -> bool {
        let needed_in = self.homed.agreement.needed_in;
        needed_in.is_some_and(|needed| self.life.round() < needed + IDLE_ROUNDS)
            || self.is_confirming()
            || !self.homed.parked.is_empty()
    }

    /// Handles a node's request for a lease to write under `view`, with timestamps up to `until`.
    pub(crate) fn handle_agree(&mut self, from: Origin, number: u64, view: u64, until: Hlc, now: WallMs) {
        let proposal = Proposal { number, view, until, came: self.moment(now) };
        // A node that requests a different view has left its previous one.
        self.homed.agreement.promises.retain(|asker, (promised, _)| *asker != from || *promised == view);
        self.homed.agreement.refused.remove(&from);
        if !self.consent(from, proposal, now) {
            let used = self.homed.agreement.stamps.used_before(view);
            self.send_homed(from, Frame::Agreed { number, vector: None, used });
        }
        self.route_turned_away_by(from);
    }

    /// Grants a lease if possible, and otherwise stores the request. Returns whether it was granted.
    fn consent(&mut self, from: Origin, proposal: Proposal, now: WallMs) -> bool {
        let (Proposal { number, view, until, .. }, moment) = (proposal, self.moment(now));
        let agrees = view == self.view_number() && !self.is_promised_elsewhere(from, view, now);
        if agrees {
            self.homed.agreement.promises.insert(from, (view, moment));
            self.homed.agreement.stamps.grant(view, until);
            let used = self.homed.agreement.stamps.used_before(view);
            self.send_homed(from, Frame::Agreed { number, vector: Some(self.wire_vector()), used });
        } else {
            self.homed.agreement.refused.insert(from, proposal);
        }
        agrees
    }

    /// Grants recently denied requests where that is now possible.
    pub(super) fn reconsider(&mut self, now: WallMs) {
        for (from, proposal) in std::mem::take(&mut self.homed.agreement.refused) {
            if proposal.came.is_within(LEASE, self.moment(now)) {
                self.consent(from, proposal, now);
            }
        }
    }

    /// Rejects a call for a key of which this node is not the home node. The caller retries when it receives this
    /// node's next lease request.
    pub(super) fn turn_away(&mut self, caller: Origin, number: u64, now: WallMs) {
        self.homed.agreement.kept_waiting = Some(self.moment(now));
        self.send_homed(caller, Frame::Answer { number, outcome: Err(Refusal::NotHome) });
    }

    /// Handles the response to a lease request.
    pub(crate) fn handle_agreed(
        &mut self,
        from: Origin,
        number: u64,
        vector: Option<WireVector>,
        used: Hlc,
        now: WallMs,
    ) {
        self.may_serve(now); // notices a lapse
        let moment = self.moment(now);
        let agreement = &mut self.homed.agreement;
        agreement.answered.insert(from, moment);
        if number <= agreement.last_of_other_view {
            return;
        }
        // A denial counts however late it is: a node with high latency is not unresponsive.
        let Some(vector) = vector else {
            agreement.dissent.insert(from);
            return;
        };
        agreement.dissent.remove(&from);
        // Use this only from grants: a node with a different view also counts the timestamps of the coming view as
        // used.
        agreement.stamps.learn(used);
        let Some(question) = agreement.questions.get(&number).copied() else { return };
        let known = agreement.consents.entry(from).or_insert(question);
        if question.asked.round >= known.asked.round {
            *known = question;
        }
        if !agreement.serving {
            for (origin, seq) in vector {
                let known = agreement.to_know.entry(origin).or_default();
                *known = seq.max(*known);
            }
        }
        if number == agreement.last_question && question.until <= used && used < Hlc(u64::MAX) {
            self.ask_to_agree(now);
        }
    }

    /// Handles a view change: discards all held leases and routes calls to their new home nodes.
    pub(super) fn notice_view_change(&mut self, now: WallMs) {
        let view = self.view_number();
        if view == self.homed.agreement.view {
            return;
        }
        let old = std::mem::take(&mut self.homed.agreement);
        let consents = if old.serving { old.consents } else { BTreeMap::new() };
        self.homed.agreement = Agreement {
            view,
            consents: BTreeMap::new(),
            answered: BTreeMap::new(),
            dissent: BTreeSet::new(),
            to_know: BTreeMap::new(),
            serving: false,
            questions: BTreeMap::new(),
            last_of_other_view: old.last_question,
            sought_since: None,
            handing_over: old.handing_over.or(Some(consents)),
            ..old
        };
        self.route_all();
        self.hand_over(now);
    }

    /// Leaves the previous view once its calls are confirmed, or once it no longer has a quorum of leases. Until then,
    /// a home node of another view needs this node's grant, through which it learns of those calls.
    pub(super) fn hand_over(&mut self, now: WallMs) {
        let (moment, agreement) = (self.moment(now), &self.homed.agreement);
        let Some(consents) = &agreement.handing_over else { return };
        let is_promised = |origin, _: &Peer| consents.get(&origin).is_some_and(|to| to.asked.is_within(LEASE, moment));
        if self.is_confirming() && self.quorum(is_promised).is_met() {
            return;
        }
        let is_awaited = agreement.kept_waiting.is_some_and(|since| !since.is_before(PROMISE, moment));
        self.homed.agreement.handing_over = None;
        self.homed.agreement.lapses += 1;
        if is_awaited || self.is_kept_fresh() {
            self.seek_agreement(now);
        }
    }
}
