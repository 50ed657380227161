//! Wall clocks, and the hybrid logical clock (HLC) that orders writes across nodes.
//!
//! An HLC timestamp has 48 bits of milliseconds and a 16-bit counter, so it sorts as one `u64` and
//! approximates wall time. The clock never goes backwards and is ahead of every timestamp it has
//! issued or accepted. It does not follow a peer that is more than [`HlcClock::max_skew_ms`] ahead,
//! so one faulty clock cannot advance the HLCs of the whole cluster. HLC timestamps only order
//! writes: expiry uses wall time, which a peer's timestamps cannot advance. The state machines
//! (*cores*) never read a clock. The IO code that drives them (*shells*) passes the time in, so
//! that a simulation can control it.

use std::fmt;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The number of timestamp bits that count events within a millisecond.
const COUNTER_BITS: u32 = 16;

/// The largest step of a machine's wall clock that a [`ClusterClock`] passes on before its next
/// correction.
const MAX_STEP_MS: u64 = 1_000;

/// Milliseconds since the Unix epoch, according to one machine's wall clock.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct WallMs(pub u64);

impl WallMs {
    /// Adds `ms` milliseconds, saturating on overflow.
    #[must_use]
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Milliseconds from `earlier` to `self`; zero when `earlier` is later.
    pub fn since_ms(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// A shell's source of wall time. Cores take a [`WallMs`] instead.
pub trait WallClock: Send + Sync + fmt::Debug + 'static {
    /// Returns the current time.
    fn now(&self) -> WallMs;

    /// Returns the monotonic time since an arbitrary fixed point, or `None` if there is no
    /// monotonic clock.
    fn monotonic(&self) -> Option<Duration> {
        None
    }
}

/// The operating system's wall clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl WallClock for SystemClock {
    /// Reads the coarse clock, which lags by at most a few milliseconds. Every write reads the
    /// time, and the exact clock costs 30 ns, a quarter of the fastest write.
    #[cfg(target_os = "linux")]
    fn now(&self) -> WallMs {
        let since = rustix::time::clock_gettime(rustix::time::ClockId::RealtimeCoarse);
        WallMs(
            u64::try_from(since.tv_sec).unwrap_or_default() * 1000
                + since.tv_nsec as u64 / 1_000_000,
        )
    }

    #[cfg(not(target_os = "linux"))]
    fn now(&self) -> WallMs {
        ExactClock.now()
    }

    fn monotonic(&self) -> Option<Duration> {
        ExactClock.monotonic()
    }
}

/// The operating system's wall clock to the millisecond, for a node whose clients give deadlines in
/// milliseconds.
#[derive(Debug, Clone, Copy, Default)]
pub struct ExactClock;

impl WallClock for ExactClock {
    #[allow(clippy::disallowed_methods)] // the one place that reads the wall clock
    fn now(&self) -> WallMs {
        use std::time::{SystemTime, UNIX_EPOCH};
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        WallMs(since.as_millis() as u64)
    }

    /// Includes time spent suspended, so that a lease also expires during a suspension.
    #[cfg(target_os = "linux")]
    fn monotonic(&self) -> Option<Duration> {
        rustix::time::clock_gettime(rustix::time::ClockId::Boottime)
            .try_into()
            .ok()
    }

    /// On macOS, `CLOCK_MONOTONIC` continues during sleep, unlike the `CLOCK_UPTIME_RAW` behind
    /// `Instant`; see its `clock_gettime(3)`.
    #[cfg(target_os = "macos")]
    fn monotonic(&self) -> Option<Duration> {
        rustix::time::clock_gettime(rustix::time::ClockId::Monotonic)
            .try_into()
            .ok()
    }

    /// On Windows, `Instant` reads the performance counter, which continues during sleep.
    #[cfg(not(any(target_os = "linux", target_os = "macos")))]
    #[allow(clippy::disallowed_methods)] // simulations bring their own clock
    fn monotonic(&self) -> Option<Duration> {
        static FIRST: std::sync::LazyLock<std::time::Instant> =
            std::sync::LazyLock::new(std::time::Instant::now);
        Some(FIRST.elapsed())
    }
}

/// A machine's wall clock, corrected to the cluster's time.
///
/// The correction is renewed once in a gossip round. When the machine's clock is stepped in
/// between, this clock continues by the monotonic one, because a single reading that is hours ahead
/// would expire keys on all nodes.
#[derive(Debug)]
pub struct ClusterClock {
    machine: Arc<dyn WallClock>,
    correction_ms: AtomicI64,
    /// The anchor's time. A reading shortly after it is plausible, and needs neither the lock nor
    /// the monotonic clock.
    anchor_ms: AtomicU64,
    anchor: Mutex<Anchor>,
}

/// A corrected time that is known to be free of steps, and the monotonic clock's reading at that
/// moment.
type Anchor = Option<(WallMs, Duration)>;

impl ClusterClock {
    /// Wraps the machine's clock, initially without a correction.
    pub fn new(machine: Arc<dyn WallClock>) -> Self {
        Self {
            machine,
            correction_ms: AtomicI64::new(0),
            anchor_ms: AtomicU64::new(0),
            anchor: Mutex::new(None),
        }
    }

    /// Sets the offset from the machine's current clock, in milliseconds. It replaces the previous
    /// correction.
    pub fn set_correction(&self, by_ms: i64) {
        let mut anchor = self.lock_anchor();
        self.correction_ms.store(by_ms, Ordering::Relaxed);
        self.set_anchor(&mut anchor, self.corrected());
    }

    fn corrected(&self) -> WallMs {
        WallMs(
            self.machine
                .now()
                .0
                .saturating_add_signed(self.correction_ms.load(Ordering::Relaxed)),
        )
    }

    /// The slow path for a reading far from the anchor: either the clock was stepped or the anchor
    /// is old.
    #[cold]
    fn now_slow(&self) -> WallMs {
        let mut anchor = self.lock_anchor();
        let monotonic = self.machine.monotonic();
        let time = self.corrected();
        if let (Some((then, at)), Some(monotonic)) = (*anchor, monotonic) {
            let expected = then.plus_ms(monotonic.saturating_sub(at).as_millis() as u64);
            if time.0.abs_diff(expected.0) > MAX_STEP_MS {
                return expected;
            }
        }
        self.set_anchor(&mut anchor, time);
        time
    }

    fn lock_anchor(&self) -> MutexGuard<'_, Anchor> {
        self.anchor.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_anchor(&self, anchor: &mut Anchor, time: WallMs) {
        *anchor = self.machine.monotonic().map(|at| (time, at));
        self.anchor_ms.store(time.0, Ordering::Relaxed);
    }
}

impl WallClock for ClusterClock {
    fn now(&self) -> WallMs {
        let time = self.corrected();
        let is_plausible =
            time.0.wrapping_sub(self.anchor_ms.load(Ordering::Relaxed)) <= MAX_STEP_MS;
        if is_plausible { time } else { self.now_slow() }
    }

    fn monotonic(&self) -> Option<Duration> {
        self.machine.monotonic()
    }
}

/// How a node corrects its machine's clock, as it reports to its peers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Correction {
    /// The cluster's time minus the machine's, in milliseconds.
    pub by_ms: i64,
    /// What the node knows about the corrected time.
    pub status: ClockStatus,
}

/// Whether a node's clock has been checked. The discriminants are the wire values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClockStatus {
    /// The clock is unchecked, and the node does not rely on it yet.
    #[default]
    Unchecked = 0,
    /// The node had no peer to compare with, and relies on its own clock.
    Trusted = 1,
    /// The node has compared its clock with its peers' clocks.
    Compared = 2,
}

/// A hybrid logical clock timestamp. A write has a higher timestamp than every write that causally
/// precedes it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Hlc(pub u64);

impl Hlc {
    /// Returns the lowest timestamp of the given millisecond.
    pub fn from_wall(at: WallMs) -> Self {
        Self(at.0 << COUNTER_BITS)
    }

    /// The wall-clock part.
    pub fn wall(self) -> WallMs {
        WallMs(self.0 >> COUNTER_BITS)
    }
}

/// A node's hybrid logical clock.
#[derive(Debug, Clone)]
pub struct HlcClock {
    last: Hlc,
    max_skew_ms: u64,
}

impl HlcClock {
    /// A clock that follows peers at most `max_skew_ms` ahead of the local wall clock.
    pub fn new(max_skew_ms: u64) -> Self {
        Self {
            last: Hlc::default(),
            max_skew_ms,
        }
    }

    /// How far ahead a peer may be and still be followed, in milliseconds.
    pub fn max_skew_ms(&self) -> u64 {
        self.max_skew_ms
    }

    /// Advances the clock and returns the timestamp of a new local event.
    pub fn tick(&mut self, now: WallMs) -> Hlc {
        self.last = self.peek(now);
        self.last
    }

    /// Returns what [`tick`](Self::tick) would return, without advancing the clock.
    pub fn peek(&self, now: WallMs) -> Hlc {
        Hlc::from_wall(now).max(Hlc(self.last.0 + 1))
    }

    /// Advances the clock to at least a peer's timestamp.
    ///
    /// # Errors
    /// [`ClockAhead`] if the timestamp is ahead by more than the maximum skew. The clock then
    /// advances only to that bound.
    pub fn observe(&mut self, stamp: Hlc, now: WallMs) -> Result<(), ClockAhead> {
        let bound = now.plus_ms(self.max_skew_ms);
        let ahead_ms = stamp.wall().since_ms(now);
        if stamp.wall() > bound {
            self.last = self.last.max(Hlc::from_wall(bound));
            return Err(ClockAhead { ahead_ms });
        }
        self.last = self.last.max(stamp);
        Ok(())
    }
}

/// A peer's clock is too far ahead to be followed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a peer's clock is {ahead_ms} ms ahead of this node's; the peer's timestamps are kept, but \
     this node's clock does not follow them"
)]
pub struct ClockAhead {
    /// How far the peer is ahead, in milliseconds.
    pub ahead_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine's wall clock and its monotonic clock, in milliseconds.
    #[derive(Debug)]
    struct ManualClock(Mutex<(u64, u64)>);

    impl WallClock for ManualClock {
        fn now(&self) -> WallMs {
            WallMs(self.0.lock().unwrap().0)
        }

        fn monotonic(&self) -> Option<Duration> {
            Some(Duration::from_millis(self.0.lock().unwrap().1))
        }
    }

    #[test]
    fn a_wall_clock_step_is_ignored_but_a_pause_is_not() {
        for (wall, monotonic, expected) in [
            (51_000, 0, 51_007),
            (51_001, 0, 50_007),
            (7_250_100, 100, 50_107),
            (100, 100, 50_107),
            (110_000, 60_000, 110_007),
        ] {
            let machine = Arc::new(ManualClock(Mutex::new((50_000, 0))));
            let clock = ClusterClock::new(Arc::clone(&machine) as _);
            clock.set_correction(7);
            *machine.0.lock().unwrap() = (wall, monotonic);
            assert_eq!(clock.now(), WallMs(expected));
            clock.set_correction(0);
            assert_eq!(
                clock.now(),
                WallMs(wall),
                "a new correction accepts the step"
            );
        }
    }

    #[test]
    fn timestamps_increase_even_when_the_wall_clock_goes_back() {
        let mut clock = HlcClock::new(1_000);
        let first = clock.tick(WallMs(5_000));
        let second = clock.tick(WallMs(4_000));
        assert!(second > first);
    }

    #[test]
    fn the_next_timestamp_exceeds_an_observed_one() {
        let mut clock = HlcClock::new(1_000);
        clock
            .observe(Hlc::from_wall(WallMs(5_500)), WallMs(5_000))
            .unwrap();
        assert!(clock.tick(WallMs(5_000)) > Hlc::from_wall(WallMs(5_500)));
    }

    #[test]
    fn a_clock_minutes_ahead_is_reported_and_not_followed() {
        let mut clock = HlcClock::new(1_000);
        let ahead = clock.observe(Hlc::from_wall(WallMs(305_000)), WallMs(5_000));
        assert_eq!(ahead, Err(ClockAhead { ahead_ms: 300_000 }));
        assert!(clock.tick(WallMs(5_001)).wall() <= WallMs(6_000));
    }
}
