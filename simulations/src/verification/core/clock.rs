//! The wall clocks of the core world's machines.
//!
//! Each clock is the world's virtual time plus a skew. Only the world advances or changes them.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use headcount_cluster::{WallClock, WallMs};

use crate::simulator::full::machine::clock::EPOCH;

/// The virtual time shared by all clocks, in microseconds since the world started.
pub(crate) type SharedTime = Arc<AtomicU64>;

/// A machine's wall clock.
#[derive(Debug)]
pub(crate) struct MachineClock {
    now: SharedTime,
    skew_ms: AtomicI64,
}

impl MachineClock {
    pub(crate) fn new(now: &SharedTime) -> Self {
        Self {
            now: Arc::clone(now),
            skew_ms: AtomicI64::new(0),
        }
    }

    /// Sets the skew; a positive value is ahead of true time. Returns whether it changed.
    pub(crate) fn set_skew_ms(&self, skew_ms: i64) -> bool {
        self.skew_ms.swap(skew_ms, Ordering::Relaxed) != skew_ms
    }
}

impl WallClock for MachineClock {
    fn now(&self) -> WallMs {
        let true_ms = EPOCH.as_millis() as u64 + self.now.load(Ordering::Relaxed) / 1000;
        WallMs(true_ms.saturating_add_signed(self.skew_ms.load(Ordering::Relaxed)))
    }

    fn monotonic(&self) -> Option<Duration> {
        Some(Duration::from_micros(self.now.load(Ordering::Relaxed)))
    }
}
