//! Watchdog of the event loop that runs durable rooms.
//!
//! The node has its own thread, which keeps renewing the lease while the event loop hangs. The
//! watchdog therefore pings the event loop. It counts intervals instead of reading the clock, so
//! that a pause of the whole process is not a stall.

use std::sync::atomic::Ordering;
use std::time::Duration;

use headcount_cluster::platform::executor::sleep;

use super::DurableRooms;
use crate::actors::host::RunnerState;

const PING_INTERVAL: Duration = Duration::from_millis(500);

/// How long a ping may be unanswered. Colyseus' own requests time out after the same time.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

impl DurableRooms {
    /// Watches the event loop until the host stops. `ping` must make it call [`pong`](Self::pong).
    /// If it stalls for `move_after`, the rooms move to other hosts, each at most once in its life.
    pub async fn watch_event_loop(&self, move_after: Option<Duration>, ping: impl Fn()) {
        let mut silence = Duration::ZERO;
        while !self.signals.stop.is_cancelled() {
            if self.awaits_pong.swap(true, Ordering::AcqRel) {
                silence += PING_INTERVAL;
            } else {
                silence = Duration::ZERO;
                ping();
            }
            if silence == STALL_TIMEOUT {
                tracing::warn!(node = %self.kind.services.me, "the event loop of this process has stalled, so \
                    matchmaking skips its durable rooms {:?} until it responds", self.name);
            }
            *self.signals.runner_state.lock() = if silence < STALL_TIMEOUT {
                RunnerState::Responsive
            } else if move_after.is_some_and(|limit| silence >= limit) {
                RunnerState::Evacuating
            } else {
                RunnerState::Stalled
            };
            sleep(PING_INTERVAL).await;
        }
    }

    /// Answers a ping.
    pub fn pong(&self) {
        self.awaits_pong.store(false, Ordering::Release);
        *self.signals.runner_state.lock() = RunnerState::Responsive;
    }
}
