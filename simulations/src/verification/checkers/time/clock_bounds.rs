//! Bounds on the wall time that a node may have used, derived from the clock skews in the plan.
//!
//! Only the plan sets clocks. A clock belongs to the machine, not the process, and is reset when
//! the fault phase ends. Each node corrects its clock to the median of its linked peers, so its
//! time lies within the range of recent clock readings, and is exact if they all agree. A node
//! whose clock was just changed uses the changed clock until it notices the change. A node without
//! links keeps the time that it had.

use crate::shared::plan::Fault;
use crate::verification::checkers::stable_periods::SAMPLE_INTERVAL_MS;
use crate::verification::history::History;

/// The rounding tolerance, in milliseconds.
pub(super) const ROUNDING_MS: i64 = 2;

/// How long a node may still use an old clock reading: two request-reply exchanges.
const STALE_READING_MS: u64 = 3_000;

/// How long a node may take to notice that its own clock was changed: two gossip rounds.
const JUMP_DETECTION_MS: u64 = 500;

/// The maximum error of a correction: half of the longest round trip.
const MAX_CORRECTION_ERROR_MS: i64 = 1_000;

/// The clocks of a history. Wall time is in milliseconds since the start of the run, as a correct
/// clock shows it.
pub(crate) struct Clocks {
    /// For each machine, the time and the new skew of each clock change.
    skews: Vec<Vec<(u64, i64)>>,
    /// From when to when some ready node had no link, in order.
    isolations: Vec<(u64, u64)>,
}

/// The range of possible clock readings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimeRange {
    pub(crate) min: i64,
    pub(crate) max: i64,
}

impl Clocks {
    pub(crate) fn new(history: &History) -> Self {
        let mut skews: Vec<Vec<(u64, i64)>> = vec![vec![(0, 0)]; history.plan.nodes];
        for (at, fault) in history.plan.faults() {
            if let Fault::SetClock { node, ahead_ms } = fault {
                skews[*node].push((at, *ahead_ms));
            }
        }
        for changes in &mut skews {
            changes.push((history.calm_at, 0));
        }
        let mut isolations: Vec<(u64, u64)> = Vec::new();
        for sample in &history.samples {
            if sample
                .running()
                .any(|(_, observed)| observed.ready && observed.linked.is_empty())
            {
                let (from, until) = (
                    sample.at.saturating_sub(SAMPLE_INTERVAL_MS),
                    sample.at + STALE_READING_MS,
                );
                match isolations.last_mut() {
                    Some((_, end)) if from <= *end => *end = until,
                    _ => isolations.push((from, until)),
                }
            }
        }
        Self { skews, isolations }
    }

    /// The range of times that any node may have used between two moments.
    pub(crate) fn between(&self, from: u64, to: u64) -> TimeRange {
        let (mut min, mut max, mut jump) = (i64::MAX, i64::MIN, 0);
        let isolation = self
            .isolations
            .iter()
            .find(|(begin, end)| (*begin..=*end).contains(&from));
        let compared_at = isolation.map_or(from, |(begin, _)| *begin);
        for changes in &self.skews {
            let before = changes
                .partition_point(|(changed_at, _)| *changed_at + STALE_READING_MS <= compared_at)
                .saturating_sub(1);
            let mut previous: Option<i64> = None;
            for (changed_at, ahead) in changes
                .iter()
                .skip(before)
                .take_while(|(changed_at, _)| *changed_at <= to)
            {
                (min, max) = (min.min(*ahead), max.max(*ahead));
                if changed_at + JUMP_DETECTION_MS >= from {
                    jump = jump.max(previous.map_or(0, |previous| (ahead - previous).abs()));
                }
                previous = Some(*ahead);
            }
        }
        let error = if min == max {
            0
        } else {
            MAX_CORRECTION_ERROR_MS + jump
        };
        TimeRange {
            min: from as i64 + min - error,
            max: to as i64 + max + error,
        }
    }

    /// The range of times that any node may have used at one moment.
    pub(crate) fn at(&self, at: u64) -> TimeRange {
        self.between(at, at)
    }
}

impl TimeRange {
    /// Shifts the range by `ms`.
    pub(crate) fn plus(self, ms: i64) -> Self {
        Self {
            min: self.min + ms,
            max: self.max + ms,
        }
    }

    /// Whether this time is certainly before `other`.
    pub(crate) fn is_before(self, other: Self) -> bool {
        self.max + ROUNDING_MS < other.min
    }

    /// Whether this time is certainly at or after `other`.
    pub(super) fn is_at_or_after(self, other: Self) -> bool {
        self.min >= other.max + ROUNDING_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_exact_if_all_clocks_agree_and_bounded_by_them_otherwise() {
        let skews = vec![
            vec![(0, 0), (10_000, 5_000), (90_000, 0)],
            vec![(0, 0), (90_000, 0)],
        ];
        let mut clocks = Clocks {
            skews,
            isolations: Vec::new(),
        };
        let range = |min, max| TimeRange { min, max };
        assert_eq!(clocks.at(9_999), range(9_999, 9_999));
        assert_eq!(
            clocks.at(10_100),
            range(4_100, 21_100),
            "a clock was just changed"
        );
        assert_eq!(clocks.at(20_000), range(19_000, 26_000));
        assert_eq!(
            clocks.at(92_000),
            range(91_000, 98_000),
            "nodes may still use the old readings"
        );
        assert_eq!(clocks.at(93_000), range(93_000, 93_000));
        assert_eq!(clocks.between(20_000, 30_000), range(19_000, 36_000));
        clocks.isolations.push((80_000, 95_000));
        assert_eq!(
            clocks.at(95_000),
            range(94_000, 101_000),
            "a node without links keeps its time"
        );
        assert_eq!(clocks.at(95_001), range(95_001, 95_001));
    }
}
