//! Counts of tracked sessions and of their topics, so that metrics need neither a scan nor an index.
//!
//! A session is a field of a topic's hash. Its entries are counted by their origin and their owner's
//! visibility class, so the counts stay valid when a node goes Down or returns. The few sessions that
//! have several entries are listed, so that a reader can count each once.

use std::collections::BTreeMap;

use crate::collections::blob::Blob;
use crate::format::dot::{OriginIx, Owner, Tag};
use crate::replica::presences::keys::KEY_PREFIX;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SessionCounts {
    /// No count is zero.
    entries: BTreeMap<(OriginIx, Owner), usize>,
    /// By key and field, how many entries a session has beyond its first. No count is zero.
    surplus: BTreeMap<(Blob, Blob), usize>,
    topics: usize,
}

impl SessionCounts {
    pub(super) fn key_added(&mut self, key: &[u8]) {
        self.topics += usize::from(key.starts_with(KEY_PREFIX));
    }

    pub(super) fn key_removed(&mut self, key: &[u8]) {
        self.topics -= usize::from(key.starts_with(KEY_PREFIX));
    }

    /// Records a new entry in a field of any key.
    pub(super) fn field_added(&mut self, key: &[u8], tag: &Tag) {
        if key.starts_with(KEY_PREFIX) {
            let owner = (tag.origin, tag.owner.visibility_class());
            *self.entries.entry(owner).or_default() += 1;
        }
    }

    /// Records that the new entry is not the field's only one.
    pub(super) fn surplus_added(&mut self, key: &[u8], field: &Blob) {
        if key.starts_with(KEY_PREFIX) {
            *self.surplus.entry((key.into(), field.clone())).or_default() += 1;
        }
    }

    /// Records the removal of an entry from a field of any key.
    pub(super) fn field_removed(&mut self, key: &[u8], field: &Blob, tag: &Tag) {
        if key.starts_with(KEY_PREFIX) {
            decrement(
                &mut self.entries,
                &(tag.origin, tag.owner.visibility_class()),
            );
            if !self.surplus.is_empty() {
                decrement(&mut self.surplus, &(key.into(), field.clone()));
            }
        }
    }

    /// The stored topics, including those whose sessions are all hidden.
    pub(crate) fn topics(&self) -> usize {
        self.topics
    }

    /// The number of entries of each origin and visibility class, including hidden ones.
    pub(crate) fn entries(&self) -> &BTreeMap<(OriginIx, Owner), usize> {
        &self.entries
    }

    /// The keys and fields of the sessions with several entries.
    pub(crate) fn with_several_entries(&self) -> impl Iterator<Item = &(Blob, Blob)> {
        self.surplus.keys()
    }
}

fn decrement<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) {
    match counts.get_mut(key) {
        Some(count @ 2..) => *count -= 1,
        Some(_) => _ = counts.remove(key),
        None => {}
    }
}
