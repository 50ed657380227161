//! Knobs: internal limits that a simulation may shrink.
//!
//! Small workloads never reach production limits, so the code that runs at a limit would go
//! untested. A knob lowers one limit of this crate or of the presence layer for all nodes on the
//! current thread. Knobs are not settings: only the simulator sets them, before it starts a node,
//! and a knob can never raise a limit.

use std::cell::Cell;
use std::marker::PhantomData;
use std::time::Duration;

/// An internal limit that can be shrunk. Each is documented at the constant that it is applied to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Knob {
    TombstoneRetentionSeconds,
    BulkQueueBytes,
    CallDependencies,
    CausalityBuckets,
    SnapshotChunkEntries,
    ComparisonPauseRounds,
    FallbackMessages,
    FencedOrigins,
    FoldedContributions,
    FrameTargetBytes,
    OpBufferBytes,
    JournalPageBytes,
    CachedMembers,
    LogRetentionRounds,
    LogSegmentBytes,
    MissedTopics,
    ParkedCommands,
    PartBytes,
    OvertakingBytes,
    QueuedEvents,
    QueuedFrames,
    OpBatchBytes,
    ObservedCounts,
    SliceEntries,
    StreamQueueBytes,
    StreamTurnBytes,
    ResweepBytes,
    PoppedElements,
    TombstoneBytes,
    UncountedItems,
    UncachedEntries,
    WatchedEntries,
    BusyChangesPercent,
    // Add new knobs at the end, and update `KNOBS`: a knob's number selects its random values.
    OpsPerSample,
}

const KNOBS: usize = Knob::OpsPerSample as usize + 1;

thread_local! {
    static CAPS: [Cell<usize>; KNOBS] = const { [const { Cell::new(usize::MAX) }; KNOBS] };
}

impl Knob {
    /// Returns `limit`, or less if this knob is set.
    #[inline]
    pub fn cap(self, limit: usize) -> usize {
        CAPS.with(|caps| caps[self as usize].get()).min(limit)
    }

    /// Like [`cap`](Self::cap), for a number of gossip rounds.
    pub fn cap_rounds(self, limit: u64) -> u64 {
        self.cap(limit as usize) as u64
    }

    /// Like [`cap`](Self::cap), for a time in whole seconds.
    pub fn cap_seconds(self, limit: Duration) -> Duration {
        Duration::from_secs(self.cap(limit.as_secs() as usize) as u64)
    }
}

/// Keeps knobs set on the current thread until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct KnobGuard(PhantomData<*const ()>);

impl KnobGuard {
    /// Sets these knobs.
    pub fn set(knobs: &[(Knob, usize)]) -> Self {
        for (knob, value) in knobs {
            CAPS.with(|caps| caps[*knob as usize].set(*value));
        }
        Self(PhantomData)
    }
}

impl Drop for KnobGuard {
    fn drop(&mut self) {
        CAPS.with(|caps| caps.iter().for_each(|cap| cap.set(usize::MAX)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_knob_only_lowers_its_own_limit_on_its_own_thread_while_it_is_set() {
        let guard = KnobGuard::set(&[(Knob::WatchedEntries, 3)]);
        assert_eq!(Knob::WatchedEntries.cap(10), 3);
        assert_eq!(Knob::WatchedEntries.cap(2), 2);
        assert_eq!(Knob::SliceEntries.cap(10), 10);
        assert_eq!(
            std::thread::spawn(|| Knob::WatchedEntries.cap(10))
                .join()
                .unwrap(),
            10
        );
        drop(guard);
        assert_eq!(Knob::WatchedEntries.cap(10), 10);
    }
}
