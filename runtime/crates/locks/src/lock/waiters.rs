//! The local waiters of a lock, which share one entry in its [queue](crate::wait_queue).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::platform::executor::{sleep, timeout};
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_presence::Error;
use parking_lot::Mutex;

use super::grant::{Caller, GrantSender};
use super::{Lock, final_outcome, lock_key, queue_key, seems_free};
use crate::lease::Leases;
use crate::wait_queue::{HeadProbe, QueueEntry, WaitQueue, Wakeups};

/// How long the waiters that are still polled get to enqueue again, before the lock passes on.
const REQUEUE_TIME: Duration = Duration::from_millis(50);

/// This node's waiters for one lock. One task on the node's thread acquires the lock for them, so
/// a caller whose thread is blocked does not stop the queue before its turn.
pub(super) struct Waiters {
    leases: Arc<Leases>,
    name: String,
    queue: WaitQueue,
    tickets: Mutex<Tickets>,
}

#[derive(Default)]
struct Tickets {
    waiting: BTreeMap<u64, GrantSender>,
    /// The highest ticket taken so far.
    last: u64,
    has_task: bool,
}

/// Removes a waiter when its future is dropped.
struct TicketGuard<'a>(&'a Waiters, u64);

impl Waiters {
    pub(super) fn new(leases: &Arc<Leases>, name: &str) -> Self {
        Self {
            leases: Arc::clone(leases),
            name: name.to_owned(),
            queue: WaitQueue::new(leases, queue_key(name)),
            tickets: Mutex::default(),
        }
    }

    pub(super) async fn wait(self: &Arc<Self>, mut caller: Caller) -> Result<Lock, Error> {
        let ticket = self.take_ticket();
        let _guard = TicketGuard(self, ticket);
        let waiting = async {
            loop {
                let (sender, receiver) = caller.channel();
                self.enqueue(ticket, sender);
                if let Ok(reply) = receiver.await
                    && let Some(lock) = reply?.and_then(|grant| caller.claim(&grant))
                {
                    return Ok(lock);
                }
            }
        };
        let outcome = self.leases.leaving.run_until_cancelled(waiting).await;
        outcome.unwrap_or(Err(Error::Closed))
    }

    fn take_ticket(&self) -> u64 {
        let mut tickets = self.tickets.lock();
        tickets.last = self.queue.next_ticket().max(tickets.last + 1);
        tickets.last
    }

    fn enqueue(self: &Arc<Self>, ticket: u64, sender: GrantSender) {
        let mut tickets = self.tickets.lock();
        tickets.waiting.insert(ticket, sender);
        self.publish(&tickets);
        if !std::mem::replace(&mut tickets.has_task, true) {
            let waiters = Arc::clone(self);
            let node_thread = &self.leases.node_thread;
            node_thread.spawn(async move || waiters.serve().await);
        }
    }

    /// Hands the lock to each waiter in its turn, until none is left.
    async fn serve(&self) {
        let leases = &self.leases;
        let keys = [lock_key(&self.name), queue_key(&self.name)];
        let mut wakeups = Wakeups::new(&leases.store, &[&keys[0], &keys[1]]);
        let mut probe = HeadProbe::default();
        let mut backoff = RETRY_BACKOFF;
        while let Some(ticket) = self.oldest_ticket() {
            let is_waiting = |entry: &QueueEntry| leases.is_lease_visible(&entry.term);
            if let Some(head) = self.queue.ahead_of(ticket).filter(is_waiting).min() {
                if seems_free(leases, &self.name) {
                    // A caller's thread must not change the entry while the probe rewrites it.
                    let _tickets = self.tickets.lock();
                    probe.observe(&self.queue, head);
                }
            } else if let Some(term) = leases.term() {
                let attempt = Lock::take_if_free(leases, term, &self.name).await;
                if matches!(attempt, Ok(None)) && seems_free(leases, &self.name) {
                    // The release is on its way to the leader, and its arrival wakes nobody here.
                    let _ = timeout(backoff.next_span(), wakeups.wait()).await;
                    continue;
                }
                backoff.reset();
                if let Some(outcome) = final_outcome(attempt)
                    && let Some(sender) = self.remove(ticket)
                {
                    if let Some(_unclaimed) = sender.send(outcome.map(Some)).await {
                        self.drop_unpolled_waiters().await;
                    }
                    continue;
                }
            }
            wakeups.wait().await;
        }
    }

    /// Makes all waiters enqueue again with their tickets, so that the many callers of one blocked
    /// thread delay the queue only once.
    async fn drop_unpolled_waiters(&self) {
        let waiting = std::mem::take(&mut self.tickets.lock().waiting);
        drop(waiting);
        sleep(REQUEUE_TIME).await;
    }

    /// Returns the oldest ticket. If there is none, the next waiter starts a new task.
    fn oldest_ticket(&self) -> Option<u64> {
        let mut tickets = self.tickets.lock();
        // The node may have begun a new term.
        self.publish(&tickets);
        tickets.has_task = !tickets.waiting.is_empty();
        tickets.waiting.keys().next().copied()
    }

    fn remove(&self, ticket: u64) -> Option<GrantSender> {
        let mut tickets = self.tickets.lock();
        let sender = tickets.waiting.remove(&ticket)?;
        self.publish(&tickets);
        Some(sender)
    }

    fn publish(&self, tickets: &Tickets) {
        let Some(first) = tickets.waiting.keys().next() else {
            return self.queue.withdraw();
        };
        let term = self.leases.term();
        let term = term.as_ref().map_or("", |term| &term.name);
        self.queue.publish(*first, tickets.last, term);
    }
}

impl Drop for TicketGuard<'_> {
    fn drop(&mut self) {
        self.0.remove(self.1);
    }
}
