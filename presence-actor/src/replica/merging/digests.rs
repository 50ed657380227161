//! Per-entry digests, used to compare two replicas.
//!
//! Both sides skip ephemeral entries of Gone origins. Each node drops those independently, without
//! an operation, so version vectors do not show whether it has done so.

use std::ops::ControlFlow;

use crate::collections::blob::Blob;
use crate::crdts::register::Entry;
use crate::format::dot::Tag;
use crate::format::wire::{EntryDigest, EntrySlot, KeyDigests};
use crate::replica::Replica;
use crate::replica::store::digest::Digest;
use crate::replica::store::key_state::KeyState;
use crate::replica::store::scan::{ScanCursor, ScanItem};
use crate::types::batch_sizes::BatchSizes;

/// Bytes of names and values after which a batch ends. Hashing them takes about a tenth of a
/// millisecond.
const MAX_HASHED_BYTES: usize = 1024 * 1024;

impl Replica {
    /// The digests of the next entries of a scan. Skips entries that the version vector does not
    /// cover yet.
    pub(crate) fn next_digests(
        &self,
        cursor: &mut ScanCursor,
        batch_sizes: BatchSizes,
    ) -> Vec<KeyDigests> {
        let mut digest = Digest::new(&self.origins);
        let mut batch: Vec<KeyDigests> = Vec::new();
        let mut entries = 0;
        let mut name_bytes = 0;
        self.keyspace.scan(cursor, |key, item| {
            digest.hash_item(key, item, |tag, hash| {
                if self.origins.get(tag.origin).applied < tag.seq {
                    return;
                }
                if batch.last().is_none_or(|last| last.key != *key) {
                    name_bytes += key.len();
                    batch.push(KeyDigests {
                        key: key.clone(),
                        entries: Vec::new(),
                    });
                }
                let entry = self.entry_digest(item, tag, hash);
                if let EntrySlot::Field(name) | EntrySlot::Member(name) = &entry.slot {
                    name_bytes += name.len();
                }
                if let Some(last) = batch.last_mut() {
                    last.entries.push(entry);
                }
            });
            entries += item.entry_count();
            let is_full = entries >= batch_sizes.chunk_entries
                || name_bytes >= batch_sizes.frame_bytes
                || digest.bytes() >= MAX_HASHED_BYTES;
            if is_full {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        batch
    }

    fn entry_digest(&self, item: ScanItem<'_>, tag: &Tag, hash: u64) -> EntryDigest {
        let slot = match item {
            ScanItem::String(_) => EntrySlot::String,
            ScanItem::Expiry(_) => EntrySlot::Expiry,
            ScanItem::Member(member, _) => EntrySlot::Member(member.clone()),
            ScanItem::Element(name, _) => EntrySlot::Element(*name),
            ScanItem::Field(field, _) => EntrySlot::Field(field.clone()),
        };
        let owned_by = (!tag.owner.is_shared()).then(|| self.origins.name(tag.origin));
        EntryDigest {
            slot,
            seq: tag.seq,
            owned_by,
            hash: hash as u32,
        }
    }

    /// Whether an entry is stored here with the same content, or `None` if its owner is Gone.
    pub(crate) fn has_entry(&self, key: &Blob, entry: &EntryDigest) -> Option<bool> {
        if entry
            .owned_by
            .is_some_and(|origin| self.origins.is_gone(origin))
        {
            return None;
        }
        let mut digest = Digest::new(&self.origins);
        let mut is_stored = false;
        for item in self
            .keyspace
            .keys
            .get(key)
            .into_iter()
            .flat_map(|key_state| candidate_items(key_state, entry))
        {
            digest.hash_item(key, item, |_, hash| is_stored |= hash as u32 == entry.hash);
        }
        Some(is_stored)
    }
}

/// The items of a key that may contain an entry.
fn candidate_items<'a>(key_state: &'a KeyState, entry: &'a EntryDigest) -> Vec<ScanItem<'a>> {
    let entries_of = |field| {
        let entries = key_state
            .register(field)
            .into_iter()
            .flat_map(|register| register.entries.iter());
        entries.filter(|stored: &&Entry| stored.tag.seq == entry.seq)
    };
    match &entry.slot {
        EntrySlot::String => entries_of(None).map(ScanItem::String).collect(),
        EntrySlot::Field(field) => entries_of(Some(field))
            .map(|stored| ScanItem::Field(field, stored))
            .collect(),
        EntrySlot::Expiry => vec![ScanItem::Expiry(key_state.expiry())],
        EntrySlot::Member(member) => {
            let tags = key_state
                .set()
                .and_then(|set| set.entries.get(member))
                .into_iter()
                .flat_map(|tags| tags.iter());
            tags.filter(|tag| tag.seq == entry.seq)
                .map(|tag| ScanItem::Member(member, std::slice::from_ref(tag)))
                .collect()
        }
        EntrySlot::Element(name) => {
            let element = key_state.list().and_then(|list| list.elements.get(name));
            element
                .map(|element| ScanItem::Element(name, element))
                .into_iter()
                .collect()
        }
    }
}
