//! Stalled hosts, whose node is healthy while the code that runs their actors is not responding.
//!
//! Invariant: an actor is moved away from a stalled host at most once in its life. It may be the
//! cause, and would stall each host in turn.

use std::sync::Arc;

use super::ActorHost;
use super::rebalance::{MoveTarget, PlannedMove};
use crate::actors::instance::cell::DesiredState;
use crate::actors::placement::host_status::Hosts;

/// The state of the code that runs a host's actors.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum RunnerState {
    #[default]
    Responsive,
    /// The host keeps its actors, but takes over no others.
    Stalled,
    /// It has been stalled for so long that the host gives up its actors.
    Evacuating,
}

impl ActorHost {
    pub(super) fn is_stalled(&self) -> bool {
        *self.runner_state.lock() != RunnerState::Responsive
    }

    /// Aborts the actors that may move, so that other hosts restore their last snapshots.
    pub(super) fn evacuate_if_due(&self) {
        if *self.runner_state.lock() != RunnerState::Evacuating
            || self.kind.services.store.lacks_majority()
        {
            return;
        }
        let kind = &self.kind;
        let me = &kind.services.me;
        let hosts = Hosts::read(kind);
        let cells: Vec<_> = self.cells.by_id.read().values().cloned().collect();
        let mut count = 0_usize;
        for cell in cells.iter().filter(|cell| cell.can_act()) {
            let claim = cell.claim();
            // An actor that cannot be restored would fail elsewhere, but may yet continue here.
            if !kind.was_evacuated(&claim)
                && kind.restore_obstacle(&claim).is_none()
                && let Some(target) = hosts.for_actor(kind, &cell.id, &claim, Some(me))
                && kind.record_evacuation(&claim).is_ok()
            {
                let planned = PlannedMove::new(MoveTarget::Evacuation(target.clone()));
                (self.moves.borrow_mut()).insert(Arc::clone(&cell.id), planned);
                cell.request_state(DesiredState::Abort);
                count += 1;
            }
        }
        if count > 0 {
            tracing::warn!(node = %me, "{count} of {} actors of kind {:?} are leaving this stalled process, \
                and resume from their last snapshots", cells.len(), kind.name);
        }
    }
}
