//! Faults at calls: the windows of time in which a machine's calls are delayed, time out or fail.
//!
//! Each window has its own generator, and nothing is drawn outside a window, so removing one while a
//! plan is shrunk leaves the others as they were.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount::simulation::{Delay, FailedCall};

use super::world::World;
use crate::shared::generator::SeededRng;

/// The longest injected delay and timeout, which is about a round trip between nodes.
const MAX_WAIT_MS: u64 = 20;

const WAITS_PER_TIMEOUT: u64 = 20;

/// The longest wait for an error: the Redis backend's default command timeout.
const MAX_FAILURE_WAIT_MS: u64 = 2_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CallFault {
    Delays,
    Timeouts,
    Failures,
}

/// The windows of each machine, oldest first. The newest of those that overlap applies.
#[derive(Default)]
pub(crate) struct CallFaults(BTreeMap<(usize, CallFault), Vec<Window>>);

struct Window {
    until: Duration,
    rng: SeededRng,
}

impl World {
    pub(crate) fn begin_call_fault(
        &mut self,
        machine: usize,
        fault: CallFault,
        ms: u64,
        seed: u64,
    ) {
        let duration = Duration::from_millis(ms);
        let what = match fault {
            CallFault::Delays => "slow calls",
            CallFault::Timeouts => "calls that time out",
            CallFault::Failures => "calls that fail",
        };
        self.record_action_of(machine, &format!("has {what} for {duration:?}"));
        let window = Window {
            until: self.now().saturating_add(duration),
            rng: SeededRng::new(seed),
        };
        let faults = &mut self.context.call_faults.borrow_mut().0;
        faults.entry((machine, fault)).or_default().push(window);
    }
}

impl CallFaults {
    pub(super) fn draw_delay(&mut self, machine: usize, now: Duration) -> Delay {
        let Some(rng) = self.rng(machine, CallFault::Delays, now) else {
            return Delay::None;
        };
        match rng.below(8) {
            0 => Delay::Sleep(Duration::from_millis(rng.between(1, MAX_WAIT_MS))),
            1 => Delay::Yields(2),
            2 | 3 => Delay::Yields(1),
            _ => Delay::None,
        }
    }

    pub(super) fn draw_timeout(&mut self, machine: usize, now: Duration) -> Option<Duration> {
        let rng = self.rng(machine, CallFault::Timeouts, now)?;
        (rng.below(WAITS_PER_TIMEOUT) == 0)
            .then(|| Duration::from_millis(rng.between(0, MAX_WAIT_MS)))
    }

    pub(super) fn draw_failure(&mut self, machine: usize, now: Duration) -> Option<FailedCall> {
        let rng = self.rng(machine, CallFault::Failures, now)?;
        Some(FailedCall {
            wait: Duration::from_millis(rng.spread(1, MAX_FAILURE_WAIT_MS)),
            is_executed: rng.percent(25),
        })
    }

    fn rng(&mut self, machine: usize, fault: CallFault, now: Duration) -> Option<&mut SeededRng> {
        let windows = self.0.get_mut(&(machine, fault))?;
        windows.retain(|it| now < it.until);
        Some(&mut windows.last_mut()?.rng)
    }
}
