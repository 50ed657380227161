//! Decisions that follow from a seed.
//!
//! Counted draws of [`derive`](crate::entropy::derive) and no generator of a library, so that a seed that once found a
//! bug means the same plan after every upgrade of a dependency.

use crate::entropy::derive;

/// Dice that fall as their seed wants.
#[derive(Debug, Clone)]
pub struct Dice {
    seed: u64,
    thrown: u64,
}

impl Dice {
    /// Dice of a seed.
    pub fn new(seed: u64) -> Self {
        Self { seed, thrown: 0 }
    }

    /// Other dice, whose throws do not depend on how often these are thrown.
    #[must_use]
    pub fn fork(&self, purpose: u64) -> Self {
        Self::new(derive(self.seed, purpose ^ 0xd1ce))
    }

    /// A number below `bound`, which is not 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.thrown += 1;
        derive(self.seed, self.thrown) % bound
    }

    /// A number from `low` to `high`, both included.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    /// A number from `low`, which is not 0, to `high`, small ones as likely as large ones: each doubling has the same
    /// chance.
    pub fn spread(&mut self, low: u64, high: u64) -> u64 {
        let doublings = (high as f64 / low as f64).log2();
        let share = self.below(1 << 32) as f64 / (1_u64 << 32) as f64;
        ((low as f64 * (doublings * share).exp2()) as u64).clamp(low, high)
    }

    /// Yes in so many of a hundred cases.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// An index into something of this length.
    pub fn index(&mut self, length: usize) -> usize {
        self.below(length as u64) as usize
    }

    /// One of several, which are not none.
    pub fn one<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.index(of.len())]
    }

    /// One of several, each as likely as its weight says; `None` when all weights are 0.
    pub fn weighted<T: Copy>(&mut self, of: &[(T, u64)]) -> Option<T> {
        let sum: u64 = of.iter().map(|(_, weight)| weight).sum();
        let mut left = if sum == 0 { return None } else { self.below(sum) };
        for (one, weight) in of {
            if left < *weight {
                return Some(*one);
            }
            left -= weight;
        }
        None
    }

    /// The numbers below `count` in some order.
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
    fn a_seed_always_throws_the_same_and_another_seed_something_else() {
        let throws = |seed| {
            let mut dice = Dice::new(seed);
            (0..8).map(|_| dice.below(1000)).collect::<Vec<_>>()
        };
        assert_eq!(throws(1), throws(1));
        assert_ne!(throws(1), throws(2));
        // Fixed for ever: a change of these numbers changes what every noted seed means.
        assert_eq!(throws(7)[..3], [558, 176, 589]);
    }

    #[test]
    fn bounds_are_kept() {
        let mut dice = Dice::new(3);
        for _ in 0..1000 {
            assert!((5..=9).contains(&dice.between(5, 9)));
            assert!((1..=60_000).contains(&dice.spread(1, 60_000)));
            assert_eq!(dice.weighted(&[('a', 0), ('b', 3)]), Some('b'));
        }
        let mut order = dice.shuffled(9);
        order.sort_unstable();
        assert_eq!(order, (0..9).collect::<Vec<_>>());
    }
}
