//! Allocation of session numbers.
//!
//! A number is part of every ephemeral entry, so it has only 32 bits, and a busy node uses them up
//! within months. Invariant: a number is reused only after it has been released.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// Hands out the numbers of a range in a cycle, skipping those that are in use.
#[derive(Debug)]
pub struct SessionNumbers {
    range: RangeInclusive<u32>,
    next: u32,
    in_use: BTreeSet<u32>,
}

impl SessionNumbers {
    /// `range` must have more numbers than there can be sessions in memory.
    pub fn new(range: RangeInclusive<u32>) -> Self {
        Self {
            next: *range.start(),
            range,
            in_use: BTreeSet::new(),
        }
    }

    /// Returns a number that is not in use.
    pub fn allocate(&mut self) -> u32 {
        loop {
            let number = self.next;
            self.next = if number == *self.range.end() {
                *self.range.start()
            } else {
                number + 1
            };
            if self.in_use.insert(number) {
                return number;
            }
        }
    }

    /// Makes a number available again. Its session must have no entries or subscriptions left.
    pub fn release(&mut self, number: u32) {
        self.in_use.remove(&number);
    }

    /// Continues with the last number of the range, as if all others had been used.
    #[cfg(test)]
    pub(crate) fn skip_to_end(&mut self) {
        self.next = *self.range.end();
    }
}
