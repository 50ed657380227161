//! Hot key and topic detection: the most frequently written keys and most frequently published
//! topics.
//!
//! Names are sampled at a rate that decreases within each gossip round, and each sample is weighted
//! by the number of names skipped. A name that is skipped costs only one subtraction, which matters
//! on a node that writes millions of entries a second. Counts from earlier rounds decay, so the
//! result estimates the current rate.

use std::time::Duration;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::collections::blob::Blob;

/// The number of names tracked. Beyond it a new name replaces the rarest and inherits its count
/// (the Space-Saving algorithm), so that no frequent name is missed.
const MAX_NAMES: usize = 64;

/// Readers report one of this many reads, because each report takes a lock.
pub const READS_PER_SAMPLE: u32 = 32;

/// The number of samples after which the sampling rate is halved.
const SAMPLES_PER_HALVING: u32 = 64;

/// The decay factor applied to counts after each round.
const DECAY: f64 = 0.95;

/// Counts below this are forgotten.
const MIN_COUNT: f64 = 0.1;

#[derive(Debug)]
pub(crate) struct HotNames {
    /// Names to skip before the next sample.
    skip: u32,
    samples: u32,
    /// The number of names that one sample represents.
    weight: u32,
    counts: Vec<(Blob, f64)>,
    /// Randomizes the skips, because names may arrive in a periodic pattern.
    rng: SmallRng,
}

impl Default for HotNames {
    fn default() -> Self {
        Self {
            skip: 0,
            samples: 0,
            weight: 1,
            counts: Vec::new(),
            rng: SmallRng::seed_from_u64(0),
        }
    }
}

impl HotNames {
    /// Counts one occurrence of a name.
    #[inline]
    pub(crate) fn record(&mut self, name: &[u8]) {
        if self.skip > 0 {
            self.skip -= 1;
        } else {
            self.sample(name);
        }
    }

    #[cold]
    fn sample(&mut self, name: &[u8]) {
        let weight = f64::from(self.weight);
        if let Some((_, count)) = self.counts.iter_mut().find(|(known, _)| known.equals(name)) {
            *count += weight;
        } else if self.counts.len() < MAX_NAMES {
            self.counts.push((name.into(), weight));
        } else if let Some((rarest, count)) =
            self.counts.iter_mut().min_by(|a, b| a.1.total_cmp(&b.1))
        {
            rarest.assign(name);
            *count += weight;
        }
        self.samples += 1;
        if self.samples.is_multiple_of(SAMPLES_PER_HALVING) {
            self.weight = self.weight.saturating_mul(2).min(1 << 16);
        }
        self.skip = self.rng.random_range(0..2 * self.weight - 1);
    }

    /// A round ends.
    pub(crate) fn end_round(&mut self) {
        (self.skip, self.samples, self.weight) = (0, 0, 1);
        self.counts.retain_mut(|(_, count)| {
            *count *= DECAY;
            *count >= MIN_COUNT
        });
    }

    /// The `limit` most frequent names, with their estimated rates per second.
    pub(crate) fn top(&self, limit: usize, round: Duration) -> Vec<(Bytes, f64)> {
        let mut counts: Vec<&(Blob, f64)> = self.counts.iter().collect();
        counts.sort_by(|a, b| b.1.total_cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        // In a steady state, a count is the sum of a geometric series of per-round additions.
        let rate =
            |count: f64| count * (1.0 - DECAY) / DECAY / round.as_secs_f64().max(f64::MIN_POSITIVE);
        counts
            .into_iter()
            .take(limit)
            .map(|(name, count)| (name.to_bytes(), rate(*count)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Duration = Duration::from_millis(200);

    /// The estimated rates after each name occurs `times` in every round, in a periodic pattern.
    fn rates_after(rounds: usize, names: &[(&str, usize)]) -> Vec<(Bytes, f64)> {
        let mut hot_names = HotNames::default();
        for _ in 0..rounds {
            let most = names.iter().map(|(_, times)| *times).max().unwrap();
            for turn in 0..most {
                names
                    .iter()
                    .filter(|(_, times)| turn < *times)
                    .for_each(|(name, _)| hot_names.record(name.as_bytes()));
            }
            hot_names.end_round();
        }
        hot_names.top(10, ROUND)
    }

    #[test]
    fn estimated_rates_match_the_actual_rates() {
        let rates = rates_after(200, &[("often", 20), ("sometimes", 5), ("rarely", 1)]);
        for ((name, rate), (expected, times)) in
            rates
                .iter()
                .zip([("often", 100.0), ("sometimes", 25.0), ("rarely", 5.0)])
        {
            assert_eq!(name, expected);
            assert!((rate / times - 1.0).abs() < 0.01, "{name:?}: {rate}");
        }
    }

    #[test]
    fn high_rates_in_a_periodic_pattern_are_estimated_by_sampling() {
        let rates = rates_after(
            100,
            &[("a", 20_000), ("b", 20_000), ("c", 10_000), ("d", 100)],
        );
        assert_eq!(rates[2].0, "c");
        for ((name, rate), expected) in rates.iter().zip([100_000.0, 100_000.0, 50_000.0]) {
            assert!((rate / expected - 1.0).abs() < 0.2, "{name:?}: {rate}");
        }
    }

    #[test]
    fn a_frequent_name_is_found_among_many_rare_ones() {
        let mut hot_names = HotNames::default();
        for n in 0..100_000_u32 {
            hot_names.record(if n % 10 == 0 { b"often" } else { b"" });
            hot_names.record(&n.to_le_bytes());
            if n % 1000 == 0 {
                hot_names.end_round();
            }
        }
        let names: Vec<Bytes> = hot_names
            .top(2, ROUND)
            .into_iter()
            .map(|(name, _)| name)
            .collect();
        assert_eq!(names, ["", "often"]);
        assert!(hot_names.counts.len() <= MAX_NAMES);
    }

    #[test]
    fn an_idle_name_decays_and_is_dropped() {
        let mut hot_names = HotNames::default();
        hot_names.record(b"once");
        (0..50).for_each(|_| hot_names.end_round());
        assert_eq!(hot_names.top(10, ROUND), []);
    }
}
