//! The stages of a graceful leave, in which no call fails or waits for a timer.
//!
//! 1. The node starts no new calls and waits for the replies to its pending ones. A leader hands
//!    over meanwhile.
//! 2. It closes: it stops executing commands, and its peers acknowledge its writes.
//! 3. It steps down: it reports that it is not ready, which removes it from every view.

use super::queue::CallQueue;
use crate::protocol::State;
use crate::types::error::{Error, Result};

/// A node's progress through a graceful leave.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LeaveStage {
    #[default]
    Running,
    Draining,
    Closed,
    SteppedDown,
}

impl State {
    /// Rejects new atomic commands from now on. Returns whether all earlier ones have their
    /// replies.
    pub fn drain_calls(&mut self) -> bool {
        self.advance_leave(LeaveStage::Draining);
        !self.atomic.calls.has_waiting_caller()
    }

    fn advance_leave(&mut self, stage: LeaveStage) {
        self.atomic.leave_stage = self.atomic.leave_stage.max(stage);
        self.atomic.has_unreviewed_change = true;
        self.wake_atomic();
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.atomic.leave_stage != LeaveStage::Running
    }

    pub(super) fn check_not_leaving(&self) -> Result<()> {
        if self.is_leaving() {
            Err(Error::Closed)
        } else {
            Ok(())
        }
    }

    /// Stops executing commands for other nodes and withdraws local calls, because this node is
    /// leaving. Stored replies are kept for as long as other nodes may ask for them.
    pub(crate) fn close_atomic(&mut self) {
        self.advance_leave(LeaveStage::Closed);
        self.atomic.queue = CallQueue::default();
        self.close_blocking_pops();
        self.close_calls();
    }

    /// Whether a leaving node may stop: it has stepped down, the outcomes of its calls are
    /// known, and no element is waiting to be requeued.
    pub(crate) fn is_atomic_drained(&self) -> bool {
        self.atomic.leave_stage != LeaveStage::Closed
            && self.atomic.calls.is_idle()
            && self.atomic.requeue.len() == 0
    }

    #[inline]
    pub(super) fn can_step_down(&self) -> bool {
        self.atomic.leave_stage == LeaveStage::Closed && self.is_handover_replicated()
    }

    /// Ignores joining nodes, which may take long to load and which catch up with the other
    /// nodes before they become ready.
    fn is_handover_replicated(&self) -> bool {
        let applied = self
            .peers
            .reachable(&self.replica)
            .filter(|peer| peer.ready)
            .map(|peer| peer.applied)
            .min();
        applied.map_or_else(
            || self.unacked_ops() == 0,
            |applied| applied >= self.last_seq(),
        )
    }

    pub(super) fn step_down(&mut self) {
        self.atomic.leave_stage = LeaveStage::SteppedDown;
        self.announce_readiness();
    }

    /// Whether this node reports to its peers that it is ready.
    pub(crate) fn is_advertised_ready(&self) -> bool {
        self.readiness.is_ready()
            && self.atomic.leave_stage != LeaveStage::SteppedDown
            && !self.is_tool()
    }
}
