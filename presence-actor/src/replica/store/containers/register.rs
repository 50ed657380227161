//! The storage of a string or hash field: a [`register`], its cached reads and its accounting.

use headcount_cluster::primitives::knobs::Knob;
use headcount_cluster::{Hlc, Origin};

use super::counter_tombstones::{CounterTombstones, TombstoneKey};
use super::summary::{MAX_UNCACHED_ENTRIES, Summary};
use crate::collections::blob::Blob;
use crate::collections::inline_vec::InlineVec;
use crate::crdts::counter::{Contribution, ErasedContribution};
use crate::crdts::deadline::ValueExpiry;
use crate::crdts::register::{self, Context, Entry, VisibleValue};
use crate::format::dot::{OriginIx, Owner, Tag};
use crate::replica::store::accounting::ledger::{Ledger, Slot};
use crate::replica::store::accounting::memory_cost;
use crate::replica::store::authors::Authors;

/// The entries of a slot.
#[derive(Debug, Default)]
pub(crate) struct Register {
    pub(crate) entries: InlineVec<Entry, Summary>,
}

impl Register {
    pub(crate) const EMPTY: Self = Self {
        entries: InlineVec::Heap(None),
    };

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn tags(&self) -> impl Iterator<Item = Tag> {
        self.entries.iter().map(|entry| entry.tag)
    }

    /// The value that counts as last written, among entries for which `is_visible` holds.
    pub(crate) fn winner(
        &self,
        authors: &Authors,
        is_visible: impl Fn(&Tag) -> bool,
    ) -> Option<(&Tag, &Blob, ValueExpiry)> {
        register::winner(&self.entries, |ix| authors.name(ix), is_visible)
    }

    /// What readers see.
    #[inline]
    pub(crate) fn view(&self, authors: &Authors) -> Option<VisibleValue<'_>> {
        if let [entry] = &*self.entries {
            return authors.is_visible(&entry.tag).then(|| entry.read_alone());
        }
        self.merged_view(authors)
    }

    fn merged_view(&self, authors: &Authors) -> Option<VisibleValue<'_>> {
        let compute = || self.compute_view(authors);
        self.summary().map_or_else(compute, |summary| {
            summary.view(authors.visibility_version(), compute)
        })
    }

    /// Computes the visible value by scanning all entries.
    pub(crate) fn compute_view(&self, authors: &Authors) -> Option<VisibleValue<'_>> {
        self.view_of(authors, |tag| authors.is_visible(tag))
    }

    /// The value that the selected entries alone would have.
    pub(crate) fn view_of(
        &self,
        authors: &Authors,
        is_selected: impl Fn(&Tag) -> bool + Copy,
    ) -> Option<VisibleValue<'_>> {
        register::read(&self.entries, |ix| authors.name(ix), is_selected)
    }

    /// The expiry that the last written value gives its key, hidden values included, and the origin
    /// that set it.
    pub(crate) fn expiry(&self, authors: &Authors) -> Option<(OriginIx, ValueExpiry)> {
        let compute = || {
            self.winner(authors, |_| true)
                .map(|(tag, _, expiry)| (tag.origin, expiry))
        };
        self.summary()
            .map_or_else(compute, |summary| summary.expiry(compute))
    }

    /// The cached summary, if there are many entries.
    fn summary(&self) -> Option<&Summary> {
        self.entries
            .cache()
            .filter(|_| self.entries.len() > Knob::UncachedEntries.cap(MAX_UNCACHED_ENTRIES))
    }

    /// The latest write that readers see; decides between types.
    pub(crate) fn newest(&self, authors: &Authors) -> Option<(Hlc, Origin)> {
        self.entries
            .iter()
            .filter(|entry| authors.is_visible(&entry.tag))
            .map(|entry| authors.write_order(&entry.tag))
            .max()
    }

    /// An origin's own contribution.
    pub(crate) fn contribution(&self, origin: OriginIx, owner: Owner) -> Option<&Contribution> {
        self.entries
            .iter()
            .filter(|entry| entry.tag.origin == origin && entry.tag.owner == owner)
            .find_map(Entry::contribution)
    }

    /// Overwrites this node's own value [in place](register::overwrite). Returns whether it did.
    #[inline]
    pub(crate) fn overwrite(&mut self, tag: Tag, value: &[u8], ledger: &mut Ledger) -> bool {
        register::overwrite(&mut self.entries, tag, value)
            .map(|replaced_bytes| ledger.value_resized(replaced_bytes, value.len()))
            .is_some()
    }

    /// Removes the entries that match `should_remove`, for owners that have left.
    pub(crate) fn drop_entries(
        &mut self,
        should_remove: impl Fn(&Tag) -> bool,
        context: &mut RegisterContext<'_>,
    ) {
        register::drop_entries(&mut self.entries, |it| should_remove(&it.tag), context);
    }
}

/// The register's key and field, and the indexes to update when it changes.
#[derive(Debug)]
pub(crate) struct RegisterContext<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) field: Option<&'a Blob>,
    pub(crate) ledger: &'a mut Ledger,
    /// `None` if no peer could send a snapshot.
    pub(crate) tombstones: Option<&'a mut CounterTombstones>,
}

impl<'a> RegisterContext<'a> {
    pub(crate) fn field_bytes(&self) -> Option<&'a [u8]> {
        self.field.map(|field| &**field)
    }
}

impl Context for RegisterContext<'_> {
    fn field(&self) -> Option<&[u8]> {
        self.field_bytes()
    }

    fn entry_added(&mut self, entry: &Entry, is_first: bool) {
        if let Some(field) = self.field.filter(|_| !is_first) {
            self.ledger.surplus_entry_added(self.key, field);
        }
        let slot = self.field.map_or(Slot::String, Slot::Field);
        self.ledger
            .entry_added(self.key, slot, &entry.tag, entry.content().bytes());
        self.ledger
            .cost_changed(0, memory_cost::of_content(self.key, entry.content()));
    }

    fn entry_removed(&mut self, entry: &Entry) {
        let slot = self.field.map_or(Slot::String, Slot::Field);
        self.ledger
            .entry_removed(self.key, slot, &entry.tag, entry.content().bytes());
        self.ledger
            .cost_changed(memory_cost::of_content(self.key, entry.content()), 0);
    }

    fn value_resized(&mut self, before_bytes: usize, after_bytes: usize) {
        self.ledger.value_resized(before_bytes, after_bytes);
    }

    fn change_entry(&mut self, entry: &mut Entry, change: impl FnOnce(&mut Entry)) {
        let before = memory_cost::of_content(self.key, entry.content());
        change(entry);
        self.ledger
            .cost_changed(before, memory_cost::of_content(self.key, entry.content()));
    }

    fn record_tombstone(&mut self, tag: &Tag, erased: ErasedContribution) {
        let key = TombstoneKey {
            key: self.key,
            field: self.field_bytes(),
            origin: tag.origin,
            owner: tag.owner,
        };
        if let Some(tombstones) = &mut self.tombstones {
            tombstones.record(key, erased);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_the_size_of_its_tag_and_value() {
        assert_eq!(
            (size_of::<Tag>(), size_of::<Entry>(), size_of::<Register>()),
            (24, 40, 40)
        );
        assert_eq!(size_of::<crate::crdts::set::Tags>(), 24);
    }
}
