//! The caller's side of atomic commands: routing calls to home nodes and tracking their outcomes.
//!
//! A call keeps its number when it is resent, so a home node that already has its reply does not execute it again. An
//! element popped for a call that has ended is returned to its list. So no element is lost when a caller cancels, or
//! when a home node that was presumed dead replies after another one has.

use std::collections::{BTreeMap, BTreeSet};

use futures::channel::oneshot;
use headcount_cluster::knobs::Knob;
use headcount_cluster::{Origin, WallMs};

use super::returning::Back;
use crate::answers::{Answer, Answered, Dot, HomedCommand, Record, Refusal};
use crate::core::State;
use crate::core::peer::Peer;
use crate::core::replica::HomedWrite;
use crate::error::{Error, Result, TryAgain};
use crate::home_requires::HomeRequires;
use crate::op::Action;
use crate::wire::{Frame, MAX_NEEDS, WireVector};

/// The result of an executed command: its reply, and the operation that it wrote, if any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Carried {
    pub(crate) answer: Answer,
    pub(crate) dot: Option<Dot>,
}

/// How a call begins.
#[derive(Debug)]
pub(crate) enum Started {
    /// This node is the home node and executed the command immediately.
    Carried(Carried),
    /// The reply will arrive later.
    Later { number: u64, outcome: oneshot::Receiver<Result<Carried>> },
}

/// The receiver of a call's outcome.
#[derive(Debug)]
pub(super) enum Hears {
    Caller(oneshot::Sender<Result<Carried>>),
    /// The blocking pop with this number.
    Wait(u64),
    /// No receiver: this node is leaving and has already notified the caller.
    Nobody,
}

#[derive(Debug)]
struct Call {
    command: HomedCommand,
    /// The home node to which the call was last sent, unless that request may be lost.
    sent: Option<Origin>,
    /// All home nodes to which the call was ever sent.
    asked: BTreeSet<Origin>,
    /// Whether it was sent more than once, to the same home node or to several.
    is_resent: bool,
    /// This node's last operation before the call.
    after: u64,
    /// What home nodes had written for this node before the call, if `after` does not cover it.
    needs: WireVector,
    /// The latest home node's reply, and the operation of that node for which the reply is waiting.
    held_reply: Option<(u64, Result<Answer, Refusal>)>,
    /// Replies that a majority is not yet known to have. There can be several if a home node was presumed dead.
    carried: Vec<(Carried, Back)>,
    /// Each home node's confirmation status for its reply. It may arrive before the reply.
    words: BTreeMap<Origin, Word>,
    /// Whether the caller has stopped waiting.
    given_up: bool,
    hears: Hears,
}

impl Call {
    /// Whether another node may have executed the call irreversibly. Local execution is always known, and a pop can be
    /// undone.
    fn may_be_done(&self, me: Origin) -> bool {
        self.asked.iter().any(|asked| *asked != me) && !self.takes()
    }

    fn takes(&self) -> bool {
        matches!(self.command, HomedCommand::Pop { .. })
    }

    /// Whether an operation of this home node has carried a reply to the call.
    fn has_answer_of(&self, home: Origin) -> bool {
        self.carried.iter().any(|(carried, _)| carried.dot.is_some_and(|dot| dot.origin == home))
    }

    /// The index of a reply whose home node has confirmed that a majority has it. One home node's confirmation says
    /// nothing about another's write.
    fn confirmed(&self) -> Option<usize> {
        self.carried.iter().position(|(carried, _)| carried.dot.is_some_and(|dot| self.is_confirmed(dot)))
    }

    fn is_confirmed(&self, dot: Dot) -> bool {
        self.words.get(&dot.origin) == Some(&Word::Confirmed)
    }

    /// Whether none of the received replies can still be confirmed: all their home nodes, or the one asked last, have
    /// reported a lapse.
    fn has_lapsed(&self) -> bool {
        let has_said_so = |home: Origin| self.words.get(&home) == Some(&Word::Lapsed);
        !self.carried.is_empty()
            && (self.sent.is_some_and(has_said_so)
                || self.carried.iter().all(|(carried, _)| carried.dot.is_some_and(|dot| has_said_so(dot.origin))))
    }
}

/// A home node's report on a reply that requires a majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Word {
    /// A majority has the reply.
    Confirmed,
    /// The home node's lease lapsed before a majority had the reply. Another home node may have served without seeing
    /// it.
    Lapsed,
}

/// This node's calls.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    open: BTreeMap<u64, Call>,
    last_number: u64,
    /// This node's previous origins, one for each time it timed out and returned. Elements popped for them belong to
    /// this node.
    former: BTreeSet<Origin>,
    /// The calls and home nodes for which a pop may have happened but has not been reported yet.
    awaited: BTreeSet<(u64, Origin)>,
    /// Home nodes that have rejected a call since their last lease request.
    turned_away_by: BTreeSet<Origin>,
    /// Numbers of calls that ended before an earlier call did.
    ended: BTreeSet<u64>,
    /// All calls up to this number have ended.
    settled: u64,
    /// The number up to which calls were last announced to peers as ended.
    pub(crate) told: u64,
    /// Whether a peer's operation has carried a reply since that announcement.
    answered_elsewhere: bool,
}

impl Calls {
    /// The number of pending calls, plus the outstanding pop reports for calls that have ended.
    pub(crate) fn len(&self) -> usize {
        self.open.len() + self.awaited.iter().filter(|(number, _)| !self.open.contains_key(number)).count()
    }

    /// Whether any call has a waiting caller.
    pub(super) fn are_waited_for(&self) -> bool {
        self.open.values().any(|call| !call.given_up)
    }

    /// Whether the outcomes of all calls are known.
    pub(super) fn are_over(&self) -> bool {
        self.open.is_empty() && self.awaited.is_empty()
    }

    /// Whether a caller waits for this home's reply to a call, and has none yet.
    pub(super) fn may_hold_reply(&self, number: u64, home: Origin) -> bool {
        self.open
            .get(&number)
            .is_some_and(|call| call.sent == Some(home) && !call.given_up && call.held_reply.is_none())
    }

    pub(super) fn hold_reply(&mut self, number: u64, after: u64, outcome: Result<Answer, Refusal>) {
        if let Some(call) = self.open.get_mut(&number) {
            call.held_reply = Some((after, outcome));
        }
    }

    /// The reply of a home whose stream is applied up to `applied`, unless the call was sent again since.
    pub(super) fn take_held_reply(
        &mut self,
        number: u64,
        home: Origin,
        applied: u64,
    ) -> Option<Result<Answer, Refusal>> {
        let call = self.open.get_mut(&number).filter(|call| call.sent == Some(home))?;
        call.held_reply.take_if(|(after, _)| *after <= applied).map(|(_, outcome)| outcome)
    }

    fn end(&mut self, number: u64) -> Option<Call> {
        let call = self.open.remove(&number)?;
        self.ended.insert(number);
        while self.ended.remove(&(self.settled + 1)) {
            self.settled += 1;
        }
        Some(call)
    }
}

impl State {
    /// Begins a call.
    pub(crate) fn call(&mut self, command: HomedCommand, now: WallMs) -> Result<Started> {
        if let Some(carried) = self.carry_out_at_once(&command, now)? {
            return Ok(Started::Carried(carried));
        }
        let (sender, outcome) = oneshot::channel();
        let number = self.begin_call(command, Hears::Caller(sender));
        Ok(Started::Later { number, outcome })
    }

    /// Executes a command if this node is its home node and can serve immediately. `None` means that nothing was
    /// executed.
    pub fn answer_at_once(&mut self, command: &HomedCommand, now: WallMs) -> Result<Option<Answer>> {
        Ok(self.carry_out_at_once(command, now)?.map(|carried| carried.answer))
    }

    fn carry_out_at_once(&mut self, command: &HomedCommand, now: WallMs) -> Result<Option<Carried>> {
        self.check_staying()?;
        self.check_homed(command, now)?;
        self.check_majority().inspect_err(|error| self.count_failure(error))?;
        let (open, limit) = (self.homed.calls.open.len(), self.limits.max_homed_calls);
        if open >= limit {
            return Err(Error::TooMany {
                what: "pending atomic commands",
                count: open + 1,
                limit,
                name: "max_homed_calls",
            });
        }
        let home = self.home_of(command.key());
        if self.homed.left_out.contains(&self.origin()) && !self.peers.get(&home).is_some_and(Peer::is_greeted) {
            // A node that some others cannot reach does not form its own side of a partition, so waiting would not
            // help.
            self.stats.calls_to_try_again += 1;
            return Err(Error::TryAgain(TryAgain::NoAnswer));
        }
        let at_once = !self.needs_confirmation() && self.homed.parked.is_empty() && !self.loading.is_merging();
        if at_once && home == self.origin() && self.may_serve(now) {
            return self.carry_out_own(command, now).map(Some);
        }
        Ok(None)
    }

    /// Whether a local call is still waiting to be executed.
    pub(crate) fn is_call_open(&self, number: u64) -> bool {
        self.homed.calls.open.get(&number).is_some_and(|call| call.carried.is_empty())
    }

    /// Whether a call of this node has not ended.
    pub(super) fn is_waiting(&self, number: u64) -> bool {
        self.homed.calls.open.contains_key(&number)
    }

    pub(super) fn begin_call(&mut self, command: HomedCommand, hears: Hears) -> u64 {
        if self.unfenced.len() > Knob::CallDependencies.cap(MAX_NEEDS) {
            self.replica.fence();
        }
        let after = self.written();
        let needs = self.unfenced.clone();
        let calls = &mut self.homed.calls;
        calls.last_number += 1;
        let number = calls.last_number;
        let asked = BTreeSet::new();
        let (carried, words) = (Vec::new(), BTreeMap::new());
        let call = Call {
            command,
            sent: None,
            asked,
            is_resent: false,
            after,
            needs,
            held_reply: None,
            carried,
            words,
            given_up: false,
            hears,
        };
        calls.open.insert(number, call);
        self.route(number);
        number
    }

    /// Whether a reply is valid only once a majority has its write.
    pub(super) fn needs_confirmation(&self) -> bool {
        self.requires_majority() && !self.peers.is_empty()
    }

    pub(super) fn requires_majority(&self) -> bool {
        self.limits.home_requires == HomeRequires::Majority
    }

    /// Sends a call to its home node, unless it was already sent there.
    fn route(&mut self, number: u64) {
        let Some(call) = self.homed.calls.open.get(&number) else { return };
        let (former, command, after) = (call.sent, call.command.clone(), call.after);
        let home = self.owes_word(call).unwrap_or_else(|| self.home_of(command.key()));
        if former == Some(home) || call.given_up {
            return;
        }
        let needs: WireVector = call.needs.iter().copied().filter(|(origin, _)| *origin != home).collect();
        if let Some(former) = former {
            self.send_homed(former, Frame::Withdraw { number });
        }
        let is_older = |peer: &Peer| peer.is_greeted() && !peer.link.takes_edits();
        if matches!(command, HomedCommand::Edit { .. }) && self.peers.get(&home).is_some_and(is_older) {
            return self.refuse_for_older(number, home);
        }
        // Also on a node without peers, because others may join before the call is executed.
        let confirm = self.requires_majority();
        let ask = if needs.is_empty() || self.peers.get(&home).is_some_and(|peer| !peer.link.is_causal()) {
            Frame::Ask { number, command, after, confirm }
        } else {
            Frame::AskAfter { number, command, after, confirm, needs }
        };
        let sent = self.send_homed(home, ask);
        let me = self.origin();
        if let Some(call) = self.homed.calls.open.get_mut(&number) {
            call.held_reply = None;
            call.sent = sent.then_some(home);
            call.is_resent |= sent && !call.asked.is_empty();
            call.asked.extend(call.sent);
            let may_pop = call.sent.filter(|home| call.takes() && *home != me && !call.has_answer_of(*home));
            self.homed.calls.awaited.extend(may_pop.map(|home| (number, home)));
        }
    }

    /// Fails a call that its home node's release does not support.
    fn refuse_for_older(&mut self, number: u64, home: Origin) {
        if self.homed.calls.open.get(&number).is_some_and(|call| !call.asked.is_empty()) {
            return self.end_lapsed(number);
        }
        let reason = "it runs an older release, which lacks this command; upgrade all nodes first".to_owned();
        self.end_call(number, Err(Error::RefusedByHome { home: self.name_of(home), reason }), Back::Nowhere);
    }

    /// The home node that executed a call and has yet to report whether it is confirmed. No later home node can report
    /// that.
    fn owes_word(&self, call: &Call) -> Option<Origin> {
        let is_heard = |home| self.peers.get(&home).is_some_and(|peer| peer.up && peer.is_greeted());
        let mut homes = call.carried.iter().filter_map(|(carried, _)| Some(carried.dot?.origin));
        homes.find(|home| !call.words.contains_key(home) && (*home == self.origin() || is_heard(*home)))
    }

    /// Resends the calls that a home node rejected, because its view may have changed.
    pub(super) fn route_turned_away_by(&mut self, home: Origin) {
        if self.homed.calls.turned_away_by.remove(&home) {
            self.route_all();
        }
    }

    /// Routes each call to its current home node, and ends cancelled calls that will get no reply.
    pub(super) fn route_all(&mut self) {
        let numbers: Vec<u64> = self.homed.calls.open.keys().copied().collect();
        for number in numbers {
            let Some(call) = self.homed.calls.open.get(&number) else { continue };
            let reachable = call.sent.filter(|home| *home == self.origin() || self.peers.contains_key(home));
            match (call.given_up, reachable) {
                (false, _) => {
                    self.route(number);
                    self.heed_words(number);
                }
                (true, Some(home)) => drop(self.send_homed(home, Frame::Withdraw { number })),
                (true, None) => self.end_lapsed(number),
            }
        }
        self.ask_awaited();
        self.register_waits();
    }

    /// Asks home nodes what they popped for calls that have ended. Gone nodes are skipped, as they will not reply.
    fn ask_awaited(&mut self) {
        let (peers, calls) = (&self.peers, &mut self.homed.calls);
        calls.awaited.retain(|(_, home)| peers.contains_key(home));
        let open = &calls.open;
        let of_ended: Vec<_> = calls.awaited.iter().filter(|(number, _)| !open.contains_key(number)).copied().collect();
        for (number, home) in of_ended {
            self.send_homed(home, Frame::Withdraw { number });
        }
    }

    /// Resends the calls that were sent to a peer once there is a link, because they may be lost. The peer drops calls
    /// that it has not executed, so of the cancelled calls only pops still matter: their elements may need requeueing.
    pub(super) fn reroute(&mut self, peer: Origin) {
        self.homed.calls.turned_away_by.remove(&peer);
        let mut over = Vec::new();
        for (number, call) in self.homed.calls.open.iter_mut().filter(|(_, call)| call.sent == Some(peer)) {
            if !call.given_up {
                call.sent = None;
            } else if !call.takes() {
                over.push(*number);
            }
        }
        for number in over {
            self.end_lapsed(number);
        }
        self.forget_wait_home(peer);
        self.route_all();
    }

    /// Handles a home node's reply to a command that it rejected or that wrote nothing.
    pub(crate) fn handle_answer(&mut self, from: Origin, number: u64, outcome: Result<Answer, Refusal>) {
        let (me, home) = (self.origin(), self.name_of(from));
        let is_asked = |call: &Call| call.sent == Some(from) && !call.given_up;
        // The response to an earlier withdrawal does not apply to a call that has been resent.
        if outcome == Err(Refusal::Withdrawn) && self.homed.calls.open.get(&number).is_some_and(is_asked) {
            return;
        }
        self.homed.calls.awaited.remove(&(number, from));
        let Some(call) = self.homed.calls.open.get_mut(&number) else { return };
        // Ignore a reply from a previous home node.
        if call.sent != Some(from) {
            return;
        }
        let is_turned_away = outcome == Err(Refusal::NotHome) && !call.given_up;
        if is_turned_away || !call.carried.is_empty() {
            // If another home node has already replied with an operation, this one must report that reply's status.
            call.sent = None;
            // Retrying helps only after one of the two nodes has changed its view.
            self.homed.calls.turned_away_by.insert(from);
            return;
        }
        // A home node that refuses the only request for a call has not executed it.
        let is_refused_outright = !call.is_resent && outcome == Err(Refusal::TryAgain(TryAgain::Overloaded));
        let (key, may_be_done) = (call.command.key().clone(), call.may_be_done(me) && !is_refused_outright);
        let outcome = outcome.map_err(|refusal| match refusal.into_error(&key, &home) {
            // A previous home node may have executed it.
            Error::TryAgain(_) if may_be_done => Error::OutcomeUnknown,
            error => error,
        });
        self.end_call(number, outcome.map(|answer| Carried { answer, dot: None }), Back::End);
    }

    /// A node's name, for error messages.
    fn name_of(&self, origin: Origin) -> String {
        let name = self.peers.get(&origin).map(|peer| &peer.member.node).or(self.node.as_ref());
        name.map_or_else(|| origin.to_string(), ToString::to_string)
    }

    /// Handles a home node's report that its reply is confirmed or has lapsed.
    pub(crate) fn take_word(&mut self, from: Origin, number: u64, word: Word) {
        let Some(call) = self.homed.calls.open.get_mut(&number) else {
            if word == Word::Confirmed {
                self.end_doubt(from, number);
            }
            return;
        };
        if call.asked.contains(&from) {
            call.words.entry(from).or_insert(word);
            self.heed_words(number);
        }
    }

    /// Ends an executed call once its home nodes have reported a confirmation or a lapse.
    fn heed_words(&mut self, number: u64) {
        let is_word_owed = self.homed.calls.open.get(&number).and_then(|call| self.owes_word(call)).is_some();
        let Some(call) = self.homed.calls.open.get_mut(&number) else { return };
        if let Some(index) = call.confirmed() {
            let (carried, back) = call.carried.remove(index);
            self.end_answered(number, carried, back);
        } else if call.has_lapsed() && !is_word_owed {
            self.end_lapsed(number);
        }
    }

    /// Ends a call with one of its replies.
    fn end_answered(&mut self, number: u64, carried: Carried, back: Back) {
        if let Some(call) = self.homed.calls.open.get_mut(&number) {
            // Another home node may have popped the same element for this call.
            call.carried.retain(|(_, other)| other.place() != back.place());
        }
        self.return_carried(number);
        self.end_call(number, Ok(carried), back);
    }

    /// Fails a call that will get no reply, or whose reply cannot be confirmed as unique. A popped element is requeued,
    /// unless another caller received it.
    fn end_lapsed(&mut self, number: u64) {
        let takes = self.homed.calls.open.get(&number).is_some_and(Call::takes);
        self.return_carried(number);
        let error = if takes { Error::TryAgain(TryAgain::NoAnswer) } else { Error::OutcomeUnknown };
        self.end_call(number, Err(error), Back::Nowhere);
    }

    /// Requeues the elements that home nodes popped for a call.
    fn return_carried(&mut self, number: u64) {
        let Some(call) = self.homed.calls.open.get_mut(&number) else { return };
        let (key, mut carried) = (call.command.key().clone(), std::mem::take(&mut call.carried));
        while let Some((Carried { answer, dot }, back)) = carried.pop() {
            carried.retain(|(_, other)| other.place() != back.place());
            if let Answer::Value(value) = answer {
                self.put_back(number, key.clone(), value, back, dot);
            }
        }
    }

    /// Handles the reply to a local call whose operation has been applied here.
    pub(super) fn carried(&mut self, number: u64, carried: Carried, back: Back) {
        let needs_confirmation = self.needs_confirmation() && carried.dot.is_some();
        let Some(call) = self.homed.calls.open.get_mut(&number) else { return };
        if needs_confirmation && !call.given_up {
            call.carried.retain(|(known, _)| known.dot != carried.dot);
            call.carried.push((carried, back));
            self.heed_words(number);
        } else {
            self.end_answered(number, carried, back);
        }
    }

    /// Processes an applied operation that may carry a reply, either to a local call or to another node's call, for
    /// which it is stored.
    pub(crate) fn note_homed_write(&mut self) {
        let Some(HomedWrite { dot, taken, answered, is_absent }) = self.replica.homed_write.take() else { return };
        let call = answered.as_ref().map(|answered| (answered.caller, answered.number));
        if let Some(taken) = taken.as_ref().filter(|_| is_absent && call.is_some()) {
            self.note_evicted_pop(taken.element);
        }
        let back = taken.as_ref().map_or(Back::Nowhere, |taken| self.note_taken(taken.element, dot, call));
        let Some(Answered { caller, number, answer }) = answered else { return };
        let record = Record { dot, answer, taken };
        if !self.is_own(caller) {
            return self.keep_record(caller, number, record);
        }
        self.unsettle();
        // A snapshot that is being loaded may have included this reply.
        self.homed.answered.remove(caller, number, dot);
        self.take_answer(number, record, back);
    }

    /// Handles an operation that carries the reply to a local call.
    fn take_answer(&mut self, number: u64, Record { dot, answer, taken }: Record, back: Back) {
        self.homed.calls.awaited.remove(&(number, dot.origin));
        self.homed.calls.answered_elsewhere = true;
        self.replica.depend_on(dot);
        if self.is_waiting(number) {
            self.carried(number, Carried { answer, dot: Some(dot) }, back);
        } else if let (Some(taken), Answer::Value(value)) = (taken, answer) {
            // A home node that was presumed dead has also executed the call.
            self.put_back(number, taken.key, value, back, Some(dot));
        }
    }

    /// Processes any replies to local calls that a loaded snapshot contained.
    pub(crate) fn note_answers_of_snapshot(&mut self) {
        let own = self.own_origins().into_iter();
        let records = own.flat_map(|caller| self.homed.answered.take(caller).into_iter().map(move |it| (caller, it)));
        for (caller, (number, record)) in records.collect::<Vec<_>>() {
            let (dot, call) = (record.dot, Some((caller, number)));
            // Replies beyond the snapshot's vector will arrive as operations.
            if self.origins.applied(dot.origin) >= dot.seq {
                let back = record.taken.as_ref().map(|taken| self.note_taken(taken.element, dot, call));
                self.take_answer(number, record, back.unwrap_or(Back::Nowhere));
            }
        }
        self.reset_history();
        self.resume_dependents();
        self.unsettle();
    }

    /// Stores a reply from a snapshot. A reply to a local call is stored only if its operation has not been applied.
    pub(crate) fn note_record(&mut self, caller: Origin, number: u64, record: Record) {
        if self.is_own(caller) {
            if self.origins.applied(record.dot.origin) < record.dot.seq {
                self.homed.answered.note(caller, number, record);
            }
            return;
        }
        if let Some(taken) = &record.taken {
            self.note_taken(taken.element, record.dot, Some((caller, number)));
        }
        self.keep_record(caller, number, record);
    }

    /// Stores a reply for another node, which may resend its call.
    fn keep_record(&mut self, caller: Origin, number: u64, record: Record) {
        if !self.origins.is_gone(caller) || self.is_held() && record.taken.is_some() {
            self.homed.answered.note(caller, number, record);
        }
    }

    /// Drops the replies for a Gone caller. Its pops are kept while it may return under another origin.
    pub(crate) fn drop_answers(&mut self, caller: Origin) {
        if self.is_held() {
            self.homed.answered.keep_taken(caller);
        } else {
            self.homed.answered.take(caller);
        }
    }

    /// Whether `caller` is this node's current origin or a previous one.
    pub(super) fn is_own(&self, caller: Origin) -> bool {
        caller == self.origin() || self.homed.calls.former.contains(&caller)
    }

    /// This node's current and previous origins.
    pub(super) fn own_origins(&self) -> Vec<Origin> {
        self.homed.calls.former.iter().copied().chain([self.origin()]).collect()
    }

    pub(crate) fn note_settled(&mut self, caller: Origin, through: u64) {
        if !self.is_own(caller) && !self.origins.is_gone(caller) {
            self.homed.answered.settle(caller, through);
            self.let_answers_go(caller);
        }
    }

    /// Drops the acknowledged replies that a caller is now known to have applied.
    pub(crate) fn let_answers_go(&mut self, caller: Origin) {
        let (origins, peer) = (&self.replica.origins, self.peers.get(&caller));
        let has_applied = |dot: Dot| {
            // All nodes have the operations of a forgotten origin.
            dot.origin == caller || origins.find(dot.origin).is_none() || peer.is_some_and(|peer| peer.has(dot))
        };
        self.homed.answered.let_go(caller, has_applied);
    }

    /// Registers callers that were never contacted, so that they time out if they never appear. Drops the replies for
    /// callers that a snapshot reported as Gone.
    pub(super) fn expect_callers(&mut self) {
        for caller in self.homed.answered.callers() {
            if self.is_own(caller) {
                // This comes from a snapshot that is still being loaded.
            } else if self.origins.is_gone(caller) {
                self.drop_answers(caller);
            } else {
                self.replica.intern(caller);
            }
        }
    }

    fn end_call(&mut self, number: u64, outcome: Result<Carried>, back: Back) {
        self.homed.restless = true;
        let Some(call) = self.homed.calls.end(number) else { return };
        let dot = outcome.as_ref().ok().and_then(|carried| carried.dot);
        let in_doubt = dot.filter(|dot| !call.is_confirmed(*dot));
        if let (Err(error), false) = (&outcome, call.given_up) {
            self.count_failure(error);
        }
        let unheard = match call.hears {
            Hears::Caller(sender) => sender.send(outcome).err(),
            Hears::Wait(wait) => self.wait_claimed(wait, outcome),
            Hears::Nobody => Some(outcome),
        };
        if let (Some(Ok(Carried { answer: Answer::Value(value), .. })), HomedCommand::Pop { end, key, .. }) =
            (unheard, call.command)
        {
            match back {
                Back::End => self.give_back(end, key, value),
                Back::Nowhere | Back::Place(_) => self.put_back(number, key, value, back, in_doubt),
            }
        }
    }

    /// Without a majority, fails the pending calls that were not executed anywhere, just as new calls fail.
    pub(super) fn refuse_calls_without_majority(&mut self) {
        let Err(error) = self.check_majority() else { return };
        let me = self.origin();
        let open = self.homed.calls.open.iter();
        let undone = open.filter(|(_, call)| {
            matches!(call.hears, Hears::Caller(_)) && call.carried.is_empty() && !call.given_up && !call.may_be_done(me)
        });
        let undone: Vec<(u64, Option<Origin>)> = undone.map(|(number, call)| (*number, call.sent)).collect();
        for (number, sent) in undone {
            if let Some(home) = sent {
                self.send_homed(home, Frame::Withdraw { number });
            }
            self.end_call(number, Err(error.clone()), Back::Nowhere);
        }
    }

    /// Cancels a call and returns the error that describes what is known of its outcome. Only the first result is
    /// meaningful: a caller that gets the error and then drops the call cancels it a second time.
    pub(crate) fn give_up_call(&mut self, number: u64) -> Error {
        let me = self.origin();
        let open = self.homed.calls.open.get_mut(&number);
        let Some(call) = open.filter(|call| !call.given_up) else { return Error::OutcomeUnknown };
        call.given_up = true;
        let (may_be_done, takes) = (call.may_be_done(me), call.takes());
        let (sent, dot) = (call.sent, call.carried.last().and_then(|(carried, _)| carried.dot));
        match sent {
            _ if dot.is_some() => self.end_lapsed(number),
            None if !may_be_done => self.end_lapsed(number),
            Some(home) => drop(self.send_homed(home, Frame::Withdraw { number })),
            None => {}
        }
        self.unsettle();
        let quorum = self.quorum(|_, peer| dot.is_some_and(|dot| peer.has(dot)));
        // A quorum of all nodes includes this node, which is not a peer. A quorum of voters may not include it.
        let me = usize::from(!quorum.of_voters);
        let wanted = quorum.of / 2 + 1 - me;
        let error = match dot.map(|_| quorum.have - me) {
            // An element that is popped later is requeued.
            _ if takes => Error::TryAgain(TryAgain::NoAnswer),
            Some(confirmed) if confirmed < wanted => Error::NotConfirmed { confirmed, wanted },
            None if !may_be_done => Error::TryAgain(TryAgain::NoAnswer),
            // Enough peers may have the write without having confirmed that they accept this home node.
            _ => Error::OutcomeUnknown,
        };
        self.count_failure(&error);
        error
    }

    /// Withdraws all calls because this node is leaving, and reports what is known of each to its waiting caller.
    pub(super) fn close_calls(&mut self) {
        let numbers: Vec<u64> = self.homed.calls.open.keys().copied().collect();
        for number in numbers {
            let Some(call) = self.homed.calls.open.get_mut(&number) else { continue };
            let hears = std::mem::replace(&mut call.hears, Hears::Nobody);
            let error = match self.give_up_call(number) {
                Error::TryAgain(_) => Error::Closed, // not executed, or the element is requeued
                error => error,
            };
            if let Hears::Caller(sender) = hears {
                // Sending fails only if the caller has dropped the call.
                let _ = sender.send(Err(error));
            }
        }
        self.ask_awaited();
    }

    pub(super) fn count_failure(&mut self, error: &Error) {
        match error {
            Error::TryAgain(_) => self.stats.calls_to_try_again += 1,
            Error::OutcomeUnknown | Error::NotConfirmed { .. } => self.stats.calls_of_unknown_outcome += 1,
            _ => {}
        }
    }

    /// Writes an operation that tells peers which stored replies are no longer needed. Runs once per gossip round.
    pub(super) fn tell_settled_calls(&mut self, now: WallMs) {
        let calls = &mut self.homed.calls;
        if calls.answered_elsewhere && calls.settled > calls.told {
            calls.told = calls.settled;
            calls.answered_elsewhere = !calls.open.is_empty();
            let through = calls.settled;
            self.replica.commit(now, Action::Settled { through });
        }
    }

    /// Handles a switch to a new origin. Calls sent under the old one fail, and elements popped for them are requeued.
    pub(crate) fn forsake_calls(&mut self, old: Origin, now: WallMs) {
        let sent = self.homed.calls.open.iter().filter(|(_, call)| !call.asked.is_empty());
        let numbers: Vec<u64> = sent.map(|(number, _)| *number).collect();
        for number in numbers {
            self.end_lapsed(number);
        }
        self.homed.calls.former.insert(old);
        self.homed.calls.told = self.homed.calls.settled;
        self.homed.parked.drop_caller(old);
        self.remove_waiters_of(old, now);
        self.forget_wait_home(old);
        self.register_waits();
        self.unsettle();
    }
}
