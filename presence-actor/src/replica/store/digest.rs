//! Entry digests: hashes that are the same on every node, and their sum.

use xxhash_rust::xxh3::xxh3_64;

use super::authors::Authors;
use super::key_state::KeyState;
use super::scan::ScanItem;
use crate::crdts::deadline::ValueExpiry;
use crate::crdts::register::{Content, Entry};
use crate::format::dot::Tag;

/// Hashes entries.
pub(crate) struct Digest<'a> {
    authors: &'a Authors,
    /// The entry that is being hashed, each part after its length.
    buffer: Vec<u8>,
    bytes: usize,
}

impl<'a> Digest<'a> {
    pub(crate) fn new(authors: &'a Authors) -> Self {
        Self {
            authors,
            buffer: Vec::new(),
            bytes: 0,
        }
    }

    /// How many bytes it has hashed.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The sum of the hashes of a key's entries.
    pub(crate) fn of_key(&mut self, key: &[u8], state: &KeyState) -> u64 {
        let mut sum = 0_u64;
        let mut add = |item| self.hash_item(key, item, |_, hash| sum = sum.wrapping_add(hash));
        state
            .string()
            .entries
            .iter()
            .for_each(|entry| add(ScanItem::String(entry)));
        for (field, register) in state
            .hash()
            .into_iter()
            .flat_map(|hash| hash.registers.iter())
        {
            register
                .entries
                .iter()
                .for_each(|entry| add(ScanItem::Field(field, entry)));
        }
        for (member, tags) in state.set().into_iter().flat_map(|set| set.entries.iter()) {
            add(ScanItem::Member(member, tags));
        }
        for (name, element) in state.list().into_iter().flat_map(|list| &list.elements) {
            add(ScanItem::Element(name, element));
        }
        add(ScanItem::Expiry(state.expiry()));
        sum
    }

    /// Calls `visit` with the hash of each entry of a scan item.
    pub(crate) fn hash_item(
        &mut self,
        key: &[u8],
        item: ScanItem<'_>,
        mut visit: impl FnMut(&Tag, u64),
    ) {
        match item {
            ScanItem::String(entry) => visit(&entry.tag, self.hash_entry(0, key, &[], entry)),
            ScanItem::Field(field, entry) => {
                visit(&entry.tag, self.hash_entry(2, key, field, entry));
            }
            ScanItem::Member(member, tags) => tags
                .iter()
                .for_each(|tag| visit(tag, self.hash(4, key, member, tag, &[]))),
            ScanItem::Expiry(entries) => {
                for entry in entries {
                    let deadline = entry.deadline.map_or(0, |at| at.0.saturating_add(1));
                    visit(
                        &entry.tag,
                        self.hash(5, key, &[], &entry.tag, &[&deadline.to_le_bytes()]),
                    );
                }
            }
            ScanItem::Element(name, element) => {
                let [position, index] = [
                    name.position.to_le_bytes(),
                    i64::from(name.index).to_le_bytes(),
                ];
                let tag = element.tag(name);
                visit(
                    &tag,
                    self.hash(6, key, &[], &tag, &[&element.value, &position, &index]),
                );
            }
        }
    }

    fn hash_entry(&mut self, slot: u8, key: &[u8], name: &[u8], entry: &Entry) -> u64 {
        match entry.content() {
            Content::Value { value, expiry } => {
                let expiry = match expiry {
                    ValueExpiry::Superseded => 1,
                    ValueExpiry::Never => 2,
                    ValueExpiry::At(at) => at.0.saturating_add(3),
                };
                self.hash(slot, key, name, &entry.tag, &[value, &expiry.to_le_bytes()])
            }
            Content::Count(count) => {
                let [epoch, total, erased] =
                    [count.epoch as i64, count.total, count.erased].map(i64::to_le_bytes);
                self.hash(slot + 1, key, name, &entry.tag, &[&epoch, &total, &erased])
            }
        }
    }

    fn hash(&mut self, slot: u8, key: &[u8], name: &[u8], tag: &Tag, content: &[&[u8]]) -> u64 {
        self.buffer.clear();
        for part in [&[slot][..], key, name]
            .into_iter()
            .chain(content.iter().copied())
        {
            self.buffer
                .extend_from_slice(&(part.len() as u64).to_le_bytes());
            self.buffer.extend_from_slice(part);
        }
        self.buffer
            .extend_from_slice(&self.authors.name(tag.origin).0.to_le_bytes());
        self.buffer.extend_from_slice(&tag.owner.0.to_le_bytes());
        self.buffer.extend_from_slice(&tag.seq.to_le_bytes());
        self.buffer.extend_from_slice(&tag.stamp.0.to_le_bytes());
        self.bytes += self.buffer.len();
        xxh3_64(&self.buffer)
    }
}
