//! Lock priority for game loops.
//!
//! Background work unlocks fairly after each slice, so one call waits for at most one slice. But a
//! tick makes hundreds of calls in a row, and would wait for a slice before each. So background
//! work pauses while such calls keep coming. It does so only for a share of the time, because a
//! thread that never stops calling must not stop replication.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time without a call after which a tick counts as finished.
const QUIET_TIME: Duration = Duration::from_micros(50);
/// Background work pauses for about `MAX_PAUSE` at most in each `PERIOD`.
const MAX_PAUSE: Duration = Duration::from_millis(2);
const PERIOD: Duration = Duration::from_millis(8);

#[derive(Debug, Default)]
pub(crate) struct LoopPriority {
    /// False in a simulation, which has only one thread.
    is_enabled: AtomicBool,
    /// Without a game loop, a pause would only delay the write that has caused it.
    has_loop: AtomicBool,
    calls_in_progress: AtomicUsize,
    has_recent_call: AtomicBool,
    /// The start of the period, and the time paused in it.
    period: Mutex<Option<(Instant, Duration)>>,
}

impl LoopPriority {
    pub(super) fn enable(&self) {
        self.is_enabled.store(true, Relaxed);
    }

    pub(crate) fn add_loop(&self) {
        self.has_loop.store(true, Relaxed);
    }

    /// Executes a call that may come from a game loop.
    #[inline]
    pub(crate) fn call<T>(&self, call: impl FnOnce() -> T) -> T {
        if !(self.has_loop.load(Relaxed) && self.is_enabled.load(Relaxed)) {
            return call();
        }
        self.calls_in_progress.fetch_add(1, Relaxed);
        let result = call();
        self.has_recent_call.store(true, Relaxed);
        self.calls_in_progress.fetch_sub(1, Relaxed);
        result
    }

    /// Blocks while a loop is making calls. The caller must not hold the state lock.
    #[allow(clippy::disallowed_methods)] // no call is recorded in a simulation
    pub(super) fn yield_to_loops(&self) {
        while self.has_recent_call.load(Relaxed) || self.calls_in_progress.load(Relaxed) > 0 {
            let mut period = self.period.lock();
            let now = Instant::now();
            period.take_if(|(start, _)| now - *start >= PERIOD);
            let (start, paused) = period.get_or_insert((now, Duration::ZERO));
            if *paused >= MAX_PAUSE {
                return;
            }
            self.has_recent_call.store(false, Relaxed);
            std::thread::sleep(QUIET_TIME);
            *paused += now.elapsed();
            if *paused >= MAX_PAUSE {
                // Oversleeping must not take from the background's share.
                *start += paused.saturating_sub(MAX_PAUSE);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_never_ends_pauses_background_work_only_up_to_the_limit() {
        let priority = LoopPriority::default();
        priority.enable();
        priority.add_loop();
        priority.call(|| priority.yield_to_loops());
        assert!(priority.period.lock().unwrap().1 >= MAX_PAUSE);
    }

    #[test]
    fn background_work_pauses_once_after_a_tick_and_never_in_a_simulation() {
        let priority = LoopPriority::default();
        let pauses = || {
            priority.yield_to_loops();
            priority.period.lock().take().is_some()
        };
        priority.add_loop();
        priority.call(|| ());
        assert!(!pauses());
        priority.enable();
        priority.call(|| ());
        assert_eq!([pauses(), pauses()], [true, false]);
    }

    #[test]
    fn a_node_without_a_game_loop_never_pauses() {
        let priority = LoopPriority::default();
        priority.enable();
        priority.call(|| ());
        priority.yield_to_loops();
        assert!(priority.period.lock().is_none());
    }
}
