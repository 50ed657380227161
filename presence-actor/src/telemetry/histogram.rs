//! Latency histograms with fixed buckets, as Prometheus has them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The inclusive upper bounds of the buckets. Alert rules depend on them, so none may be removed.
const BOUNDS_MICROS: [u64; 16] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000,
];

/// A histogram that any thread can write without a lock.
#[derive(Debug, Default)]
pub struct Histogram {
    /// The last bucket has no bound.
    counts: [AtomicU64; BOUNDS_MICROS.len() + 1],
    sum_micros: AtomicU64,
}

/// The contents of one or more histograms.
#[derive(Debug, Clone, serde::Serialize)]
pub struct HistogramTotals {
    /// Each upper bound in seconds, with the number of all durations up to it.
    pub buckets: Vec<(f64, u64)>,
    /// The number of durations, including those above the last bound.
    pub count: u64,
    /// Their sum.
    pub sum_seconds: f64,
}

impl Histogram {
    /// Counts `times` events that each took `duration`.
    #[inline]
    pub fn record(&self, duration: Duration, times: u64) {
        let micros = (duration.as_nanos() as u64).div_ceil(1000);
        let bucket = BOUNDS_MICROS.iter().take_while(|it| **it < micros).count();
        self.counts[bucket].fetch_add(times, Relaxed);
        self.sum_micros
            .fetch_add(micros.saturating_mul(times), Relaxed);
    }
}

impl HistogramTotals {
    /// Adds up histograms.
    pub fn of<'a>(histograms: impl IntoIterator<Item = &'a Histogram>) -> Self {
        let seconds = |micros: u64| micros as f64 / 1e6;
        let mut totals = Self {
            buckets: BOUNDS_MICROS.map(|bound| (seconds(bound), 0)).into(),
            count: 0,
            sum_seconds: 0.0,
        };
        for histogram in histograms {
            for (index, count) in histogram.counts.iter().enumerate() {
                let count = count.load(Relaxed);
                totals.count += count;
                for (_, cumulative) in &mut totals.buckets[index..] {
                    *cumulative += count;
                }
            }
            totals.sum_seconds += seconds(histogram.sum_micros.load(Relaxed));
        }
        totals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_and_include_their_bound() {
        let [first, second] = <[Histogram; 2]>::default();
        first.record(Duration::from_micros(100), 3);
        second.record(Duration::from_nanos(100_001), 1);
        second.record(Duration::from_secs(11), 2);
        let totals = HistogramTotals::of([&first, &second]);
        assert_eq!(totals.buckets[..2], [(0.0001, 3), (0.00025, 4)]);
        assert_eq!(totals.buckets.last(), Some(&(10.0, 4)));
        assert_eq!(totals.count, 6);
        assert!((totals.sum_seconds - 22.0004).abs() < 1e-5);
    }
}
