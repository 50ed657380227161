//! Virtual time, and the wall clocks derived from it.
//!
//! Time advances only while the world steps. Within a step each machine runs independently, so code
//! on a machine reads that machine's time, and the scenario reads the time of the last completed
//! step. The operating system's clocks are never used, so two runs of a seed see identical clock
//! readings. Wall time is [`EPOCH`] plus virtual time plus the machine's skew.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use headcount_cluster::{WallClock, WallMs};

use crate::shared::entropy::{self, Clocks};

/// What the monotonic clock shows when a world starts. It leaves room to subtract from an `Instant`.
const MONOTONIC_EPOCH: Duration = Duration::from_hours(100_000);

/// The Unix time that unskewed wall clocks show when a world starts: a day in January 2025.
pub const EPOCH: Duration = Duration::from_hours(482_200);

/// The virtual time of one world.
#[derive(Debug, Default)]
pub struct VirtualTime {
    /// The time of the running process, or else the end of the last step.
    nanos: AtomicU64,
}

impl VirtualTime {
    /// The time since the world started.
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed))
    }

    pub(crate) fn advance_to(&self, elapsed: Duration) {
        self.nanos
            .store(elapsed.as_nanos() as u64, Ordering::Relaxed);
    }
}

/// The wall clock of one machine.
#[derive(Debug)]
pub struct MachineClock {
    time: Arc<VirtualTime>,
    skew_ms: AtomicI64,
}

impl MachineClock {
    pub(crate) fn new(time: &Arc<VirtualTime>) -> Self {
        Self {
            time: Arc::clone(time),
            skew_ms: AtomicI64::new(0),
        }
    }

    /// Makes the clocks of `std` show this machine's time, until the guard is dropped.
    pub(crate) fn enter(&self, now: Duration) -> VirtualClocks {
        self.show(now);
        VirtualClocks
    }

    /// Sets the time of the running process.
    pub(super) fn show(&self, now: Duration) {
        self.time.advance_to(now);
        entropy::set_clocks(Some(Clocks {
            monotonic: MONOTONIC_EPOCH + now,
            wall: Duration::from_millis(self.now().0),
        }));
    }

    /// Sets the clock's skew in milliseconds. A positive value is ahead of true time.
    pub(crate) fn set_skew_ms(&self, ahead: i64) {
        self.skew_ms.store(ahead, Ordering::Relaxed);
    }
}

pub(crate) struct VirtualClocks;

impl Drop for VirtualClocks {
    fn drop(&mut self) {
        entropy::set_clocks(None);
    }
}

impl WallClock for MachineClock {
    fn now(&self) -> WallMs {
        let true_ms = (EPOCH + self.time.now()).as_millis() as u64;
        WallMs(true_ms.saturating_add_signed(self.skew_ms.load(Ordering::Relaxed)))
    }

    fn monotonic(&self) -> Option<Duration> {
        Some(self.time.now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_shows_virtual_time_and_its_skew() {
        let time = Arc::new(VirtualTime::default());
        let clock = MachineClock::new(&time);
        let epoch_ms = EPOCH.as_millis() as u64;
        assert_eq!(clock.now(), WallMs(epoch_ms));
        time.advance_to(Duration::from_millis(250));
        assert_eq!(clock.now(), WallMs(epoch_ms + 250));
        clock.set_skew_ms(-1_000);
        assert_eq!(clock.now(), WallMs(epoch_ms - 750));
    }
}
