//! Node uptime: the clock for timeouts of hours or days, such as those for removing or forgetting a
//! node.
//!
//! The wall clock can jump by hours or years, even repeatedly. Uptime therefore accumulates the
//! wall time between gossip rounds, capped at [`MAX_ROUND_INTERVALS`] gossip intervals for each
//! round. Whatever the clock does, a timeout takes at least half the intended number of rounds. A
//! process pause counts as one round, as it does for membership. If rounds run late, uptime
//! advances too slowly, which is safe. Invariant: uptime never decreases.

use std::time::Duration;

use headcount_cluster::WallMs;

/// How often the shell calls `State::work`, which processes expiry. Readers do not depend on it:
/// they hide expired keys immediately.
pub const TICK_INTERVAL: Duration = Duration::from_millis(50);

/// The most that one round can add to the uptime, in gossip intervals. It allows for late rounds.
const MAX_ROUND_INTERVALS: u32 = 2;

/// A point in time, measured as the node's uptime.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Uptime(Duration);

impl Uptime {
    /// The time from `earlier` to this moment.
    pub(crate) fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    /// The point `time` later.
    pub(crate) fn plus(self, time: Duration) -> Self {
        Self(self.0.saturating_add(time))
    }
}

/// Tracks a node's uptime and gossip rounds.
#[derive(Debug)]
pub(crate) struct UptimeClock {
    round: u64,
    uptime: Duration,
    /// The wall time of the last round.
    last_round_at: WallMs,
    max_round: Duration,
}

impl UptimeClock {
    /// Starts at zero uptime.
    pub(crate) fn new(now: WallMs, gossip_interval: Duration) -> Self {
        Self {
            round: 0,
            uptime: Duration::ZERO,
            last_round_at: now,
            max_round: gossip_interval * MAX_ROUND_INTERVALS,
        }
    }

    /// The number of the present gossip round.
    pub(crate) fn round(&self) -> u64 {
        self.round
    }

    /// The uptime at the last gossip round.
    pub(crate) fn uptime(&self) -> Uptime {
        Uptime(self.uptime)
    }

    /// The time of the last gossip round.
    pub(crate) fn last_round_at(&self) -> WallMs {
        self.last_round_at
    }

    /// The most that one round adds to the uptime.
    pub(crate) fn max_round(&self) -> Duration {
        self.max_round
    }

    /// A gossip round begins.
    pub(crate) fn handle_round(&mut self, now: WallMs) {
        self.round += 1;
        let round = Duration::from_millis(now.since_ms(self.last_round_at));
        self.uptime += round.min(self.max_round);
        self.last_round_at = now;
    }

    /// The clock was corrected to `now`, so its reading from the last round is no longer valid.
    pub(crate) fn correct_clock(&mut self, now: WallMs) {
        self.last_round_at = now;
    }

    /// Advances the uptime without running the corresponding rounds.
    #[cfg(test)]
    pub(crate) fn advance(&mut self, time: Duration) {
        self.uptime += time;
        self.last_round_at = self.last_round_at.plus_ms(time.as_millis() as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(200);

    #[test]
    fn uptime_accumulates_the_time_between_rounds() {
        let mut clock = UptimeClock::new(WallMs(5_000), INTERVAL);
        let start = clock.uptime();
        for at in [5_200, 5_450, 5_850] {
            clock.handle_round(WallMs(at));
        }
        assert_eq!(clock.uptime().since(start), Duration::from_millis(850));
        assert_eq!(start.since(clock.uptime()), Duration::ZERO);
    }

    /// A round adds its actual duration. Otherwise, with a long gossip interval, a one-day timeout
    /// would last longer than a day.
    #[test]
    fn uptime_is_accurate_for_any_gossip_interval() {
        for interval_ms in [50, 200, 5_000] {
            let (interval, rounds) = (Duration::from_millis(interval_ms), 1_000);
            let mut clock = UptimeClock::new(WallMs(0), interval);
            let start = clock.uptime();
            (1..=rounds).for_each(|round| clock.handle_round(WallMs(round * interval_ms)));
            assert_eq!(clock.uptime().since(start), interval * rounds as u32);
        }
    }

    #[test]
    fn a_clock_jump_adds_at_most_two_gossip_intervals() {
        let mut clock = UptimeClock::new(WallMs(5_000), INTERVAL);
        let start = clock.uptime();
        clock.handle_round(WallMs(1 << 50));
        assert_eq!(
            clock.uptime().since(start),
            2 * INTERVAL,
            "the clock jumps forward"
        );
        clock.handle_round(WallMs(5_000));
        assert_eq!(
            clock.uptime().since(start),
            2 * INTERVAL,
            "the clock jumps back"
        );
        clock.handle_round(WallMs(5_200));
        assert_eq!(
            clock.uptime().since(start),
            3 * INTERVAL,
            "uptime advances normally afterwards"
        );
    }
}
