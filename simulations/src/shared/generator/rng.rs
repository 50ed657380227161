//! A seeded random number generator.
//!
//! It applies [`derive`](crate::shared::entropy::derive) to a counter instead of using a library's
//! generator, so a regression seed produces the same plan after any dependency upgrade.

use crate::shared::entropy::derive;

/// A deterministic random number generator.
#[derive(Debug, Clone)]
pub struct SeededRng {
    seed: u64,
    counter: u64,
}

impl SeededRng {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        Self { seed, counter: 0 }
    }

    /// Returns an independent generator, whose output does not depend on how often this one has
    /// been used.
    #[must_use]
    pub fn fork(&self, purpose: u64) -> Self {
        Self::new(derive(self.seed, purpose ^ 0xd1ce))
    }

    /// A number below `bound`, which must not be 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.counter += 1;
        derive(self.seed, self.counter) % bound
    }

    /// A number from `low` to `high`, inclusive.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    /// A log-uniform number from `low`, which must not be 0, to `high`: each doubling of the range
    /// is equally likely.
    pub fn spread(&mut self, low: u64, high: u64) -> u64 {
        let doublings = (high as f64 / low as f64).log2();
        let share = self.below(1 << 32) as f64 / (1_u64 << 32) as f64;
        ((low as f64 * (doublings * share).exp2()) as u64).clamp(low, high)
    }

    /// Returns true with the given probability, in percent.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// An index into a collection of this length.
    pub fn index(&mut self, length: usize) -> usize {
        self.below(length as u64) as usize
    }

    /// An element of a slice, which must not be empty.
    pub fn one<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.index(items.len())]
    }

    /// An element chosen in proportion to its weight, or `None` if all weights are 0.
    pub fn weighted<T: Copy>(&mut self, items: &[(T, u64)]) -> Option<T> {
        let sum: u64 = items.iter().map(|(_, weight)| weight).sum();
        let mut remaining = if sum == 0 {
            return None;
        } else {
            self.below(sum)
        };
        for (item, weight) in items {
            if remaining < *weight {
                return Some(*item);
            }
            remaining -= weight;
        }
        None
    }

    /// The numbers below `count`, in random order.
    pub fn shuffled(&mut self, count: usize) -> Vec<usize> {
        let mut numbers: Vec<usize> = (0..count).collect();
        for last in (1..count).rev() {
            numbers.swap(last, self.index(last + 1));
        }
        numbers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_is_determined_by_the_seed() {
        let sequence = |seed| {
            let mut rng = SeededRng::new(seed);
            (0..8).map(|_| rng.below(1000)).collect::<Vec<_>>()
        };
        assert_eq!(sequence(1), sequence(1));
        assert_ne!(sequence(1), sequence(2));
        // These numbers must never change: the plans of all regression seeds depend on them.
        assert_eq!(sequence(7)[..3], [558, 176, 589]);
    }

    #[test]
    fn values_stay_within_their_bounds() {
        let mut rng = SeededRng::new(3);
        for _ in 0..1000 {
            assert!((5..=9).contains(&rng.between(5, 9)));
            assert!((1..=60_000).contains(&rng.spread(1, 60_000)));
            assert_eq!(rng.weighted(&[('a', 0), ('b', 3)]), Some('b'));
        }
        let mut order = rng.shuffled(9);
        order.sort_unstable();
        assert_eq!(order, (0..9).collect::<Vec<_>>());
    }
}
