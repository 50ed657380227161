//! The caller's side of atomic commands: routing calls to the leader and tracking their outcomes.
//!
//! A call keeps its number when it is resent, so a leader that already has its reply does not
//! execute it again. If an element is popped for a call whose caller is no longer waiting, the
//! element is returned to its list. So no element is lost when a caller cancels, or when the
//! leaders of two generations both reply.

use std::collections::{BTreeMap, BTreeSet};

use futures::channel::oneshot;
use headcount_cluster::primitives::knobs::Knob;
use headcount_cluster::{Origin, WallMs};
use smallvec::SmallVec;

use super::requeue::RequeueAt;
use crate::format::atomic::{AtomicCommand, AtomicReply, Dot, Rejection, ReplyRecord};
use crate::format::op::Action;
use crate::format::wire::{Frame, MAX_DEPENDENCIES, WireVector};
use crate::protocol::State;
use crate::types::error::{Error, Result, TryAgain};

/// The gossip rounds between two announcements of ended calls. Each costs a packet to every peer.
const ANNOUNCEMENT_ROUNDS: u64 = 5;

/// This many ended calls are announced in the next round, because every node stores their replies.
const MAX_UNANNOUNCED_CALLS: u64 = 100;

/// The result of an executed command: its reply, and the operation that it wrote, if any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Executed {
    pub(crate) reply: AtomicReply,
    pub(crate) dot: Option<Dot>,
}

/// How a call begins.
#[derive(Debug)]
pub(crate) enum CallStart {
    /// This node is standalone and executed the command immediately.
    Executed(Executed),
    /// The reply will arrive later.
    Pending {
        number: u64,
        outcome: oneshot::Receiver<Result<Executed>>,
    },
}

/// The receiver of a call's outcome.
#[derive(Debug)]
pub(super) enum ReplyTo {
    Caller(oneshot::Sender<Result<Executed>>),
    /// The blocking pop with this number.
    BlockingPop(u64),
    /// No receiver: the caller has already been told that the call has failed.
    Nobody,
}

#[derive(Debug)]
struct PendingCall {
    command: AtomicCommand,
    /// The leader to which the call was last sent, unless that request may be lost.
    sent_to: Option<Origin>,
    /// All leaders to which the call was ever sent.
    tried_leaders: SmallVec<Origin, 1>,
    /// Whether it was sent more than once, to the same leader or to several.
    is_resent: bool,
    /// This node's last operation before the call.
    after: u64,
    /// What leaders had written for this node before the call, if `after` does not cover it.
    needs: WireVector,
    /// The latest leader's reply, and the operation of that node for which the reply is waiting.
    held_reply: Option<(u64, Result<AtomicReply, Rejection>)>,
    /// The reply of a former leader, at which the call wrote nothing. It counts if the call cannot
    /// be repeated, because a later one has written.
    former_reply: Option<Result<AtomicReply, Rejection>>,
    /// Why this node, as the leader, has refused it. A [`Rejection`] carries some errors only as text.
    own_error: Option<Box<Error>>,
    /// Whether the caller has stopped waiting.
    is_cancelled: bool,
    reply_to: ReplyTo,
}

impl PendingCall {
    /// Whether a leader may have executed the call irreversibly. A pop can be undone.
    fn may_have_executed(&self) -> bool {
        !self.tried_leaders.is_empty() && !self.is_pop()
    }

    /// Whether some leader may have popped an element for it. Any later one knows.
    fn awaits_pop_report(&self) -> bool {
        !self.tried_leaders.is_empty() && self.is_pop()
    }

    fn keep_former_reply(&mut self, outcome: Result<AtomicReply, Rejection>) {
        let is_refusal = matches!(
            outcome,
            Err(Rejection::NotLeader | Rejection::Cancelled | Rejection::TryAgain(_))
        );
        if !is_refusal {
            self.former_reply = Some(outcome);
        }
    }

    fn is_pop(&self) -> bool {
        matches!(self.command, AtomicCommand::Pop { .. })
    }
}

/// This node's calls.
#[derive(Debug, Default)]
pub(crate) struct PendingCalls {
    /// Boxed, because calls mostly end in order, which shifts the rest of a tree node.
    open: BTreeMap<u64, Box<PendingCall>>,
    last_number: u64,
    /// This node's previous origins, one for each time it timed out and returned. Elements popped
    /// for them belong to this node.
    previous_origins: BTreeSet<Origin>,
    /// Numbers of calls that ended before an earlier call did.
    ended: BTreeSet<u64>,
    /// All calls up to this number have ended.
    ended_through: u64,
    /// The number up to which calls were last announced to peers as ended.
    pub(crate) announced_through: u64,
    /// Whether a peer's operation has carried a reply since that announcement.
    has_remote_reply: bool,
    next_announcement_round: u64,
}

impl PendingCalls {
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    /// Whether any call has a waiting caller.
    pub(super) fn has_waiting_caller(&self) -> bool {
        self.open.values().any(|call| !call.is_cancelled)
    }

    pub(super) fn has_open_call_before(&self, number: u64) -> bool {
        self.open.range(..number).next().is_some()
    }

    /// Whether the outcomes of all calls are known.
    pub(super) fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    /// Whether a caller waits for this leader's reply to a call, and has none yet.
    pub(super) fn can_hold_reply(&self, number: u64, leader: Origin) -> bool {
        self.open.get(&number).is_some_and(|call| {
            call.sent_to == Some(leader) && !call.is_cancelled && call.held_reply.is_none()
        })
    }

    pub(super) fn keep_own_error(&mut self, number: u64, error: &Error) {
        if let Some(call) = self.open.get_mut(&number) {
            call.own_error = Some(Box::new(error.clone()));
        }
    }

    pub(super) fn hold_reply(
        &mut self,
        number: u64,
        after: u64,
        outcome: Result<AtomicReply, Rejection>,
    ) {
        if let Some(call) = self.open.get_mut(&number) {
            call.held_reply = Some((after, outcome));
        }
    }

    /// The reply of a leader whose stream is applied up to `applied`, unless the call was sent again
    /// since.
    pub(super) fn take_held_reply(
        &mut self,
        number: u64,
        leader: Origin,
        applied: u64,
    ) -> Option<Result<AtomicReply, Rejection>> {
        let call = self
            .open
            .get_mut(&number)
            .filter(|call| call.sent_to == Some(leader))?;
        call.held_reply
            .take_if(|(after, _)| *after <= applied)
            .map(|(_, outcome)| outcome)
    }

    fn end(&mut self, number: u64) -> Option<Box<PendingCall>> {
        let call = self.open.remove(&number)?;
        self.ended.insert(number);
        while self.ended.remove(&(self.ended_through + 1)) {
            self.ended_through += 1;
        }
        Some(call)
    }
}

impl State {
    /// Begins a call.
    pub(crate) fn call(&mut self, command: AtomicCommand, now: WallMs) -> Result<CallStart> {
        if let Some(executed) = self.try_execute_locally(&command, now)? {
            return Ok(CallStart::Executed(executed));
        }
        let (sender, outcome) = oneshot::channel();
        let number = self.begin_call(command, ReplyTo::Caller(sender));
        Ok(CallStart::Pending { number, outcome })
    }

    /// Whether a caller that could wait for one call to end may begin the next instead. Such calls
    /// take only a small share of `max_atomic_calls`, so that they make no other call fail.
    pub fn may_overlap_calls(&self) -> bool {
        !self.is_standalone() && self.atomic.calls.open.len() < self.limits.max_atomic_calls() / 10
    }

    /// Checks that a call can begin, and executes it if this node is standalone. `None` means that
    /// nothing was executed.
    pub fn try_reply_locally(
        &mut self,
        command: &AtomicCommand,
        now: WallMs,
    ) -> Result<Option<AtomicReply>> {
        Ok(self
            .try_execute_locally(command, now)?
            .map(|executed| executed.reply))
    }

    fn try_execute_locally(
        &mut self,
        command: &AtomicCommand,
        now: WallMs,
    ) -> Result<Option<Executed>> {
        self.check_not_leaving()?;
        self.check_atomic(command, now)?;
        self.check_majority()
            .inspect_err(|error| self.count_failure(error))?;
        let (open, limit) = (self.atomic.calls.open.len(), self.limits.max_atomic_calls());
        if open >= limit {
            return Err(Error::TooMany {
                what: "pending atomic commands",
                count: open + 1,
                limit,
                name: "max_atomic_calls",
            });
        }
        if self.is_standalone() && self.atomic.queue.is_empty() {
            return self.execute_own(command, now).map(Some);
        }
        if self.peers.is_excluded(self.origin()) && self.leader().is_none() {
            // A node that some others cannot reach does not form its own side of a partition, so
            // waiting would not help.
            self.stats.calls_to_try_again += 1;
            return Err(Error::TryAgain(TryAgain::NoAnswer));
        }
        Ok(None)
    }

    /// Whether a call of this node has not ended.
    pub(super) fn is_call_pending(&self, number: u64) -> bool {
        self.atomic.calls.open.contains_key(&number)
    }

    /// What a call that begins now must follow: see the fields `after` and `needs` of a call.
    fn call_dependencies(&mut self) -> (u64, WireVector) {
        if self.unfenced.len() > Knob::CallDependencies.cap(MAX_DEPENDENCIES) {
            self.replica.fence();
        }
        (self.last_seq(), self.unfenced.clone())
    }

    pub(super) fn begin_call(&mut self, command: AtomicCommand, reply_to: ReplyTo) -> u64 {
        let (after, needs) = self.call_dependencies();
        let calls = &mut self.atomic.calls;
        calls.last_number += 1;
        let number = calls.last_number;
        let call = PendingCall {
            command,
            sent_to: None,
            tried_leaders: SmallVec::new(),
            is_resent: false,
            after,
            needs,
            held_reply: None,
            former_reply: None,
            own_error: None,
            is_cancelled: false,
            reply_to,
        };
        calls.open.insert(number, Box::new(call));
        self.route(number);
        number
    }

    /// Sends a call to the leader, unless it has been sent.
    fn route(&mut self, number: u64) {
        let Some(call) = self.atomic.calls.open.get(&number) else {
            return;
        };
        if call.sent_to.is_some() || call.is_cancelled {
            return;
        }
        let Some(leader) = self.executor() else {
            return;
        };
        let (command, after) = (call.command.clone(), call.after);
        let dependencies: WireVector = call
            .needs
            .iter()
            .copied()
            .filter(|(origin, _)| *origin != leader)
            .collect();
        let request = Frame::AtomicRequest {
            number,
            command,
            after,
            dependencies,
            observed: self.take_observed_writes(leader),
        };
        let sent = self.send_atomic(leader, request);
        if let Some(call) = self.atomic.calls.open.get_mut(&number) {
            if let Some((_, outcome)) = call.held_reply.take() {
                call.keep_former_reply(outcome);
            }
            call.sent_to = sent.then_some(leader);
            call.is_resent |= sent && !call.tried_leaders.is_empty();
            if sent && !call.tried_leaders.contains(&leader) {
                call.tried_leaders.push(leader);
            }
        }
    }

    /// Routes each call to the leader, and ends cancelled calls that will get no reply.
    pub(super) fn route_all(&mut self) {
        let numbers: Vec<u64> = self.atomic.calls.open.keys().copied().collect();
        for number in numbers {
            let Some(call) = self.atomic.calls.open.get(&number) else {
                continue;
            };
            let reachable = call
                .sent_to
                .filter(|leader| *leader == self.origin() || self.peers.contains_key(leader));
            match (call.is_cancelled, reachable) {
                (false, _) => self.route(number),
                (true, _) if call.awaits_pop_report() => self.ask_leader_about(number),
                (true, Some(leader)) => drop(self.send_atomic(leader, Frame::Cancel { number })),
                (true, None) => self.fail_call(number),
            }
        }
        self.register_blocking_pops();
    }

    /// Resends all calls and blocking pops, because a new leader knows none of them.
    pub(crate) fn resend_to_leader(&mut self) {
        for call in self.atomic.calls.open.values_mut() {
            call.sent_to = None;
        }
        self.forget_all_registrations();
        self.route_all();
    }

    /// Asks the leader to confirm that a cancelled call was not executed.
    fn ask_leader_about(&mut self, number: u64) {
        let leader = self.executor();
        if let Some(leader) = leader {
            self.send_atomic(leader, Frame::Cancel { number });
        }
        if let Some(call) = self.atomic.calls.open.get_mut(&number) {
            call.sent_to = leader;
        }
    }

    /// Resends the calls that were sent to a peer once there is a link, because they may be lost.
    /// The peer drops calls that it has not executed, so of the cancelled calls only pops still
    /// matter: their elements may need requeueing.
    pub(super) fn reroute(&mut self, peer: Origin) {
        let mut ended = Vec::new();
        for (number, call) in self
            .atomic
            .calls
            .open
            .iter_mut()
            .filter(|(_, call)| call.sent_to == Some(peer))
        {
            if !call.is_cancelled {
                call.sent_to = None;
            } else if !call.is_pop() {
                ended.push(*number);
            }
        }
        for number in ended {
            self.fail_call(number);
        }
        self.forget_registrations_at(peer);
        self.route_all();
    }

    /// Handles a leader's reply to a command that it rejected or that wrote nothing.
    pub(crate) fn handle_reply(
        &mut self,
        from: Origin,
        number: u64,
        outcome: Result<AtomicReply, Rejection>,
    ) {
        let Some(call) = self.atomic.calls.open.get_mut(&number) else {
            return;
        };
        if call.sent_to != Some(from) {
            return call.keep_former_reply(outcome);
        }
        if outcome == Err(Rejection::NotLeader) {
            call.sent_to = None;
            // It is sent again to the next leader, or in the next gossip round.
            return;
        }
        let is_overtaken = outcome == Err(Rejection::TryAgain(TryAgain::NoAnswer));
        let former_reply = call.former_reply.take_if(|_| is_overtaken);
        let outcome = former_reply.unwrap_or(outcome);
        // A leader that refuses the only request for a call has not executed it. One that finds it
        // overtaken knows that it has written nothing for it.
        let is_refused_outright = is_overtaken && call.tried_leaders.len() == 1
            || !call.is_resent && outcome == Err(Rejection::TryAgain(TryAgain::Overloaded));
        let may_have_executed = call.may_have_executed() && !is_refused_outright;
        let (key, own_error) = (call.command.key().clone(), call.own_error.take());
        let own_error = own_error.filter(|_| from == self.origin());
        let outcome =
            outcome.map_err(
                |rejection| match rejection.into_error(&key, &self.name_of(from)) {
                    // A previous leader may have executed it.
                    Error::TryAgain(_) if may_have_executed => Error::OutcomeUnknown,
                    error @ Error::RefusedByHome { .. } => own_error.map_or(error, |own| *own),
                    error => self.name_stream_in(error),
                },
            );
        self.end_call(
            number,
            outcome.map(|reply| Executed { reply, dot: None }),
            RequeueAt::End,
        );
    }

    /// A node's name, for error messages.
    fn name_of(&self, origin: Origin) -> String {
        let name = self
            .peers
            .get(&origin)
            .map(|peer| &peer.member.node)
            .or(self.node.as_ref());
        name.map_or_else(|| origin.to_string(), ToString::to_string)
    }

    /// Fails a call that will get no reply. An element that turns out to be popped is requeued.
    fn fail_call(&mut self, number: u64) {
        let call = self.atomic.calls.open.get(&number);
        let error = if call.is_some_and(|call| call.is_pop()) {
            Error::TryAgain(TryAgain::NoAnswer)
        } else {
            Error::OutcomeUnknown
        };
        self.end_call(number, Err(error), RequeueAt::Nowhere);
    }

    /// Handles an operation that carries the reply to a local call.
    pub(super) fn handle_own_reply(
        &mut self,
        number: u64,
        ReplyRecord { dot, reply, popped }: ReplyRecord,
        requeue_at: RequeueAt,
    ) {
        self.atomic.calls.has_remote_reply = true;
        self.replica.depend_on(dot);
        if self.is_call_pending(number) {
            let dot = Some(dot);
            self.end_call(number, Ok(Executed { reply, dot }), requeue_at);
        } else if let (Some(popped), AtomicReply::Value(value)) = (popped, reply) {
            // The leader of another generation has also executed the call.
            self.requeue_in_place(popped.key, value, requeue_at);
        }
    }

    /// Whether `caller` is this node's current origin or a previous one.
    pub(super) fn is_own_origin(&self, caller: Origin) -> bool {
        caller == self.origin() || self.atomic.calls.previous_origins.contains(&caller)
    }

    /// This node's current and previous origins.
    pub(super) fn own_origins(&self) -> Vec<Origin> {
        self.atomic
            .calls
            .previous_origins
            .iter()
            .copied()
            .chain([self.origin()])
            .collect()
    }

    pub(super) fn end_call(
        &mut self,
        number: u64,
        outcome: Result<Executed>,
        requeue_at: RequeueAt,
    ) {
        self.atomic.needs_poll = true;
        let Some(call) = self.atomic.calls.end(number) else {
            return;
        };
        if let (Err(error), false) = (&outcome, call.is_cancelled) {
            self.count_failure(error);
        }
        let undelivered = match call.reply_to {
            ReplyTo::Caller(sender) => sender.send(outcome).err(),
            ReplyTo::BlockingPop(wait) => self.handle_claim_result(wait, outcome),
            ReplyTo::Nobody => Some(outcome),
        };
        if let (
            Some(Ok(Executed {
                reply: AtomicReply::Value(value),
                ..
            })),
            AtomicCommand::Pop { end, key, .. },
        ) = (undelivered, call.command)
        {
            match requeue_at {
                RequeueAt::End => self.requeue_at_end(end, key, value),
                RequeueAt::Nowhere | RequeueAt::Position(_) => {
                    self.requeue_in_place(key, value, requeue_at);
                }
            }
        }
    }

    /// Without a majority, fails the pending calls that have no lasting effect, just as new calls
    /// fail.
    pub(super) fn fail_calls_without_majority(&mut self) {
        let Err(error) = self.check_majority() else {
            return;
        };
        let open = self.atomic.calls.open.iter();
        let harmless = open.filter(|(_, call)| {
            matches!(call.reply_to, ReplyTo::Caller(_))
                && !call.is_cancelled
                && !call.may_have_executed()
        });
        for number in harmless.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.withdraw(number, |_| error.clone());
        }
    }

    /// Cancels a call and returns the error that describes what is known of its outcome. Only the
    /// first result is meaningful: a caller that gets the error and then drops the call cancels it
    /// a second time.
    pub(crate) fn cancel_call(&mut self, number: u64) -> Error {
        let open = self.atomic.calls.open.get_mut(&number);
        let Some(call) = open.filter(|call| !call.is_cancelled) else {
            return Error::OutcomeUnknown;
        };
        call.is_cancelled = true;
        let (may_have_executed, sent_to) = (call.may_have_executed(), call.sent_to);
        let awaits_report = call.awaits_pop_report();
        match sent_to {
            _ if awaits_report => self.ask_leader_about(number),
            None if !may_have_executed => self.fail_call(number),
            Some(leader) => drop(self.send_atomic(leader, Frame::Cancel { number })),
            None => {}
        }
        self.wake_atomic();
        let error = if may_have_executed {
            Error::OutcomeUnknown
        } else {
            Error::TryAgain(TryAgain::NoAnswer)
        };
        self.count_failure(&error);
        error
    }

    /// Cancels a call, and passes a waiting caller the error.
    fn withdraw(&mut self, number: u64, explain: impl FnOnce(Error) -> Error) {
        let Some(call) = self.atomic.calls.open.get_mut(&number) else {
            return;
        };
        let reply_to = std::mem::replace(&mut call.reply_to, ReplyTo::Nobody);
        let error = explain(self.cancel_call(number));
        if let ReplyTo::Caller(sender) = reply_to {
            // Sending fails only if the caller has dropped the call.
            let _ = sender.send(Err(error));
        }
    }

    /// Withdraws all calls because this node is leaving, and reports what is known of each to its
    /// waiting caller.
    pub(super) fn close_calls(&mut self) {
        let numbers: Vec<u64> = self.atomic.calls.open.keys().copied().collect();
        for number in numbers {
            self.withdraw(number, |error| match error {
                Error::TryAgain(_) => Error::Closed, // not executed, or the element is requeued
                error => error,
            });
        }
    }

    pub(super) fn count_failure(&mut self, error: &Error) {
        match error {
            Error::TryAgain(_) => self.stats.calls_to_try_again += 1,
            Error::OutcomeUnknown | Error::NotConfirmed { .. } => {
                self.stats.calls_of_unknown_outcome += 1;
            }
            _ => {}
        }
    }

    /// Writes an operation that tells peers which stored replies are no longer needed. Runs in
    /// each gossip round.
    pub(super) fn announce_ended_calls(&mut self, now: WallMs) {
        let (round, calls) = (self.uptime.round(), &mut self.atomic.calls);
        let ended = calls.ended_through.saturating_sub(calls.announced_through);
        let is_due = round >= calls.next_announcement_round || ended >= MAX_UNANNOUNCED_CALLS;
        if calls.has_remote_reply && ended > 0 && is_due {
            calls.next_announcement_round = round + ANNOUNCEMENT_ROUNDS;
            calls.announced_through = calls.ended_through;
            calls.has_remote_reply = !calls.open.is_empty();
            let through = calls.ended_through;
            self.replica.commit(now, Action::ResultsAcked { through });
        }
    }

    /// Handles a switch to a new origin. Calls sent under the old one fail, and elements popped for
    /// them are requeued.
    pub(crate) fn abandon_calls(&mut self, old: Origin, now: WallMs) {
        let sent = self
            .atomic
            .calls
            .open
            .iter()
            .filter(|(_, call)| !call.tried_leaders.is_empty());
        let numbers: Vec<u64> = sent.map(|(number, _)| *number).collect();
        for number in numbers {
            self.fail_call(number);
        }
        // The other calls are sent under the new origin, whose sequence numbers start again.
        let seq = self.origins.applied(old);
        if seq > 0 && !self.atomic.calls.open.is_empty() {
            self.replica.depend_on(Dot { origin: old, seq });
            let (after, needs) = self.call_dependencies();
            for call in self.atomic.calls.open.values_mut() {
                (call.after, call.needs) = (after, needs.clone());
            }
        }
        self.atomic.calls.previous_origins.insert(old);
        self.atomic.calls.announced_through = self.atomic.calls.ended_through;
        self.atomic.queue.drop_caller(old);
        self.remove_waiters_of(old, now);
        self.forget_registrations_at(old);
        self.register_blocking_pops();
        self.wake_atomic();
    }
}
