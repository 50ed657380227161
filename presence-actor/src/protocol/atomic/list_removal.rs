//! Removal of list elements without the leader, as in `LTRIM`, `LREM` and `LSET`.
//!
//! Each removal is written as a pop operation that belongs to no call. All releases understand such
//! an operation, and no node requeues the element. Another node may pop it concurrently, which is
//! reported if the removal's caller relies on having been the only one.

use std::collections::VecDeque;

use headcount_cluster::WallMs;
use headcount_cluster::primitives::knobs::Knob;

use crate::format::atomic::PoppedElement;
use crate::format::element::ElementKey;
use crate::protocol::{State, StateEvent};
use crate::replica::commands::rewrite::ListEdit;
use crate::types::error::Result;
use crate::types::limits::MAX_POPPED_ELEMENTS;

/// How many elements of recent `LREM`s are remembered.
const MAX_CLAIMED_ELEMENTS: usize = 1024;

const WARNING_INTERVAL_MS: u64 = 60_000;

/// The elements whose removal this node has recently reported to a caller.
#[derive(Debug, Default)]
pub(super) struct ClaimedElements {
    recent: VecDeque<ElementKey>,
    warned_at: Option<WallMs>,
}

impl State {
    /// Like [`remove_elements`](Self::remove_elements), for a caller that is told how many it has
    /// removed.
    pub fn claim_elements(&mut self, key: &[u8], elements: &[ElementKey], now: WallMs) {
        self.remove_elements(key, elements, now);
        let recent = &mut self.atomic.claimed.recent;
        recent.extend(elements.iter().take(MAX_CLAIMED_ELEMENTS));
        recent.drain(..recent.len().saturating_sub(MAX_CLAIMED_ELEMENTS));
    }

    /// Handles a peer's removal of an element that was already absent here.
    #[cold]
    pub(super) fn check_claimed(&mut self, popped: &PoppedElement) {
        let now = self.uptime.last_round_at();
        let ClaimedElements { recent, warned_at } = &mut self.atomic.claimed;
        if warned_at.is_none_or(|at| now.since_ms(at) >= WARNING_INTERVAL_MS)
            && recent.contains(&popped.element)
        {
            *warned_at = Some(now);
            let key = popped.key.to_bytes();
            self.events
                .push_back(StateEvent::ElementRemovedTwice { key });
            self.peers.wake_shell();
        }
    }

    /// Replaces an element that [`elements`](crate::protocol::Replica::elements) has named, or inserts a
    /// value next to it.
    pub fn edit_list(
        &mut self,
        key: &[u8],
        at: ElementKey,
        edit: ListEdit,
        value: &[u8],
        now: WallMs,
    ) -> Result<()> {
        // Additions come first, because a list that is empty for a moment loses its expiry.
        let outdated = self.replica.add_for_edit(key, at, edit, value, now)?;
        self.remove_elements(key, &outdated, now);
        Ok(())
    }

    /// Removes elements that [`elements`](crate::protocol::Replica::elements) has named.
    pub fn remove_elements(&mut self, key: &[u8], elements: &[ElementKey], now: WallMs) {
        // Only the latest pops are remembered, so the earlier ones need not be noted.
        let (earlier, latest) = elements.split_at(
            elements
                .len()
                .saturating_sub(Knob::PoppedElements.cap(MAX_POPPED_ELEMENTS)),
        );
        if !earlier.is_empty() {
            self.replica.remove_elements_in_bulk(key, earlier, now);
        }
        for element in latest {
            self.replica.remove_element(key, *element, None, now);
            self.process_atomic_write();
        }
    }
}
