//! Removal of list elements without a home node, as in `LTRIM` and `LREM`.
//!
//! Each removal is written as a pop operation that belongs to no call. All releases understand such
//! an operation, and no node requeues the element.

use headcount_cluster::WallMs;
use headcount_cluster::knobs::Knob;

use crate::core::State;
use crate::element::ElementKey;
use crate::limits::MAX_POPPED_ELEMENTS;

impl State {
    /// Removes elements that [`elements`](crate::core::Replica::elements) has named.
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
