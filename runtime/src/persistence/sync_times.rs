//! Disk latency: the histogram of a node's syncs, and the detection of a slow disk.
//!
//! A write counts only for the time in which the node's thread was running and waiting for it, so a
//! busy or starved process is not mistaken for a slow disk. The test is the time lost to slow writes.
//! A median would miss a disk that stalls on every tenth, and a count would report the rare outliers
//! of a busy one.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use headcount_cluster::NodeId;
use headcount_presence::internal::{Condition, Histogram, Symptom};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tracing::warn;

/// The unit in which writes are timed.
const TICK: Duration = Duration::from_millis(50);

/// A write that takes this long, with its sync, is slow.
const SLOW_WRITE: Duration = Duration::from_millis(100);

/// The disk is slow if, within this time, [`MIN_SLOW_WRITES`] or more slow writes have together taken
/// [`MIN_LOST_TIME`].
const WINDOW: Duration = Duration::from_mins(1);
const MIN_SLOW_WRITES: u32 = 3;
const MIN_LOST_TIME: Duration = Duration::from_secs(5);

const WARNING_INTERVAL: Duration = Duration::from_mins(10);

pub(crate) struct SyncTimes {
    node: NodeId,
    pub(crate) histogram: Histogram,
    slow: Mutex<SlowWrites>,
}

#[derive(Default)]
struct SlowWrites {
    /// The end and the duration of each. A file has one write at a time, which bounds their number.
    recent: VecDeque<(Instant, Duration)>,
    warned_at: Option<Instant>,
}

impl SyncTimes {
    pub(super) fn new(node: NodeId) -> Self {
        Self {
            node,
            histogram: Histogram::default(),
            slow: Mutex::default(),
        }
    }

    /// Runs a sync, and adds it to the histogram.
    pub(super) fn measure_sync<T>(&self, sync: impl FnOnce() -> T) -> T {
        let started_at = Instant::now();
        let result = sync();
        self.histogram.record(started_at.elapsed(), 1);
        result
    }

    /// Awaits the steps of a write, and records it if it is slow.
    pub(super) async fn measure_write<T>(&self, write: impl Future<Output = T>) -> T {
        let mut duration = Duration::ZERO;
        let result = with_ticks(write, |waited| duration = waited).await;
        if duration >= SLOW_WRITE {
            self.record_slow(duration);
        }
        result
    }

    /// The condition `disk_slow`, if it holds.
    pub(crate) fn symptom(&self) -> Option<Symptom> {
        self.slow.lock().symptom()
    }

    fn record_slow(&self, duration: Duration) {
        let mut slow = self.slow.lock();
        slow.recent.push_back((Instant::now(), duration));
        if let Some(symptom) = slow.symptom()
            && slow
                .warned_at
                .is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            slow.warned_at = Some(Instant::now());
            drop(slow);
            warn!(node = %self.node, "{symptom}. {}", symptom.condition.remedy());
        }
    }
}

impl SlowWrites {
    fn symptom(&mut self) -> Option<Symptom> {
        while self
            .recent
            .front()
            .is_some_and(|(at, _)| at.elapsed() > WINDOW)
        {
            self.recent.pop_front();
        }
        let count = self.recent.len() as u32;
        let lost: Duration = self.recent.iter().map(|(_, duration)| duration).sum();
        (count >= MIN_SLOW_WRITES && lost >= MIN_LOST_TIME).then(|| {
            Condition::DiskSlow.because(format!(
                "{count} writes in the last minute took {} ms on average",
                (lost / count).as_millis()
            ))
        })
    }
}

/// Awaits a write, and reports in each tick how long it has taken. However long this thread does not
/// run, that adds at most one tick.
pub(super) async fn with_ticks<T>(
    write: impl Future<Output = T>,
    mut on_tick: impl FnMut(Duration),
) -> T {
    let (mut write, mut waited) = (pin!(write), Duration::ZERO);
    loop {
        if let Ok(result) = timeout(TICK, &mut write).await {
            return result;
        }
        waited += TICK;
        on_tick(waited);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_disk_is_slow_for_a_minute_after_several_writes_have_lost_five_seconds() {
        for (count, millis, is_slow) in [
            (500, 99, false),
            (49, 110, false),
            (50, 110, true),
            (2, 4000, false),
            (3, 4000, true),
        ] {
            let times = SyncTimes::new(NodeId::new("a").unwrap());
            for _ in 0..count {
                let write = sleep(Duration::from_millis(millis));
                times.measure_write(write).await;
            }
            advance(WINDOW.saturating_sub(Duration::from_secs(10))).await;
            assert_eq!(times.symptom().is_some(), is_slow, "{count} of {millis} ms");
            advance(Duration::from_secs(11)).await;
            assert_eq!(times.symptom(), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_keeps_pausing_has_no_slow_disk() {
        let times = SyncTimes::new(NodeId::new("a").unwrap());
        for _ in 0..20 {
            let write = async {
                advance(Duration::from_secs(2)).await;
                sleep(Duration::from_millis(5)).await;
            };
            times.measure_write(write).await;
        }
        assert_eq!(times.symptom(), None);
    }
}
