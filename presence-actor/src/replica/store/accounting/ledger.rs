//! Entry counts by origin, and the index of entries by owner.
//!
//! Entries are counted by origin to decide when an origin can be forgotten. An owner's entries are
//! removed together, so they are indexed to avoid a scan of all keys. All code that adds or removes
//! an entry must update the ledger; `protocol/monitoring/invariants.rs` checks that it agrees with the entries.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::task::AtomicWaker;

use super::index_memory::IndexMemory;
use super::memory_cost;
use super::owner_index::{OwnedSlot, OwnerIndex};
use super::session_counts::SessionCounts;
use crate::collections::blob::Blob;
use crate::format::dot::{OriginIx, Owner, Tag};
use crate::format::element::ElementKey;
use crate::types::database::{Database, KeyCounts};
use crate::types::reserved_keys::{AWARD_PREFIX, FLAGS_KEY, KICKS_KEY, RECEIPTS_PREFIX};

/// The location of an entry within its key. Names are those in the key's table, so that the owner
/// index can share them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Slot<'a> {
    String,
    Member(&'a Blob),
    Field(&'a Blob),
    Element(&'a ElementKey),
    Expiry,
}

/// Entry counts, memory accounting and the owner index.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    entries: usize,
    bytes: usize,
    /// The sum of all [`IndexMemory`] values.
    index_bytes: Arc<AtomicUsize>,
    keys: KeyCounts,
    has_notification_flags: bool,
    has_kick_orders: bool,
    /// Woken when [`KICKS_KEY`] appears. A watch on it would cost every write of every node.
    pub(crate) first_kick_order: AtomicWaker,
    /// How many keys hold the records or the receipts of awards.
    award_keys: usize,
    /// By the origin's index.
    entries_of: Vec<usize>,
    owned: OwnerIndex,
    sessions: SessionCounts,
}

impl Ledger {
    pub(crate) fn entries(&self) -> usize {
        self.entries
    }

    /// The bytes accounted to keys and entries.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.owned.bytes()
    }

    /// The bytes accounted to keys, entries and this node's sorted indexes.
    pub(crate) fn bytes_with_indexes(&self) -> usize {
        self.bytes() + self.index_bytes.load(Ordering::Relaxed)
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
        self.keys.add(key);
        self.award_keys += usize::from(is_award_key(key));
        self.sessions.key_added(key);
        self.has_notification_flags |= key == FLAGS_KEY;
        if key == KICKS_KEY {
            self.has_kick_orders = true;
            self.first_kick_order.wake();
        }
    }

    pub(crate) fn key_removed(&mut self, key: &[u8]) {
        self.bytes -= memory_cost::of_key(key);
        self.keys.remove(key);
        self.award_keys -= usize::from(is_award_key(key));
        self.sessions.key_removed(key);
        self.has_notification_flags &= key != FLAGS_KEY;
        self.has_kick_orders &= key != KICKS_KEY;
    }

    /// The number of stored keys in a database, including hidden ones.
    pub(crate) fn keys_in(&self, database: Database) -> usize {
        self.keys.get(database)
    }

    pub(crate) fn has_award_keys(&self) -> bool {
        self.award_keys > 0
    }

    /// Whether [`FLAGS_KEY`] is stored.
    #[inline]
    pub(crate) fn has_notification_flags(&self) -> bool {
        self.has_notification_flags
    }

    /// Whether [`KICKS_KEY`] is stored.
    pub(crate) fn has_kick_orders(&self) -> bool {
        self.has_kick_orders
    }

    /// How many entries an origin has written.
    pub(crate) fn entries_of(&self, origin: OriginIx) -> usize {
        self.entries_of.get(origin.index()).copied().unwrap_or(0)
    }

    /// Records a new entry whose value has `value` bytes.
    pub(crate) fn entry_added(&mut self, key: &[u8], slot: Slot<'_>, tag: &Tag, value: usize) {
        self.entries += 1;
        self.bytes += memory_cost::of_entry(key, slot, value);
        let origin = tag.origin.index();
        if origin >= self.entries_of.len() {
            self.entries_of.resize(origin + 1, 0);
        }
        self.entries_of[origin] += 1;
        if matches!(slot, Slot::Field(_)) {
            self.sessions.field_added(key, tag);
        }
        if let Some(slot) = owned_slot(slot, tag) {
            self.owned.add(tag.origin, tag.owner, key, slot);
        }
    }

    /// Records that a new entry is not its field's only one.
    pub(crate) fn surplus_entry_added(&mut self, key: &[u8], field: &Blob) {
        self.sessions.surplus_added(key, field);
    }

    /// Records the removal of an entry whose value had `value` bytes.
    pub(crate) fn entry_removed(&mut self, key: &[u8], slot: Slot<'_>, tag: &Tag, value: usize) {
        self.entries -= 1;
        self.bytes -= memory_cost::of_entry(key, slot, value);
        self.entries_of[tag.origin.index()] -= 1;
        if let Slot::Field(field) = slot {
            self.sessions.field_removed(key, field, tag);
        }
        if let Some(slot) = owned_slot(slot, tag) {
            self.owned.remove(tag.origin, tag.owner, key, slot);
        }
    }

    /// Records that an entry's value changed in size.
    pub(crate) fn value_resized(&mut self, before: usize, after: usize) {
        self.bytes = self.bytes + memory_cost::of_value(after) - memory_cost::of_value(before);
    }

    /// Whether an owner has any entry.
    pub(crate) fn owns_any(&self, origin: OriginIx, owner: Owner) -> bool {
        self.location_count(origin, owner) > 0
    }

    /// At how many locations an owner has entries.
    pub(crate) fn location_count(&self, origin: OriginIx, owner: Owner) -> usize {
        self.owned.location_count(origin, owner)
    }

    /// Any one location of an owner's entries, and its entry count there.
    pub(crate) fn any_location(
        &self,
        origin: OriginIx,
        owner: Owner,
    ) -> Option<((Blob, OwnedSlot), usize)> {
        self.owned.locations(origin, owner).next()
    }

    /// All locations of an owner's entries.
    pub(crate) fn locations(&self, origin: OriginIx, owner: Owner) -> Vec<(Blob, OwnedSlot)> {
        let locations = self.owned.locations(origin, owner);
        locations.map(|(location, _)| location).collect()
    }

    /// The keys in which the selected origins have ephemeral entries, at least once for each owner.
    /// Does not visit every entry.
    pub(crate) fn keys_owned_by(
        &self,
        is_selected: impl Fn(OriginIx) -> bool,
    ) -> impl Iterator<Item = &Blob> {
        self.owned
            .location_counts()
            .filter(move |((origin, _), _)| is_selected(*origin))
            .flat_map(|((origin, owner), _)| self.owned.keys(*origin, *owner))
    }

    /// The keys in which an owner has entries.
    pub(crate) fn keys_of(&self, origin: OriginIx, owner: Owner) -> impl Iterator<Item = &Blob> {
        self.owned.keys(origin, owner)
    }

    /// The owners of an origin that have entries.
    pub(crate) fn owners(&self, origin: OriginIx) -> Vec<Owner> {
        self.owned.owners(origin).collect()
    }

    /// The lowest owner of an origin that has entries, so a client only if all are clients.
    pub(crate) fn any_owner(&self, origin: OriginIx) -> Option<Owner> {
        self.owned.owners(origin).next()
    }

    /// Where each owner's entries are.
    pub(crate) fn owned(&self) -> &OwnerIndex {
        &self.owned
    }

    pub(crate) fn sessions(&self) -> &SessionCounts {
        &self.sessions
    }
}

fn owned_slot(slot: Slot<'_>, tag: &Tag) -> Option<OwnedSlot> {
    if tag.owner.is_shared() {
        return None;
    }
    match slot {
        Slot::String => Some(OwnedSlot::String),
        Slot::Member(member) => Some(OwnedSlot::Member(member.clone())),
        Slot::Field(field) => Some(OwnedSlot::Field(field.clone())),
        Slot::Element(name) => Some(OwnedSlot::Element(Box::new(*name))),
        Slot::Expiry => None,
    }
}

fn is_award_key(key: &[u8]) -> bool {
    let prefixes = [AWARD_PREFIX, RECEIPTS_PREFIX];
    prefixes.iter().any(|it| key.starts_with(it.as_bytes()))
}
