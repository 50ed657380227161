//! The event queue, ordered by time and then by insertion.
//!
//! The insertion counter makes the order deterministic, which a heap alone does not for equal
//! times. Only events in the next four milliseconds are in the `near` heap. Later ones wait
//! unsorted in a timer wheel, because hundreds of nodes have hundreds of thousands of timers, and a
//! single heap took a third of the run time. Invariant: all entries up to the current slot are in
//! `near`.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

/// The base-2 logarithm of a slot's length in microseconds.
const SLOT_BITS: u32 = 12;

/// The number of slots. They span about eight seconds, which covers nearly all timers.
const SLOTS: u64 = 2_048;

/// Pending events. Times are in microseconds since the world started.
#[derive(Debug)]
pub(crate) struct EventQueue<T> {
    near: BinaryHeap<Entry<T>>,
    current_slot: u64,
    slots: Vec<Vec<Entry<T>>>,
    /// How many entries are in slots.
    waiting: usize,
    far: BinaryHeap<Entry<T>>,
    last_seq: u64,
}

#[derive(Debug)]
struct Entry<T> {
    at: u64,
    seq: u64,
    event: T,
}

impl<T> Entry<T> {
    fn slot(&self) -> u64 {
        self.at >> SLOT_BITS
    }
}

impl<T> EventQueue<T> {
    pub(crate) fn new() -> Self {
        Self {
            near: BinaryHeap::new(),
            current_slot: 0,
            slots: (0..SLOTS).map(|_| Vec::new()).collect(),
            waiting: 0,
            far: BinaryHeap::new(),
            last_seq: 0,
        }
    }

    pub(crate) fn schedule(&mut self, at: u64, event: T) {
        self.last_seq += 1;
        let entry = Entry {
            at,
            seq: self.last_seq,
            event,
        };
        let slot = entry.slot();
        if slot <= self.current_slot {
            self.near.push(entry);
        } else if slot < self.current_slot + SLOTS {
            self.slots[(slot % SLOTS) as usize].push(entry);
            self.waiting += 1;
        } else {
            self.far.push(entry);
        }
    }

    /// When the next event happens.
    pub(crate) fn next_at(&mut self) -> Option<u64> {
        while self.near.is_empty() {
            self.current_slot = match self.far.peek() {
                Some(first) if self.waiting == 0 => first.slot(),
                None if self.waiting == 0 => return None,
                Some(_) | None => self.current_slot + 1,
            };
            self.open_slot();
        }
        self.near.peek().map(|entry| entry.at)
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        self.next_at()?;
        self.near.pop().map(|entry| entry.event)
    }

    fn open_slot(&mut self) {
        let slot = &mut self.slots[(self.current_slot % SLOTS) as usize];
        self.waiting -= slot.len();
        self.near.extend(slot.drain(..));
        while self
            .far
            .peek()
            .is_some_and(|first| first.slot() <= self.current_slot)
        {
            self.near.extend(self.far.pop());
        }
    }
}

impl<T> Ord for Entry<T> {
    /// The heap gives its greatest entry first, so earlier is greater.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.seq).cmp(&(self.at, self.seq))
    }
}

impl<T> PartialOrd for Entry<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> PartialEq for Entry<T> {
    fn eq(&self, other: &Self) -> bool {
        self.seq == other.seq
    }
}

impl<T> Eq for Entry<T> {}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn simultaneous_events_pop_in_insertion_order() {
        let mut queue = EventQueue::new();
        for (at, event) in [(5, 'c'), (1, 'a'), (5, 'd'), (1, 'b'), (9, 'e')] {
            queue.schedule(at, event);
        }
        assert_eq!(queue.next_at(), Some(1));
        let order: String = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(order, "abcde");
    }

    #[test]
    fn near_and_far_events_pop_in_time_order() {
        let mut queue = EventQueue::new();
        let mut rng = SmallRng::seed_from_u64(1);
        let (mut now, mut open) = (0, 0);
        for round in 0..10_000 {
            for longest in [100, 50_000, 5_000_000, 60_000_000] {
                if round % 2 == 0 {
                    let at = now + rng.random_range(0..longest);
                    queue.schedule(at, at);
                    open += 1;
                }
            }
            let at = queue.next_at().unwrap();
            assert!(at >= now);
            assert_eq!(queue.pop(), Some(at));
            (now, open) = (at, open - 1);
        }
        let rest: Vec<u64> = std::iter::from_fn(|| queue.pop()).collect();
        assert!(rest.is_sorted() && rest.len() == open);
        assert_eq!(queue.next_at(), None);
    }
}
