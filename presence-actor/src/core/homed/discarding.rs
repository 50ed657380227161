//! Removal of list elements without a home node, as in `LTRIM` and `LREM`.
//!
//! Each removal is written as a pop operation that belongs to no call. All releases understand that, and no node
//! requeues the element.

use headcount_cluster::WallMs;
use headcount_cluster::knobs::Knob;

use crate::core::State;
use crate::element::ElementKey;
use crate::limits::MAX_TAKEN_ELEMENTS;

impl State {
    /// Removes elements that [`elements`](crate::core::Replica::elements) has named.
    pub fn discard(&mut self, key: &[u8], elements: &[ElementKey], now: WallMs) {
        // Only the latest pops are remembered, so the earlier ones need not be noted.
        let (earlier, latest) =
            elements.split_at(elements.len().saturating_sub(Knob::TakenElements.cap(MAX_TAKEN_ELEMENTS)));
        if !earlier.is_empty() {
            self.replica.take_all(key, earlier, now);
        }
        for element in latest {
            self.replica.take(key, *element, None, now);
            self.note_homed_write();
        }
    }
}
