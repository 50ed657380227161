//! A node's queues of requests for seats on Redis.
//!
//! A roster has a queue exactly while a task serves it, so no request is left without an answer.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use headcount_presence::internal::Login;
use headcount_presence::{Error, Result, Tracked};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A seat, or `None` if the roster is full.
pub(super) type Decision = Result<Option<Tracked>>;

#[derive(Default)]
pub(super) struct Queues(Arc<Mutex<Waiting>>);

#[derive(Default)]
struct Waiting {
    /// Each roster's waiters, by ticket.
    rosters: BTreeMap<String, BTreeMap<u64, Waiter>>,
    last_ticket: u64,
}

pub(super) struct Request {
    pub(super) key: Arc<str>,
    pub(super) meta: Bytes,
    pub(super) limit: usize,
    pub(super) login: Login,
}

pub(super) struct Waiter {
    pub(super) request: Request,
    since: Instant,
    caller: oneshot::Sender<Decision>,
}

/// A task's access to the queue that it serves. Dropping it fails the remaining requests.
pub(super) struct Queue {
    waiting: Arc<Mutex<Waiting>>,
    pub(super) roster: String,
    is_closed: bool,
}

/// Withdraws a request when its caller's future is dropped.
struct TicketGuard<'a> {
    waiting: &'a Mutex<Waiting>,
    roster: &'a str,
    ticket: u64,
}

impl Queues {
    /// Queues a request and waits for its decision. Calls `start_task` if the roster has no task.
    pub(super) async fn wait(
        &self,
        roster: &str,
        request: Request,
        start_task: impl FnOnce(Queue),
    ) -> Decision {
        let (caller, decision) = oneshot::channel();
        let waiter = Waiter {
            request,
            since: Instant::now(),
            caller,
        };
        let (ticket, has_task) = self.0.lock().push(roster, waiter);
        let _ticket = TicketGuard {
            waiting: &self.0,
            roster,
            ticket,
        };
        if !has_task {
            start_task(Queue {
                waiting: Arc::clone(&self.0),
                roster: roster.to_owned(),
                is_closed: false,
            });
        }
        decision.await.unwrap_or(Err(Error::Closed))
    }
}

impl Waiting {
    /// Returns the waiter's ticket, and whether the roster already had a queue.
    fn push(&mut self, roster: &str, waiter: Waiter) -> (u64, bool) {
        let had_queue = self.rosters.contains_key(roster);
        self.last_ticket += 1;
        let waiters = self.rosters.entry(roster.to_owned()).or_default();
        waiters.insert(self.last_ticket, waiter);
        (self.last_ticket, had_queue)
    }

    fn remove(&mut self, roster: &str, ticket: u64) -> Option<Waiter> {
        self.rosters.get_mut(roster)?.remove(&ticket)
    }
}

impl Waiter {
    /// If the caller is gone, this frees the seat.
    pub(super) fn answer(self, decision: Decision) {
        drop(self.caller.send(decision));
    }
}

impl Queue {
    /// Returns whether nobody waits. The task must then end, because the next caller starts another.
    pub(super) fn close_if_empty(&mut self) -> bool {
        let rosters = &mut self.waiting.lock().rosters;
        self.is_closed = rosters.get(&self.roster).is_none_or(BTreeMap::is_empty);
        if self.is_closed {
            rosters.remove(&self.roster);
        }
        self.is_closed
    }

    /// Takes the oldest waiter, if it meets the condition.
    pub(super) fn pop_if(&self, condition: impl FnOnce(&Waiter) -> bool) -> Option<Waiter> {
        let mut waiting = self.waiting.lock();
        let oldest = waiting.rosters.get_mut(&self.roster)?.first_entry()?;
        condition(oldest.get()).then(|| oldest.remove())
    }

    /// Fails the requests that were queued at or before `cutoff`.
    pub(super) fn fail_until(&self, cutoff: Instant, error: &Error) {
        while let Some(waiter) = self.pop_if(|it| it.since <= cutoff) {
            waiter.answer(Err(error.clone()));
        }
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        if !self.is_closed {
            // They wake their callers, so they are dropped after the mutex is unlocked.
            let _waiters = self.waiting.lock().rosters.remove(&self.roster);
        }
    }
}

impl Drop for TicketGuard<'_> {
    fn drop(&mut self) {
        let _waiter = self.waiting.lock().remove(self.roster, self.ticket);
    }
}
