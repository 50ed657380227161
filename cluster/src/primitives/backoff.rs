//! Exponential backoff with jitter.
//!
//! Each delay is chosen at random from the upper half of a span that doubles up to a maximum. The
//! jitter keeps nodes that lost the same peer at the same time from reconnecting simultaneously.
//! The lower bound prevents an immediate retry.

use std::time::Duration;

use rand::{Rng, RngExt};

/// The delays between retries of a command. They start short, because most retries only wait for a
/// write to replicate.
pub const RETRY_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(1), Duration::from_millis(100));

/// The delays between retries of one operation.
#[derive(Debug, Clone)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a backoff whose span starts at `min` and doubles up to `max`.
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self {
            min,
            max,
            next: min,
        }
    }

    /// Returns the next delay.
    pub fn next_delay<R: Rng>(&mut self, rng: &mut R) -> Duration {
        self.next_span().mul_f64(rng.random_range(0.5..1.0))
    }

    /// Returns the next delay without jitter, which is the whole span.
    pub fn next_span(&mut self) -> Duration {
        let span = self.next;
        self.next = (span * 2).min(self.max);
        span
    }

    /// Returns to the shortest delay, after a successful attempt.
    pub fn reset(&mut self) {
        self.next = self.min;
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum_and_reset_after_a_success() {
        let ms = Duration::from_millis;
        let mut rng = SmallRng::seed_from_u64(1);
        let mut backoff = Backoff::new(ms(100), ms(1_000));
        for span in [100, 200, 400, 800, 1_000, 1_000] {
            let wait = backoff.next_delay(&mut rng);
            assert!(
                wait >= ms(span / 2) && wait < ms(span),
                "{wait:?} of {span} ms"
            );
        }
        backoff.reset();
        assert!(backoff.next_delay(&mut rng) < ms(100));
    }
}
