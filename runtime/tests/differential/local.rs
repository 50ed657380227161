//! The headcount side: a `LocalPresence` with a manual clock, on a runtime whose timers fire
//! without waiting.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use headcount::config::Limits;
use headcount::{Command, LocalPresence};
use headcount_cluster::{WallClock, WallMs};
use tokio::runtime::Runtime;

use crate::reply::NormalisedReply;
use crate::sequence::Step;

#[derive(Debug)]
struct ManualClock(AtomicU64);

impl WallClock for ManualClock {
    fn now(&self) -> WallMs {
        WallMs(self.0.load(Ordering::Relaxed))
    }
}

pub(crate) struct Local {
    presence: LocalPresence,
    clock: Arc<ManualClock>,
    runtime: Runtime,
}

impl Local {
    pub(crate) fn new() -> Self {
        let clock = Arc::new(ManualClock(AtomicU64::new(1_700_000_000_000)));
        let presence =
            LocalPresence::with_limits(Limits::default(), Arc::clone(&clock) as Arc<dyn WallClock>);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        Self {
            presence,
            clock,
            runtime: runtime.unwrap(),
        }
    }

    pub(crate) fn presence(&self) -> &LocalPresence {
        &self.presence
    }

    pub(crate) fn execute(&mut self, step: &Step) -> NormalisedReply {
        match step {
            Step::Command(args) => {
                let outcome = match Command::parse(args) {
                    Ok(command) => self.runtime.block_on(command.execute(&self.presence)),
                    Err(error) => Err(error),
                };
                NormalisedReply::from_headcount(step, outcome)
            }
            Step::AdvanceTime { seconds } => {
                self.clock.0.fetch_add(seconds * 1_000, Ordering::Relaxed);
                NormalisedReply::Nil
            }
        }
    }
}
