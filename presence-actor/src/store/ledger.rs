//! Entry counts by origin, and the index of entries by owner.
//!
//! Entries are counted by origin to decide when an origin can be forgotten. An owner's entries are
//! removed together, so they are indexed to avoid a scan of all keys. All code that adds or removes
//! an entry must update the ledger; `core/invariants.rs` checks that it agrees with the entries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::index_memory::IndexMemory;
use super::memory_cost;
use crate::blob::Blob;
use crate::dot::{OriginIx, Owner, Tag};
use crate::element::ElementKey;

/// The location of an entry within its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Slot<'a> {
    String,
    Member(&'a [u8]),
    Field(&'a [u8]),
    Element(&'a ElementKey),
    Expiry,
}

/// The location of an ephemeral entry, as stored in the owner index.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OwnedSlot {
    String,
    Member(Blob),
    Field(Blob),
    /// Boxed, because an element's key is larger than the other variants and elements are rarely
    /// ephemeral.
    Element(Box<ElementKey>),
}

/// Entry locations, with the owner's entry count at each. A tree, because it grows without a
/// rehashing pause.
pub(crate) type Locations = BTreeMap<(Blob, OwnedSlot), u32>;

/// Entry counts, memory accounting and the owner index.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    entries: usize,
    bytes: usize,
    /// The sum of all [`IndexMemory`] values.
    index_bytes: Arc<AtomicUsize>,
    reserved_keys: usize,
    /// By the origin's index.
    entries_of: Vec<usize>,
    owned: BTreeMap<(OriginIx, Owner), Locations>,
}

/// Whether a key is one of headcount's own: of rooms, actors, leases and the like.
pub(crate) fn is_reserved(key: &[u8]) -> bool {
    key.starts_with(b"headcount:")
}

impl Ledger {
    pub(crate) fn entries(&self) -> usize {
        self.entries
    }

    /// The bytes accounted to keys and entries.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes accounted to keys, entries and this node's sorted indexes.
    pub(crate) fn bytes_with_indexes(&self) -> usize {
        self.bytes + self.index_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn index_memory(&self) -> IndexMemory {
        IndexMemory::new(&self.index_bytes)
    }

    /// Records that something other than an entry or a key has changed its [`memory_cost`].
    pub(crate) fn cost_changed(&mut self, before: usize, after: usize) {
        self.bytes = self.bytes + after - before;
    }

    pub(crate) fn key_added(&mut self, key: &[u8]) {
        self.bytes += memory_cost::of_key(key);
        self.reserved_keys += usize::from(is_reserved(key));
    }

    pub(crate) fn key_removed(&mut self, key: &[u8]) {
        self.bytes -= memory_cost::of_key(key);
        self.reserved_keys -= usize::from(is_reserved(key));
    }

    pub(crate) fn reserved_keys(&self) -> usize {
        self.reserved_keys
    }

    /// How many entries an origin has written.
    pub(crate) fn entries_of(&self, origin: OriginIx) -> usize {
        self.entries_of.get(origin.index()).copied().unwrap_or(0)
    }

    /// Records a new entry whose value has `value` bytes.
    pub(crate) fn entry_added(&mut self, key: &[u8], slot: Slot<'_>, tag: &Tag, value: usize) {
        self.entries += 1;
        self.bytes += memory_cost::of_entry(key, slot, !tag.owner.is_shared(), value);
        let origin = tag.origin.index();
        if origin >= self.entries_of.len() {
            self.entries_of.resize(origin + 1, 0);
        }
        self.entries_of[origin] += 1;
        if let Some(slot) = owned_slot(slot, tag) {
            *self
                .owned
                .entry((tag.origin, tag.owner))
                .or_default()
                .entry((key.into(), slot))
                .or_default() += 1;
        }
    }

    /// Records the removal of an entry whose value had `value` bytes.
    pub(crate) fn entry_removed(&mut self, key: &[u8], slot: Slot<'_>, tag: &Tag, value: usize) {
        self.entries -= 1;
        self.bytes -= memory_cost::of_entry(key, slot, !tag.owner.is_shared(), value);
        self.entries_of[tag.origin.index()] -= 1;
        let Some(slot) = owned_slot(slot, tag) else {
            return;
        };
        let owner = (tag.origin, tag.owner);
        let Some(locations) = self.owned.get_mut(&owner) else {
            return;
        };
        let location = (key.into(), slot);
        if let Some(count) = locations.get_mut(&location) {
            *count -= 1;
            if *count == 0 {
                locations.remove(&location);
            }
        }
        if locations.is_empty() {
            self.owned.remove(&owner);
        }
    }

    /// Records that an entry's value changed in size.
    pub(crate) fn value_resized(&mut self, before: usize, after: usize) {
        self.bytes = self.bytes + memory_cost::of_value(after) - memory_cost::of_value(before);
    }

    /// Whether an owner has any entry.
    pub(crate) fn owns_any(&self, origin: OriginIx, owner: Owner) -> bool {
        self.owned.contains_key(&(origin, owner))
    }

    /// At how many locations an owner has entries.
    pub(crate) fn location_count(&self, origin: OriginIx, owner: Owner) -> usize {
        self.owned.get(&(origin, owner)).map_or(0, Locations::len)
    }

    /// Any one location of an owner's entries, and its entry count there.
    pub(crate) fn any_location(
        &self,
        origin: OriginIx,
        owner: Owner,
    ) -> Option<((Blob, OwnedSlot), usize)> {
        self.owned
            .get(&(origin, owner))?
            .last_key_value()
            .map(|(location, entries)| (location.clone(), *entries as usize))
    }

    /// All locations of an owner's entries.
    pub(crate) fn locations(&self, origin: OriginIx, owner: Owner) -> Vec<(Blob, OwnedSlot)> {
        self.owned
            .get(&(origin, owner))
            .map(|locations| locations.keys().cloned().collect())
            .unwrap_or_default()
    }

    /// All locations of an origin's owned entries.
    pub(crate) fn locations_of(
        &self,
        origin: OriginIx,
    ) -> impl Iterator<Item = &(Blob, OwnedSlot)> {
        self.owned
            .range((origin, Owner::SHARED)..=(origin, Owner(u32::MAX)))
            .flat_map(|(_, locations)| locations.keys())
    }

    /// The keys in which the selected origins have ephemeral entries, once for each owner. Does not
    /// visit every entry.
    pub(crate) fn keys_owned_by(
        &self,
        is_selected: impl Fn(OriginIx) -> bool,
    ) -> impl Iterator<Item = &Blob> {
        let selected = self
            .owned
            .iter()
            .filter(move |((origin, _), _)| is_selected(*origin));
        selected.flat_map(|(_, locations)| {
            // `OwnedSlot::String` sorts first within a key.
            let previous = |key: &&Blob| {
                Some(
                    &locations
                        .range(..((*key).clone(), OwnedSlot::String))
                        .next_back()?
                        .0
                        .0,
                )
            };
            std::iter::successors(locations.keys().next_back().map(|(key, _)| key), previous)
        })
    }

    /// The owners of an origin that have entries.
    pub(crate) fn owners(&self, origin: OriginIx) -> Vec<Owner> {
        self.owned
            .range((origin, Owner::SHARED)..=(origin, Owner(u32::MAX)))
            .map(|((_, owner), _)| *owner)
            .collect()
    }

    /// The lowest owner of an origin that has entries, so a client only if all are clients.
    pub(crate) fn any_owner(&self, origin: OriginIx) -> Option<Owner> {
        self.owned
            .range((origin, Owner::SHARED)..=(origin, Owner(u32::MAX)))
            .next()
            .map(|((_, owner), _)| *owner)
    }

    /// Where each owner's entries are.
    #[cfg(test)]
    pub(crate) fn owned(&self) -> &BTreeMap<(OriginIx, Owner), Locations> {
        &self.owned
    }

    /// Origins with owned entries, and how many locations they hold.
    pub(crate) fn owned_by_origin(&self) -> BTreeMap<OriginIx, usize> {
        let mut counts = BTreeMap::new();
        for ((origin, _), locations) in &self.owned {
            *counts.entry(*origin).or_default() += locations.len();
        }
        counts
    }
}

fn owned_slot(slot: Slot<'_>, tag: &Tag) -> Option<OwnedSlot> {
    if tag.owner.is_shared() {
        return None;
    }
    match slot {
        Slot::String => Some(OwnedSlot::String),
        Slot::Member(member) => Some(OwnedSlot::Member(member.into())),
        Slot::Field(field) => Some(OwnedSlot::Field(field.into())),
        Slot::Element(name) => Some(OwnedSlot::Element(Box::new(*name))),
        Slot::Expiry => None,
    }
}
