//! Redis' clock, as this node knows it from its latest heartbeat. It orders logins and kicks, and dates
//! offline marks, so the servers' own clocks need not agree.

use std::time::Duration;

use headcount_cluster::WallMs;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Two readings, each of which is rounded down to a millisecond.
const ROUNDING_MS: u64 = 2;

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
        let received_at = Instant::now();
        *self.0.lock() = Some(Reading {
            time,
            sent_at,
            received_at,
        });
    }

    /// It is ahead by up to a round trip, and behind only by its rounding.
    pub(crate) fn now(&self) -> WallMs {
        self.advanced_from(|it| it.sent_at)
    }

    /// How long it takes until [`now`](Self::now) is later than `time` on every node.
    pub(crate) fn until_past(&self, time: WallMs) -> Duration {
        let earliest = self.advanced_from(|it| it.received_at);
        Duration::from_millis(time.plus_ms(ROUNDING_MS + 1).since_ms(earliest))
    }

    /// A node has a reading from its start on.
    fn advanced_from(&self, start: impl FnOnce(&Reading) -> Instant) -> WallMs {
        let advance = |it: Reading| it.time.plus_ms(start(&it).elapsed().as_millis() as u64);
        self.0.lock().map(advance).unwrap_or_default()
    }
}
