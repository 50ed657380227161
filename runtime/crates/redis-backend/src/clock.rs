//! Redis' clock, as this node knows it from its heartbeats. It dates the ends of sessions and
//! offline events, so the servers' own clocks need not agree.

use std::time::Duration;

use headcount_cluster::WallMs;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Two readings, each of which is rounded down to a millisecond.
const ROUNDING_MS: u64 = 2;

/// Two clocks drift apart by at most one part in this many.
const DRIFT_DIVISOR: u32 = 10_000;

/// The most precise reading that agrees with the latest one. A slow heartbeat would otherwise
/// misdate those until the next.
#[derive(Debug, Default)]
pub(crate) struct RedisClock(Mutex<Option<Reading>>);

/// Redis' clock showed `time` at some moment between the two instants.
#[derive(Debug, Clone, Copy)]
struct Reading {
    time: WallMs,
    sent_at: Instant,
    received_at: Instant,
}

impl RedisClock {
    pub(crate) fn record(&self, time: WallMs, sent_at: Instant) {
        let latest = Reading {
            time,
            sent_at,
            received_at: Instant::now(),
        };
        let mut reading = self.0.lock();
        *reading = Some(reading.map_or(latest, |earlier| earlier.or_if_better(latest)));
    }

    /// It is ahead by up to a round trip, and behind only by its rounding.
    pub(crate) fn now(&self) -> WallMs {
        // A node has a reading from its start on.
        (self.0.lock()).map_or_default(|it| it.latest_time(Instant::now()))
    }

    /// A time in microseconds that Redis' clock has not passed yet.
    pub(crate) fn upper_bound_us(&self) -> u64 {
        self.now().plus_ms(ROUNDING_MS).0 * 1_000
    }
}

impl Reading {
    /// They disagree after a failover, or when Redis' clock was set.
    fn or_if_better(self, later: Self) -> Self {
        let now = later.received_at;
        let error_ms = |it: Self| it.latest_time(now).since_ms(it.earliest_time(now));
        let is_before =
            |a: Self, b: Self| a.latest_time(now).plus_ms(ROUNDING_MS) < b.earliest_time(now);
        let agree = !is_before(self, later) && !is_before(later, self);
        // A difference within the rounding says nothing.
        if agree && error_ms(self) + ROUNDING_MS < error_ms(later) {
            self
        } else {
            later
        }
    }

    fn earliest_time(self, now: Instant) -> WallMs {
        let elapsed = now - self.received_at;
        self.plus(elapsed.saturating_sub(elapsed / DRIFT_DIVISOR))
    }

    fn latest_time(self, now: Instant) -> WallMs {
        let elapsed = now - self.sent_at;
        self.plus(elapsed + elapsed / DRIFT_DIVISOR)
    }

    fn plus(self, elapsed: Duration) -> WallMs {
        self.time.plus_ms(elapsed.as_millis() as u64)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Records a reply that takes this long, from a Redis that has answered at once.
    async fn heartbeat(clock: &RedisClock, time_ms: u64, delay_ms: u64) {
        let sent_at = Instant::now();
        advance(Duration::from_millis(delay_ms)).await;
        clock.record(WallMs(time_ms), sent_at);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_heartbeat_does_not_replace_a_better_reading_unless_the_clock_has_jumped() {
        for (time_ms, now_ms) in [(103_300, 103_301), (50_000, 50_300), (200_000, 200_300)] {
            let clock = RedisClock::default();
            heartbeat(&clock, 100_000, 1).await;
            advance(Duration::from_secs(3)).await;
            heartbeat(&clock, time_ms, 300).await;
            assert_eq!(clock.now(), WallMs(now_ms));
        }
    }
}
