//! The changes of a view that some stream has not read yet.
//!
//! Each stream has a position. The changes between two neighbouring positions are stored once, and
//! merged, however many streams have yet to read them.

use std::collections::BTreeMap;

use super::changes::Changes;

pub(super) struct Backlog<V>(BTreeMap<u64, Span<V>>);

/// The state of the view that a stream last reported. It must be [released](Backlog::release).
pub(super) struct Position(u64);

struct Span<V> {
    /// The number of streams at its start; at least one.
    readers: usize,
    /// Up to the next span, or to the present.
    changes: Changes<V>,
}

impl<V> Default for Backlog<V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<V: Clone + PartialEq> Backlog<V> {
    pub(super) fn push(&mut self, changes: &Changes<V>) {
        if let Some(last) = self.0.values_mut().next_back() {
            last.changes.extend(changes);
        }
    }

    /// The position after all changes so far.
    pub(super) fn acquire(&mut self) -> Position {
        let number = match self.0.last_key_value() {
            Some((last, span)) if span.changes.is_empty() => *last,
            Some((last, _)) => last + 1,
            None => 0,
        };
        let span = self.0.entry(number).or_insert_with(|| Span {
            readers: 0,
            changes: Changes::default(),
        });
        span.readers += 1;
        Position(number)
    }

    pub(super) fn since(&self, position: &Position) -> Changes<V> {
        let mut changes = Changes::default();
        for (_, span) in self.0.range(position.0..) {
            changes.extend(&span.changes);
        }
        changes
    }

    pub(super) fn release(&mut self, Position(number): Position) {
        let mut spans = self.0.range_mut(..=number).rev();
        let (_, span) = spans.next().expect("a position keeps its span");
        span.readers -= 1;
        if span.readers == 0 {
            if let Some((_, earlier)) = spans.next() {
                earlier.changes.extend(&span.changes);
            }
            self.0.remove(&number);
        }
    }
}
