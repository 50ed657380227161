//! Entry digests: hashes that are the same on every node, and their sum.

use xxhash_rust::xxh3::xxh3_64;

use super::authors::Authors;
use super::entry::Entry;
use super::register::{Content, Row, ValueExpiry};
use super::walk::Piece;
use crate::dot::Tag;

/// Hashes entries.
pub(crate) struct Digest<'a> {
    authors: &'a Authors,
    /// The entry that is being hashed, each part after its length.
    row: Vec<u8>,
    bytes: usize,
}

impl<'a> Digest<'a> {
    pub(crate) fn new(authors: &'a Authors) -> Self {
        Self { authors, row: Vec::new(), bytes: 0 }
    }

    /// How many bytes it has hashed.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The sum of the hashes of a key's entries.
    pub(crate) fn of_entry(&mut self, key: &[u8], entry: &Entry) -> u64 {
        let mut sum = 0_u64;
        let mut add = |piece| self.hash_piece(key, piece, |_, hash| sum = sum.wrapping_add(hash));
        entry.string().rows.iter().for_each(|row| add(Piece::String(row)));
        for (field, register) in entry.hash().into_iter().flat_map(|hash| hash.rows.iter()) {
            register.rows.iter().for_each(|row| add(Piece::Field(field, row)));
        }
        for (member, tags) in entry.set().into_iter().flat_map(|set| set.rows.iter()) {
            add(Piece::Member(member, tags));
        }
        for (name, element) in entry.list().into_iter().flat_map(|list| &list.elements) {
            add(Piece::Element(name, element));
        }
        add(Piece::Expiry(entry.expiry()));
        sum
    }

    /// Calls `visit` with the hash of each entry of a scan item.
    pub(crate) fn hash_piece(&mut self, key: &[u8], piece: Piece<'_>, mut visit: impl FnMut(&Tag, u64)) {
        match piece {
            Piece::String(row) => visit(&row.tag, self.hash_row(0, key, &[], row)),
            Piece::Field(field, row) => visit(&row.tag, self.hash_row(2, key, field, row)),
            Piece::Member(member, tags) => tags.iter().for_each(|tag| visit(tag, self.hash(4, key, member, tag, &[]))),
            Piece::Expiry(rows) => {
                for row in rows {
                    let deadline = row.deadline.map_or(0, |at| at.0.saturating_add(1));
                    visit(&row.tag, self.hash(5, key, &[], &row.tag, &[&deadline.to_le_bytes()]));
                }
            }
            Piece::Element(name, element) => {
                let [position, index] = [name.position.to_le_bytes(), i64::from(name.index).to_le_bytes()];
                let tag = element.tag(name);
                visit(&tag, self.hash(6, key, &[], &tag, &[&element.value, &position, &index]));
            }
        }
    }

    fn hash_row(&mut self, slot: u8, key: &[u8], name: &[u8], row: &Row) -> u64 {
        match row.content() {
            Content::Value { value, expiry } => {
                let expiry = match expiry {
                    ValueExpiry::Superseded => 1,
                    ValueExpiry::Never => 2,
                    ValueExpiry::At(at) => at.0.saturating_add(3),
                };
                self.hash(slot, key, name, &row.tag, &[value, &expiry.to_le_bytes()])
            }
            Content::Count(count) => {
                let [epoch, total, erased] = [count.epoch as i64, count.total, count.erased].map(i64::to_le_bytes);
                self.hash(slot + 1, key, name, &row.tag, &[&epoch, &total, &erased])
            }
        }
    }

    fn hash(&mut self, slot: u8, key: &[u8], name: &[u8], tag: &Tag, content: &[&[u8]]) -> u64 {
        self.row.clear();
        for part in [&[slot][..], key, name].into_iter().chain(content.iter().copied()) {
            self.row.extend_from_slice(&(part.len() as u64).to_le_bytes());
            self.row.extend_from_slice(part);
        }
        self.row.extend_from_slice(&self.authors.name(tag.origin).0.to_le_bytes());
        self.row.extend_from_slice(&tag.owner.0.to_le_bytes());
        self.row.extend_from_slice(&tag.seq.to_le_bytes());
        self.row.extend_from_slice(&tag.stamp.0.to_le_bytes());
        self.bytes += self.row.len();
        xxh3_64(&self.row)
    }
}
