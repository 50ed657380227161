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

/// The Unix time that unskewed wall clocks show when a world starts: a day in January 2025.
pub const EPOCH: Duration = Duration::from_hours(482_200);

/// The virtual time of one world.
#[derive(Debug, Default)]
pub struct VirtualTime {
    /// Nanoseconds at the end of the last step.
    stepped: AtomicU64,
}

impl VirtualTime {
    /// The time since the world started.
    pub fn now(&self) -> Duration {
        // Outside a runtime, such as while a machine is being torn down, tokio would read the
        // system clock.
        let on_machine = tokio::runtime::Handle::try_current().is_ok();
        let exact = if on_machine {
            turmoil::sim_elapsed()
        } else {
            None
        };
        exact.unwrap_or_else(|| Duration::from_nanos(self.stepped.load(Ordering::Relaxed)))
    }

    /// Records that a step ended at `elapsed`.
    pub(crate) fn advance_to(&self, elapsed: Duration) {
        self.stepped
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

    /// Sets the clock's skew in milliseconds. A positive value is ahead of true time.
    pub(crate) fn set_skew_ms(&self, ahead: i64) {
        self.skew_ms.store(ahead, Ordering::Relaxed);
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
