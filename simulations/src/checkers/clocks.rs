//! What time it was for a node, given by how much each machine's clock was ahead of the true time, as the plan set it.
//!
//! Clocks are only ever set by the plan, belong to the machine and not to the process, and are right again once the
//! storm is over. Nodes correct them to the median of the nodes that they are linked with: so the time lies between
//! what any clocks showed lately. Where they all showed the same, it is exact. A node whose own clock was just set goes
//! by it until it notices.

use crate::history::History;
use crate::plan::Fault;

/// Milliseconds by which a moment may be rounded.
pub(super) const ROUNDED_MS: i64 = 2;

/// For how long a node may go by what a clock showed before: two questions and answers.
const HEARD_MS: u64 = 3_000;

/// For how long a node may not notice that its own clock was set: two gossip rounds.
const UNNOTICED_MS: u64 = 500;

/// How far off a correction may be: half of the longest way there and back.
const BLURRED_MS: i64 = 1_000;

/// The clocks of a history. Wall time is told in milliseconds that a right clock would show since the beginning.
pub(super) struct Clocks {
    /// Of each machine, when it was set and to be how far ahead.
    set: Vec<Vec<(u64, i64)>>,
}

/// What a clock may have shown, from and to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shows {
    pub(super) least: i64,
    pub(super) most: i64,
}

impl Clocks {
    pub(super) fn of(history: &History) -> Self {
        let mut set: Vec<Vec<(u64, i64)>> = vec![vec![(0, 0)]; history.plan.nodes];
        for (at, fault) in history.plan.faults() {
            if let Fault::SetClock { node, ahead_ms } = fault {
                set[*node].push((at, *ahead_ms));
            }
        }
        for of in &mut set {
            of.push((history.calm_at, 0));
        }
        Self { set }
    }

    /// What time it may have been for any node from one moment to another.
    pub(super) fn between(&self, from: u64, to: u64) -> Shows {
        let (mut least, mut most, mut jump) = (i64::MAX, i64::MIN, 0);
        for of in &self.set {
            let before = of.partition_point(|(set, _)| *set + HEARD_MS <= from).saturating_sub(1);
            let mut former: Option<i64> = None;
            for (set, ahead) in of.iter().skip(before).take_while(|(set, _)| *set <= to) {
                (least, most) = (least.min(*ahead), most.max(*ahead));
                if set + UNNOTICED_MS >= from {
                    jump = jump.max(former.map_or(0, |former| (ahead - former).abs()));
                }
                former = Some(*ahead);
            }
        }
        let blurred = if least == most { 0 } else { BLURRED_MS + jump };
        Shows { least: from as i64 + least - blurred, most: to as i64 + most + blurred }
    }

    /// What time it may have been at a moment.
    pub(super) fn at(&self, at: u64) -> Shows {
        self.between(at, at)
    }
}

impl Shows {
    /// So much later.
    pub(super) fn plus(self, ms: i64) -> Self {
        Self { least: self.least + ms, most: self.most + ms }
    }

    /// Whether it was sure to be before.
    pub(super) fn is_before(self, other: Self) -> bool {
        self.most + ROUNDED_MS < other.least
    }

    /// Whether it was sure to be no earlier.
    pub(super) fn is_from(self, other: Self) -> bool {
        self.least >= other.most + ROUNDED_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_exact_while_all_clocks_show_the_same_and_lies_between_them_otherwise() {
        let clocks = Clocks { set: vec![vec![(0, 0), (10_000, 5_000), (90_000, 0)], vec![(0, 0), (90_000, 0)]] };
        let shows = |least, most| Shows { least, most };
        assert_eq!(clocks.at(9_999), shows(9_999, 9_999));
        assert_eq!(clocks.at(10_100), shows(4_100, 21_100), "a clock was just set");
        assert_eq!(clocks.at(20_000), shows(19_000, 26_000));
        assert_eq!(clocks.at(92_000), shows(91_000, 98_000), "it may not be known yet that all are right again");
        assert_eq!(clocks.at(93_000), shows(93_000, 93_000));
        assert_eq!(clocks.between(20_000, 30_000), shows(19_000, 36_000));
    }
}
