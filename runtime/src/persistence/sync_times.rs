//! Sync latency: the histogram of all of a node's files, and the detection of a slow disk.
//!
//! The system call is timed on the thread that makes it, so a busy node is not mistaken for a slow
//! disk. The test is the time lost to slow syncs. A median would miss a disk that stalls on every
//! tenth sync, and a count would report the rare outliers of a busy one.

use std::collections::VecDeque;
use std::time::Duration;

use headcount_cluster::NodeId;
use headcount_presence::internal::{Condition, Histogram, Symptom};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

/// A sync that takes longer is slow.
const SLOW_SYNC: Duration = Duration::from_millis(100);

/// The disk is slow if, within this time, [`MIN_SLOW_SYNCS`] or more slow syncs have together taken
/// [`MIN_LOST_TIME`].
const WINDOW: Duration = Duration::from_mins(1);
const MIN_SLOW_SYNCS: u32 = 3;
const MIN_LOST_TIME: Duration = Duration::from_secs(5);

const WARNING_INTERVAL: Duration = Duration::from_mins(10);

pub(crate) struct SyncTimes {
    node: NodeId,
    pub(crate) histogram: Histogram,
    slow: Mutex<SlowSyncs>,
}

#[derive(Default)]
struct SlowSyncs {
    /// The end and the duration of each. A file has one sync at a time, which bounds their number.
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

    /// Runs and times a sync.
    pub(super) fn measure<T>(&self, sync: impl FnOnce() -> T) -> T {
        let started_at = Instant::now();
        let result = sync();
        self.record(started_at.elapsed());
        result
    }

    /// The condition `disk_slow`, if it holds.
    pub(crate) fn symptom(&self) -> Option<Symptom> {
        self.slow.lock().symptom()
    }

    fn record(&self, duration: Duration) {
        self.histogram.record(duration, 1);
        if duration <= SLOW_SYNC {
            return;
        }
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

impl SlowSyncs {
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
        (count >= MIN_SLOW_SYNCS && lost >= MIN_LOST_TIME).then(|| {
            Condition::DiskSlow.because(format!(
                "{count} fsyncs in the last minute took {} ms on average",
                (lost / count).as_millis()
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_disk_is_slow_for_a_minute_after_several_syncs_have_lost_five_seconds() {
        for (count, millis, is_slow) in [
            (500, 100, false),
            (49, 101, false),
            (50, 101, true),
            (2, 4000, false),
            (3, 4000, true),
        ] {
            let times = SyncTimes::new(NodeId::new("a").unwrap());
            for _ in 0..count {
                times.record(Duration::from_millis(millis));
            }
            tokio::time::advance(WINDOW).await;
            assert_eq!(times.symptom().is_some(), is_slow, "{count} of {millis} ms");
            tokio::time::advance(Duration::from_millis(1)).await;
            assert_eq!(times.symptom(), None);
        }
    }
}
