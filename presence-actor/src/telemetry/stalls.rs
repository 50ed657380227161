//! Stall detection: notices pauses of this process by the gaps in its periodic work.
//!
//! After a pause, its threads run before it has read what the peers have written meanwhile.

use std::time::Duration;

use headcount_cluster::WallMs;

use super::uptime::TICK_INTERVAL;

/// Any time beyond this between two calls of `State::work` is a stall.
pub(crate) const MAX_WORK_INTERVAL: Duration =
    TICK_INTERVAL.saturating_add(Duration::from_millis(10));

/// How long it may take after a stall to learn what has happened during it.
const RECOVERY: Duration = Duration::from_secs(2);

/// The stalls of this process.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    last_work_at: Option<WallMs>,
    total: Duration,
    /// When the last stall of each [`StallLength`] ended.
    ended_at: [Option<WallMs>; StallLength::ALL.len()],
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum StallLength {
    /// Long enough for a join on another node to have returned without this one.
    Short,
    /// Long enough for a peer to have closed its link, and to have built up a backlog.
    Long,
}

impl StallLength {
    const ALL: [Self; 2] = [Self::Short, Self::Long];

    fn min(self) -> Duration {
        match self {
            Self::Short => Duration::from_millis(500),
            Self::Long => Duration::from_secs(2),
        }
    }
}

impl Stalls {
    /// Notes that the process is running.
    pub(crate) fn record_work(&mut self, now: WallMs) {
        let stall = self.current(now);
        self.last_work_at = Some(now);
        self.total = self.total.saturating_add(stall);
        for length in StallLength::ALL.into_iter().filter(|it| stall > it.min()) {
            self.ended_at[length as usize] = Some(now);
        }
    }

    /// The sum of all stalls.
    pub(crate) fn total(&self) -> Duration {
        self.total
    }

    /// Whether the node may not have recovered from a stall of at least this length.
    pub(crate) fn is_recent(&self, length: StallLength, now: WallMs) -> bool {
        let is_recent = |at| Duration::from_millis(now.since_ms(at)) <= RECOVERY;
        self.current(now) > length.min() || self.ended_at[length as usize].is_some_and(is_recent)
    }

    fn current(&self, now: WallMs) -> Duration {
        let interval_ms = self.last_work_at.map_or(0, |at| now.since_ms(at));
        Duration::from_millis(interval_ms).saturating_sub(MAX_WORK_INTERVAL)
    }
}
