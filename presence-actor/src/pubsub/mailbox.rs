//! The bounded queue between the state and a subscriber or watcher.
//!
//! It is limited in both events and bytes. If the receiver is slow, the oldest events are dropped
//! and counted, so that it never blocks the writer, the node or another receiver.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use crate::limits::MAX_MAILBOX_BYTES;

/// An event type that can represent a gap.
pub trait MailboxEvent {
    /// The event that reports `missed` dropped events.
    fn gap(missed: u64) -> Self;

    /// The bytes of the values that it holds.
    fn bytes(&self) -> usize;
}

#[derive(Debug)]
struct Queue<E> {
    events: VecDeque<E>,
    /// The total bytes of `events`.
    bytes: usize,
    missed: u64,
    closed: bool,
    waker: Option<Waker>,
}

impl<E: MailboxEvent> Queue<E> {
    #[inline]
    fn push(&mut self, event: E) {
        self.bytes += event.bytes();
        self.events.push_back(event);
    }

    #[inline]
    fn pop(&mut self) -> Option<E> {
        let event = self.events.pop_front()?;
        self.bytes -= event.bytes();
        Some(event)
    }
}

/// A listener's queue.
#[derive(Debug)]
pub struct Mailbox<E> {
    queue: Mutex<Queue<E>>,
    capacity: usize,
}

impl<E: MailboxEvent> Mailbox<E> {
    /// A queue of at most `capacity` events.
    pub fn new(capacity: usize) -> Self {
        let queue = Queue {
            events: VecDeque::new(),
            bytes: 0,
            missed: 0,
            closed: false,
            waker: None,
        };
        Self {
            queue: Mutex::new(queue),
            capacity: capacity.max(1),
        }
    }

    /// Adds an event, and returns how many older ones were dropped. An empty queue accepts an event
    /// of any size.
    #[inline]
    pub fn push(&self, event: E) -> usize {
        let mut queue = self.queue.lock();
        let bytes = event.bytes();
        let mut dropped = 0;
        while queue.events.len() >= self.capacity || queue.bytes + bytes > MAX_MAILBOX_BYTES {
            if queue.pop().is_none() {
                break;
            }
            dropped += 1;
        }
        queue.missed += dropped as u64;
        queue.push(event);
        let waker = queue.waker.take();
        drop(queue);
        if let Some(waker) = waker {
            waker.wake();
        }
        dropped
    }

    /// Adds an event only if the queue is empty and no gap is pending.
    pub fn push_if_idle(&self, event: E) {
        let mut queue = self.queue.lock();
        if queue.events.is_empty() && queue.missed == 0 {
            queue.push(event);
            let waker = queue.waker.take();
            drop(queue);
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// Drops the queued events and `count` later ones, which leaves one gap. Returns how many were
    /// dropped.
    pub(crate) fn skip(&self, count: usize) -> usize {
        let mut queue = self.queue.lock();
        let dropped = queue.events.len() + count;
        queue.events.clear();
        queue.bytes = 0;
        queue.missed += dropped as u64;
        let waker = queue.waker.take();
        drop(queue);
        if let Some(waker) = waker {
            waker.wake();
        }
        dropped
    }

    /// Discards the queued events and any pending gap.
    pub fn clear(&self) {
        let mut queue = self.queue.lock();
        queue.events.clear();
        queue.bytes = 0;
        queue.missed = 0;
    }

    /// Frees spare capacity, except for a few events.
    pub(crate) fn shrink(&self) {
        const KEPT_EVENTS: usize = 16;
        self.queue.lock().events.shrink_to(KEPT_EVENTS);
    }

    /// Closes the queue. Events that are already queued are still delivered.
    pub fn close(&self) {
        let mut queue = self.queue.lock();
        queue.closed = true;
        if let Some(waker) = queue.waker.take() {
            waker.wake();
        }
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
            return Poll::Ready(Some(event));
        }
        if queue.closed {
            return Poll::Ready(None);
        }
        if queue
            .waker
            .as_ref()
            .is_none_or(|waker| !waker.will_wake(context.waker()))
        {
            queue.waker = Some(context.waker().clone());
        }
        Poll::Pending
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
