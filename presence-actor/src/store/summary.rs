//! Cached summaries of slots with many entries, so that only the first read after a change scans them.
//!
//! A counter has an entry for each session that incremented it, possibly thousands. The summary is stored next to the
//! entries, and any change to them invalidates it ([`Few`](crate::few::Few)).

use std::cell::OnceCell;

use parking_lot::Mutex;

use super::register::{ValueExpiry, View};
use crate::dot::OriginIx;

/// Slots with at most this many entries have no summary, because a scan is as cheap. In tests two entries are enough,
/// so that all simulations exercise it.
pub(super) const FEW_ROWS: usize = if cfg!(test) { 1 } else { 64 };

/// Read results cached since the entries last changed. Has its own lock, because readers hold the state lock in shared
/// mode.
#[derive(Debug, Default)]
pub(crate) struct Summary(Mutex<Option<Box<Found>>>);

#[derive(Debug, Default)]
struct Found {
    /// The number that readers see, and [`Authors::sight`](super::authors::Authors::sight) at that time.
    number: Option<(i64, u32)>,
    expiry: OnceCell<Option<(OriginIx, ValueExpiry)>>,
}

impl Summary {
    /// The visible value at this visibility version. Calls `compute` unless a number is cached.
    pub(super) fn view<'a>(&self, sight: u32, look: impl FnOnce() -> Option<View<'a>>) -> Option<View<'a>> {
        let mut found = self.0.lock();
        let known = &mut found.get_or_insert_default().number;
        if let Some((number, at)) = *known
            && at == sight
        {
            return Some(View::Integer(number));
        }
        let view = look();
        if let Some(View::Integer(number)) = view {
            *known = Some((number, sight));
        }
        view
    }

    /// The expiry that the entries set. Calls `compute` only the first time.
    pub(super) fn expiry(
        &self,
        look: impl FnOnce() -> Option<(OriginIx, ValueExpiry)>,
    ) -> Option<(OriginIx, ValueExpiry)> {
        *self.0.lock().get_or_insert_default().expiry.get_or_init(look)
    }
}
