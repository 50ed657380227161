//! Generates routine operational events: a reboot with a wrong clock, a full shutdown, and links of
//! unequal speed.

use super::PlanBuilder;
use crate::shared::plan::Fault;

/// The longest delay of a slow link. Atomic commands need a round trip below half a second.
const SLOWEST_LINK_MS: u64 = 200;

impl PlanBuilder {
    /// Restarts a node with a clock that is wrong by up to two hours, and corrects the clock before
    /// `until_ms`, which must be at least ten seconds later.
    pub(crate) fn restart_with_wrong_clock(&mut self, at_ms: u64, until_ms: u64) {
        let node = self.rng.index(self.nodes);
        let start_ms = at_ms + self.rng.spread(1_000, 8_000);
        if self.rng.percent(50) {
            self.restart(at_ms, start_ms, node);
        } else {
            self.redeploy(at_ms, start_ms, node);
        }
        let off_ms = self.rng.spread(30_000, 7_200_000) as i64;
        let ahead_ms = self.rng.one(&[off_ms, 7_200_000, -off_ms]);
        self.fault(start_ms - 1, Fault::SetClock { node, ahead_ms });
        let corrected_ms = self.rng.between(start_ms + 1, until_ms);
        self.fault(corrected_ms, Fault::SetClock { node, ahead_ms: 0 });
    }

    /// Stops all nodes cleanly in a random order, and starts them in the same order, the reverse
    /// one or any other. It takes less than 45 seconds.
    pub(crate) fn shut_down_all(&mut self, mut at_ms: u64) {
        let longest_gap_ms = (18_000 / self.nodes as u64).max(1);
        let mut order = self.rng.shuffled(self.nodes);
        let gap_ms = self
            .rng
            .one(&[1, longest_gap_ms / 4, longest_gap_ms, longest_gap_ms]);
        for &node in &order {
            self.fault(at_ms, Fault::Leave { node });
            at_ms += gap_ms;
        }
        match self.rng.below(4) {
            0 => order.reverse(),
            1 => order = self.rng.shuffled(self.nodes),
            _ => {}
        }
        // Let the last node finish leaving.
        at_ms += 6_000;
        let gap_ms = self.rng.one(&[1, longest_gap_ms, longest_gap_ms]);
        for node in order {
            self.fault(at_ms, Fault::Start { node });
            at_ms += gap_ms;
        }
    }

    /// Gives some directions a constant extra delay, and all others the usual latency.
    pub(crate) fn make_links_unequal(&mut self, at_ms: u64) {
        let (usual_min_ms, usual_max_ms) = self.settings.latency_ms;
        let slow_percent = self.rng.between(10, 50);
        for from in 0..self.nodes {
            for to in (0..self.nodes).filter(|to| *to != from) {
                let most_extra_ms = SLOWEST_LINK_MS
                    .saturating_sub(u64::from(usual_max_ms))
                    .max(2);
                let extra_ms = if self.rng.percent(slow_percent) {
                    self.rng.spread(2, most_extra_ms)
                } else {
                    0
                };
                let min_ms = usual_min_ms + extra_ms as u32;
                let max_ms = usual_max_ms + extra_ms as u32;
                self.fault(
                    at_ms,
                    Fault::Delay {
                        from,
                        to,
                        min_ms,
                        max_ms,
                    },
                );
            }
        }
    }
}
