//! The writes of rosters that wait to be sent, in the order of their calls. It performs no IO.
//!
//! A write names a session rather than its content, so one that has failed can simply be queued again.
//! Repairs fill the room that calls leave in a batch, and requests for seats and changes of info wait for their end.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use headcount_presence::Error;
use headcount_presence::internal::StoredRef;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::keys::Subject;
use super::operation::{Operation, Outcome, Reply};
use super::own_sessions::{Moment, OwnSessions, micros};
use crate::background_writes::PendingWrite;
use crate::connections::command_connection::ReconnectBackoff;
use crate::error::RedisFault;

/// A script blocks Redis, for about two milliseconds with this many operations.
const OPERATIONS_PER_BATCH: usize = 128;

/// A batch takes no further operation once it has this size.
const BYTES_PER_BATCH: usize = 256 * 1024;

/// How long Redis keeps the two kinds of order, as in `records.lua`.
const KICK_LIFETIME: Duration = Duration::from_hours(1);
const QUIT_LIFETIME: Duration = Duration::from_mins(10);

#[derive(Debug, Default)]
pub(super) struct Outbox {
    pub(super) sessions: OwnSessions,
    queue: VecDeque<Write>,
    /// The writes that wait until the rosters have settled.
    held: VecDeque<Write>,
    pub(super) settles_at: Option<Instant>,
    /// Removals of what old data has brought back, and orders that it lacks. They precede `restores`.
    pub(super) cleanups: VecDeque<Operation>,
    restores: VecDeque<StoredRef>,
    /// The sessions whose last write Redis has refused, and when they are tried again.
    refused: BTreeSet<StoredRef>,
    retry: Option<(Instant, ReconnectBackoff)>,
    /// The orders that this process has given, each with the end of its lifetime.
    orders: Vec<(Instant, Operation)>,
    pub(super) is_closed: bool,
}

#[derive(Debug)]
pub(super) struct Write {
    pub(super) change: Change,
    pub(super) queued_at: Instant,
    pub(super) caller: Option<Caller>,
    /// These delay later calls, until it is sent and until it is answered.
    pub(super) unsent: Option<PendingWrite>,
    pub(super) unanswered: Option<PendingWrite>,
    pub(super) is_refused: bool,
}

/// It gets `None` if nothing had to be sent.
pub(super) type Caller = oneshot::Sender<Result<Option<Reply>, Error>>;

#[derive(Debug)]
pub(super) enum Change {
    Login(StoredRef),
    Seat(StoredRef),
    /// A caller's update, which is not repeated.
    Update(StoredRef),
    SetMeta(StoredRef),
    Synchronize(StoredRef),
    Check(StoredRef),
    /// A roster's new info.
    Info(Operation),
    /// With its reason.
    Kick(Subject, Bytes),
    /// With a reference, it applies only if that session is away.
    Quit(Subject, Option<StoredRef>),
    /// It is tried once.
    Once(Operation),
    /// It is repeated until Redis has answered it.
    Idempotent(Operation),
}

/// A write that is in flight.
#[derive(Debug)]
pub(super) struct Sent {
    pub(super) write: Write,
    pub(super) operation: Operation,
    is_departure: bool,
}

impl Outbox {
    pub(super) fn push(&mut self, write: Write) {
        if !self.is_closed {
            self.queue.push_back(write);
        }
    }

    /// Makes Redis agree with all sessions again.
    pub(super) fn restore_all(&mut self) {
        self.restores = self.sessions.references().collect();
    }

    pub(super) fn handle_loss(&mut self, now: Instant) {
        self.sessions.mark_all_lost();
        self.drop_old_orders(now);
        (self.cleanups).extend(self.orders.iter().map(|(_, order)| order.clone()));
    }

    pub(super) fn drop_old_orders(&mut self, now: Instant) {
        self.orders.retain(|(until, _)| *until > now);
    }

    pub(super) fn handle_notice(&mut self, notice: &Bytes, now: Moment) {
        if let Some(reference) = self.sessions.handle_notice(notice, now) {
            self.push(Write::new(Change::Synchronize(reference)));
        }
    }

    /// When a timer will give it more to send.
    pub(super) fn next_timer(&self) -> Option<Instant> {
        let retry_at = self.retry.as_ref().filter(|_| !self.refused.is_empty());
        let timers = [
            self.sessions.next_deadline(),
            retry_at.map(|(at, _)| *at),
            self.settles_at.filter(|_| !self.held.is_empty()),
        ];
        timers.into_iter().flatten().min()
    }

    /// Takes the next batch, which is empty if nothing can be sent.
    pub(super) fn next_batch(&mut self, now: Instant) -> Vec<Sent> {
        self.handle_timers(now);
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < OPERATIONS_PER_BATCH
            && bytes < BYTES_PER_BATCH
            && let Some(write) = self.next_write()
        {
            if let Some(sent) = self.prepare(write, now) {
                bytes += sent.operation.bytes();
                batch.push(sent);
            }
        }
        batch
    }

    fn handle_timers(&mut self, now: Instant) {
        self.settles_at.take_if(|at| *at <= now);
        while let Some(reference) = self.sessions.pop_expired(now) {
            self.push(Write::new(Change::Synchronize(reference)));
        }
        if self.retry.as_ref().is_some_and(|(at, _)| *at <= now) {
            for reference in std::mem::take(&mut self.refused) {
                self.push(Write::new(if self.sessions.is_connected(reference) {
                    Change::SetMeta(reference)
                } else {
                    Change::Synchronize(reference)
                }));
            }
        }
    }

    fn is_repaired(&self) -> bool {
        self.cleanups.is_empty() && self.restores.is_empty()
    }

    /// The operation that compares a session with Redis, unless that is known to differ.
    pub(super) fn check(&self, reference: StoredRef, now: Instant) -> Option<Operation> {
        (self.sessions.check(reference, now)).filter(|_| self.is_repaired())
    }

    fn next_write(&mut self) -> Option<Write> {
        let may_seat = self.is_repaired() && self.settles_at.is_none();
        if let Some(write) = self.held.pop_front_if(|_| may_seat) {
            return Some(write);
        }
        while let Some(write) = self.queue.pop_front() {
            if may_seat || !matches!(write.change, Change::Seat(_) | Change::Info(_)) {
                return Some(write);
            }
            self.held.push_back(Write {
                unsent: None,
                ..write
            });
        }
        let repair = self.cleanups.pop_front().map(Change::Idempotent);
        (repair.or_else(|| self.restores.pop_front().map(Change::Synchronize))).map(Write::new)
    }

    fn prepare(&mut self, mut write: Write, now: Instant) -> Option<Sent> {
        let sessions = &mut self.sessions;
        let is_withdrawn = write.caller.as_ref().is_some_and(Caller::is_closed);
        let is_departure =
            matches!(write.change, Change::Synchronize(it) if !sessions.is_connected(it));
        let operation = match &write.change {
            Change::Login(reference) | Change::Seat(reference) => sessions.login(*reference),
            Change::Update(reference) | Change::SetMeta(reference) => sessions.update(*reference),
            Change::Synchronize(reference) => sessions.synchronize(*reference, now),
            Change::Check(reference) => self.check(*reference, now),
            Change::Kick(..) | Change::Info(_) | Change::Once(_) if is_withdrawn => None,
            Change::Kick(subject, reason) => {
                Some(order("kick", subject, None, None).arg(reason.clone()))
            }
            Change::Quit(subject, dropped) => {
                Some(order("quit", subject, *dropped, None).number(micros(now - write.queued_at)))
            }
            Change::Info(operation) | Change::Once(operation) | Change::Idempotent(operation) => {
                Some(operation.clone())
            }
        };
        let Some(operation) = operation else {
            write.answer(Ok(None));
            return None;
        };
        Some(Sent {
            write,
            operation,
            is_departure,
        })
    }

    /// Records a reply. Returns the write, unless it waits for another.
    pub(super) fn handle_reply(&mut self, sent: Sent, reply: &Reply, now: Moment) -> Option<Write> {
        let write = sent.write;
        self.retry
            .take_if(|_| self.refused.is_empty() && matches!(write.change, Change::SetMeta(_)));
        match &write.change {
            Change::Login(reference) | Change::Seat(reference) => {
                self.sessions.handle_login(*reference, reply);
            }
            Change::Synchronize(reference) if sent.is_departure => {
                self.sessions.handle_departure(*reference, reply);
            }
            Change::Update(reference)
            | Change::SetMeta(reference)
            | Change::Synchronize(reference) => {
                if self.sessions.handle_restore(*reference, reply.outcome, now) {
                    self.push(Write::new(Change::Synchronize(*reference)));
                }
            }
            Change::Kick(subject, reason) => {
                let order = order("kick", subject, None, Some(reply.time)).arg(reason.clone());
                self.orders.push((now.instant + KICK_LIFETIME, order));
            }
            Change::Quit(subject, _) if reply.outcome == Outcome::Done => {
                let order = order("quit", subject, None, Some(reply.time - reply.number));
                self.orders.push((now.instant + QUIT_LIFETIME, order));
            }
            Change::Quit(..)
            | Change::Check(_)
            | Change::Info(_)
            | Change::Once(_)
            | Change::Idempotent(_) => {}
        }
        if reply.outcome == Outcome::Unsettled {
            self.settles_at = Some(now.instant + Duration::from_micros(reply.number));
            let index = (self.held).partition_point(|it| it.queued_at <= write.queued_at);
            self.held.insert(index, write);
            return None;
        }
        Some(write)
    }

    /// Redis has refused one operation. Returns whether it will be tried again.
    pub(super) fn handle_refusal(&mut self, change: &Change, now: Instant) -> bool {
        let (Change::SetMeta(reference) | Change::Synchronize(reference)) = change else {
            return false;
        };
        if self.refused.is_empty() {
            let (at, backoff) = self
                .retry
                .get_or_insert_with(|| (now, ReconnectBackoff::new()));
            *at = now + backoff.next_delay();
        }
        self.refused.insert(*reference);
        self.sessions.handle_failure(*reference);
        true
    }

    /// Whether Redis has refused a write, and none has succeeded since the last of them was repeated.
    pub(super) fn has_refusals(&self) -> bool {
        self.retry.is_some()
    }

    /// Whether the end of a session waits to be repeated, and delays no later call.
    pub(super) fn has_refused_departures(&self) -> bool {
        let is_released = |it: &Write| it.is_refused && matches!(it.change, Change::Synchronize(_));
        self.queue.iter().any(is_released)
            || self
                .refused
                .iter()
                .any(|it| !self.sessions.is_connected(*it))
    }

    /// Puts writes back at the front of the queue.
    pub(super) fn requeue(&mut self, writes: Vec<Write>) {
        for write in writes.into_iter().rev() {
            if let Change::Synchronize(reference) = write.change {
                self.sessions.handle_failure(reference);
            }
            self.queue.push_front(write);
        }
    }

    /// When the caller who has waited longest began.
    pub(super) fn oldest_call(&self) -> Option<Instant> {
        let waiting = self
            .held
            .iter()
            .chain(&self.queue)
            .filter(|it| it.caller.is_some());
        waiting.map(|it| it.queued_at).min()
    }

    /// Fails the calls that began up to `cutoff`. What must be written anyway stays queued.
    pub(super) fn fail_calls(&mut self, cutoff: Instant, error: &Error) {
        for writes in [&mut self.held, &mut self.queue] {
            writes.retain_mut(|it| it.queued_at > cutoff || it.fail(error.clone()));
        }
    }

    /// Lets later calls proceed, because Redis refuses writes and may still serve reads.
    pub(super) fn release_later_calls(&mut self) {
        for write in &mut self.queue {
            write.release_later_calls();
        }
    }

    /// Drops everything, which fails its callers.
    pub(super) fn close(&mut self) {
        *self = Self {
            is_closed: true,
            ..Self::default()
        };
    }
}

impl Write {
    pub(super) fn new(change: Change) -> Self {
        Self {
            change,
            queued_at: Instant::now(),
            caller: None,
            unsent: None,
            unanswered: None,
            is_refused: false,
        }
    }

    pub(super) fn release_later_calls(&mut self) {
        (self.unsent, self.unanswered, self.is_refused) = (None, None, true);
    }

    pub(super) fn answer(&mut self, result: Result<Option<Reply>, Error>) {
        if let Some(caller) = self.caller.take() {
            // The caller may have stopped waiting.
            drop(caller.send(result));
        }
    }

    /// Reports an error to its caller. Returns whether it must be written all the same.
    pub(super) fn fail(&mut self, error: Error) -> bool {
        self.answer(Err(error));
        match self.change {
            Change::SetMeta(_)
            | Change::Synchronize(_)
            | Change::Quit(..)
            | Change::Idempotent(_) => true,
            Change::Login(_)
            | Change::Seat(_)
            | Change::Update(_)
            | Change::Check(_)
            | Change::Info(_)
            | Change::Kick(..)
            | Change::Once(_) => false,
        }
    }
}

/// Whether a batch has failed only because this node must register again, and so has had no effect.
pub(super) fn is_stale(fault: &RedisFault) -> bool {
    fault.has_code("STALE")
}

fn order(
    action: &'static str,
    subject: &Subject,
    dropped: Option<StoredRef>,
    time: Option<u64>,
) -> Operation {
    Operation::new(action, subject, dropped).number(time)
}
