//! Pause detection: a long gap between two inputs means that this process did not run.
//!
//! A pause does not count towards a member's grace period, because the process received nothing
//! during it. Afterwards, it suspects no other node until it has been running again for a while.

use std::time::Duration;

/// How long a process suspects no member after a pause, as a multiple of the pause threshold.
const RECOVERY_FACTOR: u32 = 3;

#[derive(Debug)]
pub(super) struct Pauses {
    /// A longer gap between two inputs is a pause.
    threshold: Duration,
    last_input: Duration,
    recovered_at: Duration,
    /// When the last pause ended during which peers may have marked this node Down.
    pub(super) resumed_at: Option<Duration>,
}

impl Pauses {
    pub(super) fn new(gossip_interval: Duration) -> Self {
        Self {
            threshold: (gossip_interval * 5).max(Duration::from_secs(1)),
            last_input: Duration::ZERO,
            recovered_at: Duration::ZERO,
            resumed_at: None,
        }
    }

    /// Records an input, and returns the pause before it.
    pub(super) fn advance(&mut self, now: Duration) -> Option<Duration> {
        let pause = self.before(now);
        if pause.is_some() {
            self.recovered_at = now + self.threshold * RECOVERY_FACTOR;
        }
        self.last_input = self.last_input.max(now);
        pause
    }

    /// The gap from the last input to `now`, if it is a pause.
    pub(super) fn before(&self, now: Duration) -> Option<Duration> {
        Some(now.saturating_sub(self.last_input)).filter(|gap| *gap > self.threshold)
    }

    /// Whether the last pause is too recent to suspect a member.
    pub(super) fn is_recovering(&self, now: Duration) -> bool {
        now < self.recovered_at
    }

    pub(super) fn last_input(&self) -> Duration {
        self.last_input
    }
}
