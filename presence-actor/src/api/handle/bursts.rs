//! Burst detection for direct writes.
//!
//! A single call is cheapest if its own thread writes it to the links. In a burst, that would cost a
//! system call for each call and link, whereas the node's thread batches them.

use std::time::Duration;

/// A call that begins within this time after the end of the previous one continues a run.
const MAX_GAP: Duration = Duration::from_micros(50);

/// A longer run is a burst. Independent callers often coincide in pairs.
const MAX_RUN: u32 = 2;

/// How long direct writes are suspended after a burst.
const PAUSE: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub(super) struct Bursts {
    last_call: Duration,
    run: u32,
    paused_until: Duration,
}

impl Bursts {
    /// Records a call. Returns whether its thread should write to the links itself.
    pub(super) fn begin_call(&mut self, now: Duration) -> bool {
        let is_close = now.saturating_sub(self.last_call) < MAX_GAP;
        self.run = if is_close {
            self.run.saturating_add(1)
        } else {
            1
        };
        self.last_call = now;
        if self.run > MAX_RUN {
            self.paused_until = now + PAUSE;
        }
        now >= self.paused_until
    }

    /// Records the end of a direct write, whose duration is not part of a gap.
    pub(super) fn end_write(&mut self, now: Duration) {
        self.last_call = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of 1,000 calls are written directly, if each such write takes 200 us.
    fn direct_writes(gaps_us: &[u64]) -> usize {
        let (mut bursts, mut now) = (Bursts::default(), Duration::from_secs(1));
        let calls = gaps_us.iter().cycle().take(1_000).filter(|gap| {
            now += Duration::from_micros(**gap);
            let is_direct = bursts.begin_call(now);
            if is_direct {
                now += Duration::from_micros(200);
                bursts.end_write(now);
            }
            is_direct
        });
        calls.count()
    }

    #[test]
    fn steady_calls_and_pairs_are_written_directly() {
        assert_eq!(direct_writes(&[60]), 1_000);
        assert_eq!(direct_writes(&[60, 1]), 1_000);
    }

    #[test]
    fn a_loop_is_left_to_the_nodes_thread_however_slow_the_writes_are() {
        assert_eq!(direct_writes(&[40]), 2);
    }

    #[test]
    fn direct_writes_resume_after_a_burst() {
        assert_eq!(direct_writes(&[5_000, 1, 1, 1]), 500);
    }
}
