//! The memory budget that all subscriber queues of a node share.
//!
//! A queue is charged for its slots and for the payloads that it alone holds. A payload with
//! several recipients is charged once, until the last of them has taken it. Beyond the limit, the
//! queues that have been behind for longest are emptied, so stalled subscribers cannot cost a
//! healthy one a message. Invariant: the charges exceed the limit by at most one push for each
//! thread.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// The bytes that the allocator and the reference count add to a payload.
pub(super) const PAYLOAD_OVERHEAD_BYTES: usize = 48;

/// A queue that the budget can empty.
pub(super) trait Evictable: Debug + Send + Sync {
    /// The budget's [clock](QueueBudget::clock) when its receiver had last taken everything, or
    /// `None` if that is still so.
    fn behind_since(&self) -> Option<u64>;

    /// Replaces all events by a gap, and frees their memory. Returns their number.
    fn evict(&self) -> usize;
}

/// The memory budget of a node's subscriber queues.
#[derive(Debug)]
pub struct QueueBudget {
    limit_bytes: usize,
    used_bytes: AtomicUsize,
    clock: AtomicU64,
    queues: Mutex<BTreeMap<u64, Weak<dyn Evictable>>>,
    last_queue_id: AtomicU64,
}

/// The charge for a payload that several queues hold. It ends with its last clone.
#[derive(Debug, Clone)]
pub struct SharedCharge {
    _payload: Arc<PayloadCharge>,
}

#[derive(Debug)]
struct PayloadCharge {
    budget: Arc<QueueBudget>,
    bytes: usize,
}

impl QueueBudget {
    /// A budget of this many bytes.
    pub fn new(limit_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            limit_bytes,
            used_bytes: AtomicUsize::new(0),
            clock: AtomicU64::new(0),
            queues: Mutex::default(),
            last_queue_id: AtomicU64::new(0),
        })
    }

    /// Charges a payload that is about to be pushed to several queues.
    pub fn share(self: &Arc<Self>, bytes: usize) -> SharedCharge {
        // A payload beyond the limit would otherwise evict itself from each recipient in turn.
        let bytes = (bytes + PAYLOAD_OVERHEAD_BYTES).min(self.limit_bytes / 2);
        self.change_charge(0, bytes);
        let budget = Arc::clone(self);
        SharedCharge {
            _payload: Arc::new(PayloadCharge { budget, bytes }),
        }
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// A logical clock that advances whenever a charge grows.
    pub(super) fn clock(&self) -> u64 {
        self.clock.load(Ordering::Relaxed)
    }

    pub(super) fn change_charge(&self, old: usize, new: usize) {
        if new > old {
            self.used_bytes.fetch_add(new - old, Ordering::Relaxed);
            self.clock.fetch_add(1, Ordering::Relaxed);
        } else {
            self.used_bytes.fetch_sub(old - new, Ordering::Relaxed);
        }
    }

    pub(super) fn register(&self, queue: Weak<dyn Evictable>) -> u64 {
        let id = self.last_queue_id.fetch_add(1, Ordering::Relaxed);
        self.queues.lock().insert(id, queue);
        id
    }

    pub(super) fn unregister(&self, id: u64) {
        self.queues.lock().remove(&id);
    }

    /// Evicts queues if the limit is exceeded, and returns the number of dropped events. The caller
    /// must not hold the lock of a queue.
    #[inline]
    pub(super) fn make_room(&self) -> usize {
        if self.used_bytes() > self.limit_bytes {
            self.evict()
        } else {
            0
        }
    }

    /// Frees a quarter of the budget, so that the scan of all queues is rare.
    #[cold]
    fn evict(&self) -> usize {
        let mut queues: Vec<_> = (self.queues.lock().values())
            .filter_map(Weak::upgrade)
            .collect();
        // Idle queues come first: they lose only spare capacity.
        queues.sort_by_cached_key(|queue| queue.behind_since());
        let target_bytes = self.limit_bytes / 4 * 3;
        let victims = queues
            .iter()
            .take_while(|_| self.used_bytes() > target_bytes);
        victims.map(|queue| queue.evict()).sum()
    }
}

impl Drop for PayloadCharge {
    fn drop(&mut self) {
        self.budget.change_charge(self.bytes, 0);
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use bytes::Bytes;

    use super::*;
    use crate::pubsub::{Event, Mailbox};

    const LIMIT: usize = 8 * 1024 * 1024;

    fn message(bytes: usize) -> Event {
        Event::Message {
            topic: Bytes::new(),
            pattern: None,
            payload: vec![0; bytes].into(),
        }
    }

    fn mailboxes(count: usize, budget: &Arc<QueueBudget>) -> Vec<Arc<Mailbox<Event>>> {
        let mailbox = |_| Mailbox::with_budget(65_536, budget);
        (0..count).map(mailbox).collect()
    }

    /// Empties a queue. Returns the number of messages in it, and the number reported as missed.
    fn read(mailbox: &Mailbox<Event>) -> (u64, u64) {
        let (mut messages, mut missed) = (0, 0);
        let mut context = Context::from_waker(Waker::noop());
        while let Poll::Ready(Some(event)) = mailbox.poll_next(&mut context) {
            match event {
                Event::Message { .. } => messages += 1,
                Event::Gap { missed: count } => missed += count.unwrap(),
            }
        }
        (messages, missed)
    }

    #[test]
    fn stalled_subscribers_stay_within_the_budget_and_cost_a_healthy_one_nothing() {
        let budget = QueueBudget::new(LIMIT);
        let (healthy, stalled) = (mailboxes(1, &budget), mailboxes(1000, &budget));
        for _ in 0..300 {
            for mailbox in &stalled {
                mailbox.push(message(0));
            }
            assert!(budget.used_bytes() < LIMIT + LIMIT / 100);
        }
        for _ in 0..20_000 {
            healthy[0].push(message(20));
        }
        assert_eq!(read(&healthy[0]), (20_000, 0));
        let counts: Vec<_> = stalled.iter().map(|it| read(it)).collect();
        assert!(counts.iter().all(|(read, missed)| read + missed == 300));
        assert!(counts.iter().any(|(_, missed)| *missed > 0));
        drop((healthy, stalled));
        assert_eq!(budget.used_bytes(), 0);
        assert!(budget.queues.lock().is_empty());
    }

    #[test]
    fn a_payload_with_many_recipients_is_charged_once() {
        let budget = QueueBudget::new(LIMIT);
        let recipients = mailboxes(100, &budget);
        for _ in 0..4 {
            let (event, charge) = (message(LIMIT / 8), budget.share(LIMIT / 8));
            for mailbox in &recipients {
                mailbox.push_shared(event.clone(), &charge);
            }
        }
        assert!(recipients[1..].iter().all(|it| read(it) == (4, 0)));
        assert!(budget.used_bytes() >= LIMIT / 2, "one still holds them");
        assert_eq!(read(&recipients[0]), (4, 0));
        assert_eq!(budget.used_bytes(), 0);
    }

    #[test]
    fn threads_that_push_and_read_at_once_account_for_every_message() {
        let budget = QueueBudget::new(64 * 1024);
        std::thread::scope(|scope| {
            for mailbox in mailboxes(4, &budget) {
                scope.spawn(move || {
                    for _ in 0..50 {
                        (0..200).for_each(|_| _ = mailbox.push(message(500)));
                        let (messages, missed) = read(&mailbox);
                        assert_eq!(messages + missed, 200);
                    }
                });
            }
        });
        assert_eq!(budget.used_bytes(), 0);
    }
}
