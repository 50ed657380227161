//! Removal of list elements without a home node, as in `LTRIM`, `LREM` and `LSET`.
//!
//! Each removal is written as a pop operation that belongs to no call. All releases understand such
//! an operation, and no node requeues the element.

use headcount_cluster::WallMs;
use headcount_cluster::knobs::Knob;

use crate::core::State;
use crate::core::replica::rewrite::ListEdit;
use crate::element::ElementKey;
use crate::error::Result;
use crate::limits::MAX_POPPED_ELEMENTS;

impl State {
    /// Replaces an element that [`elements`](crate::core::Replica::elements) has named, or inserts a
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
