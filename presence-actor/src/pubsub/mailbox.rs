//! The bounded queue between the state and a subscriber or watcher.
//!
//! It is limited in both events and bytes. If the receiver is slow, the oldest events are dropped
//! and counted, so that it never blocks the writer, the node or another receiver. The queues of
//! subscribers also share a [`QueueBudget`].

use std::collections::VecDeque;
use std::fmt::Debug;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use headcount_cluster::platform::task_waker::TaskWaker;
use parking_lot::{Mutex, MutexGuard};

use super::queue_budget::{Evictable, PAYLOAD_OVERHEAD_BYTES, QueueBudget, SharedCharge};
use crate::types::limits::MAX_MAILBOX_BYTES;

/// Charges are rounded down to a multiple of this, so that most calls do not write to the budget,
/// which all threads share.
const CHARGE_STEP_BYTES: usize = 1024;

/// The most slots that a queue keeps when it has become empty.
const MAX_IDLE_SLOTS: usize = 1024;

/// An event type that can represent a gap.
pub trait MailboxEvent: Debug + Send + Sized + 'static {
    /// The event that reports `missed` dropped events.
    fn gap(missed: u64) -> Self;

    /// The bytes of the values that it holds.
    fn bytes(&self) -> usize;

    /// Drops an event that the budget has evicted. Any lock of the node may be held.
    fn discard(self) {}
}

/// A listener's queue.
#[derive(Debug)]
pub struct Mailbox<E: MailboxEvent> {
    queue: Mutex<Queue<E>>,
    capacity: usize,
    /// The budget, and this queue's id in it.
    budget: Option<(Arc<QueueBudget>, u64)>,
}

#[derive(Debug)]
struct Queue<E> {
    events: VecDeque<(E, Option<SharedCharge>)>,
    /// The total bytes of `events`.
    bytes: usize,
    /// The memory of the payloads that have no shared charge.
    unshared_bytes: usize,
    charged_bytes: usize,
    /// The budget's clock when the queue was last idle.
    behind_since: u64,
    missed: u64,
    closed: bool,
    waker: Option<TaskWaker>,
}

impl<E: MailboxEvent> Mailbox<E> {
    /// A queue of at most `capacity` events.
    pub fn new(capacity: usize) -> Self {
        let queue = Queue {
            events: VecDeque::new(),
            bytes: 0,
            unshared_bytes: 0,
            charged_bytes: 0,
            behind_since: 0,
            missed: 0,
            closed: false,
            waker: None,
        };
        Self {
            queue: Mutex::new(queue),
            capacity: capacity.max(1),
            budget: None,
        }
    }

    /// Like [`new`](Self::new), for a queue whose memory counts towards a budget.
    pub fn with_budget(capacity: usize, budget: &Arc<QueueBudget>) -> Arc<Self> {
        let mut mailbox = Self::new(capacity);
        Arc::new_cyclic(|weak: &Weak<Self>| {
            mailbox.budget = Some((Arc::clone(budget), budget.register(weak.clone())));
            mailbox
        })
    }

    /// Adds an event, and returns how many older ones were dropped, here or in other queues of the
    /// budget. An empty queue accepts an event of any size.
    #[inline]
    pub fn push(&self, event: E) -> usize {
        self.push_charged(event, None)
    }

    /// Like [`push`](Self::push), for an event whose payload other queues may hold too.
    #[inline]
    pub fn push_shared(&self, event: E, charge: &SharedCharge) -> usize {
        self.push_charged(event, Some(charge.clone()))
    }

    #[inline]
    fn push_charged(&self, event: E, charge: Option<SharedCharge>) -> usize {
        let evicted = (self.budget.as_ref()).map_or(0, |(budget, _)| budget.make_room());
        let mut queue = self.queue.lock();
        if let Some((budget, _)) = &self.budget
            && queue.is_idle()
        {
            queue.behind_since = budget.clock();
        }
        let bytes = event.bytes();
        let mut dropped = 0;
        while queue.events.len() >= self.capacity || queue.bytes + bytes > MAX_MAILBOX_BYTES {
            if queue.pop().is_none() {
                break;
            }
            dropped += 1;
        }
        queue.missed += dropped as u64;
        queue.push(event, charge);
        self.unlock_and_wake(queue);
        evicted + dropped
    }

    /// Adds an event only if the queue is empty and no gap is pending.
    pub fn push_if_idle(&self, event: E, charge: &SharedCharge) {
        let is_idle = self.queue.lock().is_idle();
        if is_idle {
            self.push_shared(event, charge);
        }
    }

    /// Drops the queued events and `count` later ones, which leaves one gap. Returns how many were
    /// dropped.
    pub(crate) fn skip(&self, count: usize) -> usize {
        let mut queue = self.queue.lock();
        let events = queue.take_all();
        let dropped = events.len() + count;
        queue.missed += dropped as u64;
        self.unlock_and_wake(queue);
        for (event, _) in events {
            event.discard();
        }
        dropped
    }

    /// Discards the queued events and any pending gap.
    pub fn clear(&self) {
        let mut queue = self.queue.lock();
        queue.take_all();
        queue.missed = 0;
        self.update_charge(&mut queue);
    }

    /// Frees spare capacity, except for a few events.
    pub(crate) fn shrink(&self) {
        const KEPT_EVENTS: usize = 16;
        let mut queue = self.queue.lock();
        queue.events.shrink_to(KEPT_EVENTS);
        self.update_charge(&mut queue);
    }

    /// Closes the queue. Events that are already queued are still delivered.
    pub fn close(&self) {
        let mut queue = self.queue.lock();
        queue.closed = true;
        self.unlock_and_wake(queue);
    }

    /// The next event. A gap comes before the events that follow it.
    #[inline]
    pub fn poll_next(&self, context: &mut Context<'_>) -> Poll<Option<E>> {
        let mut queue = self.queue.lock();
        if queue.missed > 0 {
            let missed = std::mem::take(&mut queue.missed);
            return Poll::Ready(Some(E::gap(missed)));
        }
        if let Some(event) = queue.pop() {
            if queue.events.is_empty() {
                queue.events.shrink_to(MAX_IDLE_SLOTS);
            }
            self.update_charge(&mut queue);
            return Poll::Ready(Some(event));
        }
        if queue.closed {
            return Poll::Ready(None);
        }
        TaskWaker::register(&mut queue.waker, context.waker());
        Poll::Pending
    }

    #[inline]
    fn unlock_and_wake(&self, mut queue: MutexGuard<'_, Queue<E>>) {
        self.update_charge(&mut queue);
        let waker = queue.waker.take();
        drop(queue);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    #[inline]
    fn update_charge(&self, queue: &mut Queue<E>) {
        let slot_bytes = queue.events.capacity() * size_of::<(E, Option<SharedCharge>)>();
        let bytes = (slot_bytes + queue.unshared_bytes) / CHARGE_STEP_BYTES * CHARGE_STEP_BYTES;
        if bytes != queue.charged_bytes
            && let Some((budget, _)) = &self.budget
        {
            budget.change_charge(std::mem::replace(&mut queue.charged_bytes, bytes), bytes);
        }
    }
}

impl<E: MailboxEvent> Evictable for Mailbox<E> {
    fn behind_since(&self) -> Option<u64> {
        let queue = self.queue.lock();
        (!queue.is_idle()).then_some(queue.behind_since)
    }

    fn evict(&self) -> usize {
        self.skip(0)
    }
}

impl<E: MailboxEvent> Drop for Mailbox<E> {
    fn drop(&mut self) {
        if let Some((budget, id)) = &self.budget {
            // The budget may hold the last reference, during an eviction.
            self.evict();
            budget.unregister(*id);
        }
    }
}

impl<E: MailboxEvent> Queue<E> {
    fn is_idle(&self) -> bool {
        self.events.is_empty() && self.missed == 0
    }

    #[inline]
    fn push(&mut self, event: E, charge: Option<SharedCharge>) {
        self.bytes += event.bytes();
        if charge.is_none() {
            self.unshared_bytes += event.bytes() + PAYLOAD_OVERHEAD_BYTES;
        }
        self.events.push_back((event, charge));
    }

    #[inline]
    fn pop(&mut self) -> Option<E> {
        let (event, charge) = self.events.pop_front()?;
        self.bytes -= event.bytes();
        if charge.is_none() {
            self.unshared_bytes -= event.bytes() + PAYLOAD_OVERHEAD_BYTES;
        }
        Some(event)
    }

    fn take_all(&mut self) -> VecDeque<(E, Option<SharedCharge>)> {
        self.bytes = 0;
        self.unshared_bytes = 0;
        std::mem::take(&mut self.events)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::task::noop_waker;

    use super::*;
    use crate::pubsub::Event;

    fn message(n: u8) -> Event {
        Event::Message {
            topic: Bytes::new(),
            pattern: None,
            payload: Bytes::copy_from_slice(&[n]),
        }
    }

    #[test]
    fn a_slow_subscriber_loses_the_oldest_events_and_receives_a_gap() {
        let mailbox = Mailbox::new(2);
        assert_eq!([1, 2, 3].map(|n| mailbox.push(message(n))), [0, 0, 1]);
        mailbox.close();
        let waker = noop_waker();
        let mut context = Context::from_waker(&waker);
        let mut events = Vec::new();
        while let Poll::Ready(Some(event)) = mailbox.poll_next(&mut context) {
            events.push(event);
        }
        assert_eq!(
            events,
            [Event::Gap { missed: Some(1) }, message(2), message(3)]
        );
    }

    #[test]
    fn a_queue_is_bounded_in_bytes_and_takes_one_event_of_any_size() {
        let of = |bytes| Event::Message {
            topic: Bytes::new(),
            pattern: None,
            payload: Bytes::from(vec![0; bytes]),
        };
        let mailbox = Mailbox::new(100);
        let third = of(MAX_MAILBOX_BYTES / 3);
        assert_eq!([(); 4].map(|()| mailbox.push(third.clone())), [0, 0, 0, 1]);
        assert_eq!(mailbox.push(of(MAX_MAILBOX_BYTES + 1)), 3);
        assert_eq!(mailbox.push(of(0)), 1);
    }
}
