//! Elements that are removed without a home, as `LTRIM` and `LREM` do it.
//!
//! Each goes by the operation of a pop that answers no call. So all releases understand it, and no node puts the
//! element back.

use headcount_cluster::WallMs;

use crate::core::State;
use crate::element::ElementKey;

impl State {
    /// Removes elements that [`elements`](crate::core::Replica::elements) has named.
    pub fn discard(&mut self, key: &[u8], elements: &[ElementKey], now: WallMs) {
        for element in elements {
            self.replica.take(key, *element, None, now);
            self.note_homed_write();
        }
    }
}
