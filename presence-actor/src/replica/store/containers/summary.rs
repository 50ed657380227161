//! Cached summaries of strings and hash fields with many entries, so that only the first read after
//! a change scans them.
//!
//! A counter has an entry for each session that incremented it, possibly thousands. The summary is
//! stored next to the entries, and any change to them invalidates it
//! ([`InlineVec`](crate::collections::inline_vec::InlineVec)).

use std::cell::OnceCell;

use parking_lot::Mutex;

use crate::crdts::deadline::ValueExpiry;
use crate::crdts::register::VisibleValue;
use crate::format::dot::OriginIx;

/// Slots with at most this many entries have no summary, because a scan is as cheap. In tests two
/// entries are enough, so that all simulations exercise it.
pub(super) const MAX_UNCACHED_ENTRIES: usize = if cfg!(test) { 1 } else { 64 };

/// Read results cached since the entries last changed. Has its own lock, because readers hold the
/// state lock in shared mode.
#[derive(Debug, Default)]
pub(crate) struct Summary(Mutex<Option<Box<CachedReads>>>);

#[derive(Debug, Default)]
struct CachedReads {
    /// The number that readers see, and
    /// [`Authors::visibility_version`](crate::replica::store::authors::Authors::visibility_version) at that time.
    number: Option<(i64, u32)>,
    expiry: OnceCell<Option<(OriginIx, ValueExpiry)>>,
}

impl Summary {
    /// The visible value at this visibility version. Calls `compute` unless a number is cached.
    pub(in crate::replica::store) fn view<'a>(
        &self,
        version: u32,
        compute: impl FnOnce() -> Option<VisibleValue<'a>>,
    ) -> Option<VisibleValue<'a>> {
        let mut cached = self.0.lock();
        let known = &mut cached.get_or_insert_default().number;
        if let Some((number, at)) = *known
            && at == version
        {
            return Some(VisibleValue::Integer(number));
        }
        let view = compute();
        if let Some(VisibleValue::Integer(number)) = view {
            *known = Some((number, version));
        }
        view
    }

    /// The expiry that the entries set. Calls `compute` only the first time.
    pub(in crate::replica::store) fn expiry(
        &self,
        compute: impl FnOnce() -> Option<(OriginIx, ValueExpiry)>,
    ) -> Option<(OriginIx, ValueExpiry)> {
        *self
            .0
            .lock()
            .get_or_insert_default()
            .expiry
            .get_or_init(compute)
    }
}
