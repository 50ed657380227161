//! An extendible hash table of entries by name, which grows incrementally.
//!
//! An ordinary hash table rehashes everything when it is full, which blocks readers for tens of
//! milliseconds at a million entries. Here a directory maps the top bits of a hash to segments of
//! at most [`MAX_SEGMENT_ENTRIES`]. A full segment is split on one more bit, so an insertion moves
//! one segment, and occasionally the directory (four bytes for several entries). A small table is a
//! single segment. Sparse sibling segments are merged, so that scanning a few entries never passes
//! many empty segments.
//!
//! The hash is keyed with the node's secret seed, so that names cannot be chosen to collide in one
//! segment. It is deterministic for a given seed, so that simulations are reproducible. A scan in
//! hash order ([`SegmentedMap::after`]) resumes from the last entry visited and reaches every entry
//! that remains, regardless of insertions, removals and splits.
//!
//! A command usually looks up an entry and then changes it, so the position of the last such lookup
//! is checked first. It is only a hint, and is verified by comparing the name.

use rand::{Rng, RngExt as _};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::collections::blob::Blob;
use crate::collections::work;

/// Entries in a segment at most: what one insertion may have to move.
const MAX_SEGMENT_ENTRIES: usize = 32;
/// A segment with at most this many entries may be merged with its sibling.
const SPARSE_ENTRIES: usize = MAX_SEGMENT_ENTRIES / 4;
/// Siblings are merged only if they have at most this many entries together: half of the split
/// threshold.
const MAX_MERGED_ENTRIES: usize = MAX_SEGMENT_ENTRIES / 2;
/// A directory with more slots for each segment than this is halved.
const SLOTS_PER_SEGMENT: usize = 4;
/// The directory has at most one slot for this many entries. With well-distributed hashes it has
/// about half of that.
const ENTRIES_PER_SLOT: usize = 4;
/// The maximum number of hash bits used to choose a slot: the width of a slot number.
const MAX_BITS: usize = u32::BITS as usize;
/// The number of fingerprints compared at once, as the bytes of one integer.
const LANES: usize = 8;
const LOW_BITS: u64 = u64::from_ne_bytes([1; LANES]);
const HIGH_BITS: u64 = LOW_BITS << 7;

/// Entries by name.
#[derive(Debug)]
pub(crate) struct SegmentedMap<V> {
    seed: u64,
    /// Where an entry to change was last found.
    hint: Position,
    layout: Layout<V>,
}

/// The position of an entry. After an insertion or removal it may refer to another entry, or to
/// none.
#[derive(Debug, Clone, Copy, Default)]
struct Position {
    segment: u32,
    index: u32,
}

#[derive(Debug)]
enum Layout<V> {
    Single(Segment<V>),
    Split(Box<Directory<V>>),
}

/// Segments, and how to find them.
#[derive(Debug)]
#[allow(clippy::vec_box)] // so that the vector is small when it grows
struct Directory<V> {
    /// Entries of all segments.
    len: usize,
    /// How many top bits of a hash choose a slot.
    bits: u32,
    /// The segment index for each value of these bits. The slots of one segment are contiguous.
    slots: Vec<u32>,
    segments: Vec<Box<Segment<V>>>,
    /// How many segments there are of each number of shared bits.
    by_bits: [u32; MAX_BITS + 1],
}

#[derive(Debug)]
struct Segment<V> {
    /// The number of top bits that all its hashes share.
    bits: u32,
    /// The shared bits, padded with zeros.
    prefix: u32,
    /// The low bits of each entry's hash, so that a lookup rarely reads an entry other than the
    /// right one. They are stored inline because lookups in a large table are dominated by cache
    /// misses.
    fingerprints: [u8; MAX_SEGMENT_ENTRIES],
    entries: Vec<(Blob, V)>,
}

impl<V> SegmentedMap<V> {
    /// Creates an empty table that hashes with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            hint: Position::default(),
            layout: Layout::Single(Segment::new(0, 0, 0)),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match &self.layout {
            Layout::Single(segment) => segment.entries.len(),
            Layout::Split(directory) => directory.len,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub(crate) fn get(&self, name: &[u8]) -> Option<&V> {
        self.get_key_value(name).map(|(_, value)| value)
    }

    #[inline]
    pub(crate) fn get_key_value(&self, name: &[u8]) -> Option<(&Blob, &V)> {
        let (name, value) = self.at(self.search(name)?)?;
        Some((name, value))
    }

    /// Looks up an entry that is about to be changed, and caches its position for the write.
    pub(crate) fn lookup_for_write(&mut self, name: &[u8]) -> Option<&V> {
        self.get_mut(name).map(|value| &*value)
    }

    /// As [`get`](Self::get), but faster if [`lookup_for_write`](Self::lookup_for_write) has just
    /// cached the entry's position.
    pub(crate) fn get_hinted(&self, name: &[u8]) -> Option<&V> {
        self.at(self.find(name)?).map(|(_, value)| value)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, name: &[u8]) -> Option<&mut V> {
        self.entry_mut(name).map(|(_, value)| value)
    }

    /// As [`get_mut`](Self::get_mut), with the stored name.
    #[inline]
    pub(crate) fn entry_mut(&mut self, name: &[u8]) -> Option<(&Blob, &mut V)> {
        self.hint = self.find(name)?;
        Some(self.at_mut(self.hint))
    }

    /// An entry's value; `make` makes it when there is no such entry.
    pub(crate) fn get_or_insert_with(&mut self, name: &[u8], make: impl FnOnce() -> V) -> &mut V {
        self.entry_or_insert_with(name, make).1
    }

    /// As [`get_or_insert_with`](Self::get_or_insert_with), with the stored name.
    pub(crate) fn entry_or_insert_with(
        &mut self,
        name: &[u8],
        make: impl FnOnce() -> V,
    ) -> (&Blob, &mut V) {
        match self.find(name) {
            Some(position) => {
                self.hint = position;
                self.at_mut(position)
            }
            None => self.push(self.hash(name), name.into(), make()),
        }
    }

    /// Puts an entry in; returns the value that it replaces.
    pub(crate) fn insert(&mut self, name: &[u8], value: V) -> Option<V> {
        if let Some(known) = self.get_mut(name) {
            return Some(std::mem::replace(known, value));
        }
        self.push(self.hash(name), name.into(), value);
        None
    }

    /// Takes an entry out.
    pub(crate) fn remove(&mut self, name: &[u8]) -> Option<(Blob, V)> {
        let (position, seed) = (self.find(name)?, self.seed);
        let entry = self
            .segment_at_mut(position)
            .take(position.index as usize, seed);
        if let Layout::Split(directory) = &mut self.layout {
            directory.len -= 1;
            directory.merge_sparse(xxh3_64_with_seed(name, seed), seed);
        }
        self.reset_if_empty();
        Some(entry)
    }

    /// Keeps the entries for which `keep` holds.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&Blob, &mut V) -> bool) {
        work::visit(self.len());
        let seed = self.seed;
        let mut len = 0;
        for segment in self.segments_mut() {
            segment
                .entries
                .retain_mut(|(name, value)| keep(name, value));
            for index in 0..segment.entries.len() {
                segment.set_fingerprint(index, xxh3_64_with_seed(&segment.entries[index].0, seed));
            }
            segment.shrink_if_sparse();
            len += segment.entries.len();
        }
        if let Layout::Split(directory) = &mut self.layout {
            directory.len = len;
        }
        self.rebuild_if_sparse();
        self.reset_if_empty();
    }

    /// All entries, in an order determined by the seed and the history of changes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Blob, &V)> + Clone {
        work::counted(self.segments().flat_map(|segment| &segment.entries))
            .map(|(name, value)| (name, value))
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// The entries after `name` in hash order, whether or not that name exists. All entries for
    /// `None`.
    pub(crate) fn after(
        &self,
        name: Option<Blob>,
    ) -> impl Iterator<Item = (&Blob, &V)> + use<'_, V> {
        let cursor_entry = name.map(|name| (self.hash(&name), name));
        let seed = self.seed;
        self.segments_from(cursor_entry.as_ref().map_or(0, |(hash, _)| *hash))
            .flat_map(move |segment| {
                work::visit(segment.entries.len());
                let hashed = segment
                    .entries
                    .iter()
                    .map(|(name, value)| (xxh3_64_with_seed(name, seed), name, value));
                let is_remaining = |hash: &u64, name: &Blob| {
                    cursor_entry
                        .as_ref()
                        .is_none_or(|(at, after)| (hash, name) > (at, after))
                };
                let mut entries: Vec<_> = hashed
                    .filter(|(hash, name, _)| is_remaining(hash, name))
                    .collect();
                entries.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| a.1.cmp(b.1)));
                entries.into_iter().map(|(_, name, value)| (name, value))
            })
    }

    /// The segment for hashes that begin with these 32 bits, and the first bits of the next segment
    /// (zero after the last).
    pub(crate) fn segment_entries(&self, from: u32) -> (&[(Blob, V)], u32) {
        let segment = match &self.layout {
            Layout::Single(segment) => segment,
            Layout::Split(directory) => directory.segment(u64::from(from) << u32::BITS),
        };
        work::visit(segment.entries.len());
        (
            &segment.entries,
            (u64::from(segment.prefix) + (1 << (u32::BITS - segment.bits))) as u32,
        )
    }

    /// Probes a random position, which may be empty. Every entry is equally likely.
    pub(crate) fn probe_random(&self, rng: &mut impl Rng) -> Option<(&Blob, &V)> {
        work::visit(1);
        let (segment, capacity) = match &self.layout {
            Layout::Single(segment) => (segment, segment.entries.len().max(1)),
            Layout::Split(directory) => (
                &*directory.segments[rng.random_range(0..directory.segments.len())],
                MAX_SEGMENT_ENTRIES,
            ),
        };
        segment
            .entries
            .get(rng.random_range(0..capacity.max(segment.entries.len())))
            .map(|(name, value)| (name, value))
    }

    fn hash(&self, name: &[u8]) -> u64 {
        xxh3_64_with_seed(name, self.seed)
    }

    fn segments(&self) -> impl Iterator<Item = &Segment<V>> + Clone {
        let (single, several) = match &self.layout {
            Layout::Single(segment) => (Some(segment), &[][..]),
            Layout::Split(directory) => (None, &directory.segments[..]),
        };
        single
            .into_iter()
            .chain(several.iter().map(|segment| &**segment))
    }

    fn segments_mut(&mut self) -> impl Iterator<Item = &mut Segment<V>> {
        let (single, several) = match &mut self.layout {
            Layout::Single(segment) => (Some(segment), &mut [][..]),
            Layout::Split(directory) => (None, &mut directory.segments[..]),
        };
        single
            .into_iter()
            .chain(several.iter_mut().map(|segment| &mut **segment))
    }

    /// The segments in the order of hashes, from the one of a hash on.
    fn segments_from(&self, hash: u64) -> impl Iterator<Item = &Segment<V>> + use<'_, V> {
        let (single, directory) = match &self.layout {
            Layout::Single(segment) => (Some(segment), None),
            Layout::Split(directory) => (None, Some(directory)),
        };
        let mut slot = directory.map_or(0, |directory| top_bits(hash, directory.bits));
        let several = std::iter::from_fn(move || {
            let directory = directory?;
            let segment = &directory.segments[*directory.slots.get(slot)? as usize];
            slot = directory.first_slot(slot, segment.bits) + directory.slot_count(segment.bits);
            Some(&**segment)
        });
        single.into_iter().chain(several)
    }

    #[inline]
    fn find(&self, name: &[u8]) -> Option<Position> {
        if self
            .at(self.hint)
            .is_some_and(|(known, _)| known.equals(name))
        {
            Some(self.hint)
        } else {
            self.search(name)
        }
    }

    #[inline(never)] // so that finding an entry where the last one was costs no more than that
    fn search(&self, name: &[u8]) -> Option<Position> {
        work::visit(1);
        let hash = self.hash(name);
        let (number, segment) = match &self.layout {
            Layout::Single(segment) => (0, segment),
            Layout::Split(directory) => (directory.segment_index(hash), directory.segment(hash)),
        };
        let index = segment.find(hash, name)?;
        Some(Position {
            segment: number,
            index: index as u32,
        })
    }

    /// The entry at a position, if any.
    #[inline]
    fn at(&self, position: Position) -> Option<&(Blob, V)> {
        let segment = match &self.layout {
            Layout::Single(segment) => segment,
            Layout::Split(directory) => directory.segments.get(position.segment as usize)?,
        };
        segment.entries.get(position.index as usize)
    }

    /// The entry at a position where one was found.
    #[inline]
    fn at_mut(&mut self, position: Position) -> (&Blob, &mut V) {
        let (name, value) = &mut self.segment_at_mut(position).entries[position.index as usize];
        (name, value)
    }

    #[inline]
    fn segment_at_mut(&mut self, position: Position) -> &mut Segment<V> {
        match &mut self.layout {
            Layout::Single(segment) => segment,
            Layout::Split(directory) => &mut directory.segments[position.segment as usize],
        }
    }

    /// Inserts an entry that is known to be absent.
    fn push(&mut self, hash: u64, name: Blob, value: V) -> (&Blob, &mut V) {
        if let Layout::Single(segment) = &mut self.layout
            && segment.entries.len() >= MAX_SEGMENT_ENTRIES
        {
            let segment = std::mem::replace(segment, Segment::new(0, 0, 0));
            self.layout = Layout::Split(Box::new(Directory::new(segment)));
        }
        match &mut self.layout {
            Layout::Single(segment) => segment.push(hash, name, value),
            Layout::Split(directory) => {
                directory.split_while_full(hash, self.seed);
                directory.len += 1;
                directory.segment_mut(hash).push(hash, name, value)
            }
        }
    }

    /// Rebuilds a sparse table after a bulk removal, whose cost was comparable to that of the
    /// rebuild.
    fn rebuild_if_sparse(&mut self) {
        match &self.layout {
            Layout::Split(directory)
                if directory.len < directory.segments.len() * SPARSE_ENTRIES / 2 => {}
            Layout::Single(_) | Layout::Split(_) => return,
        }
        let sparse = std::mem::replace(&mut self.layout, Layout::Single(Segment::new(0, 0, 0)));
        let Layout::Split(directory) = sparse else {
            return;
        };
        for (name, value) in directory
            .segments
            .into_iter()
            .flat_map(|segment| segment.entries)
        {
            self.push(self.hash(&name), name, value);
        }
    }

    fn reset_if_empty(&mut self) {
        if matches!(&self.layout, Layout::Split(directory) if directory.len == 0) {
            self.layout = Layout::Single(Segment::new(0, 0, 0));
        }
    }
}

impl<V> Directory<V> {
    /// A directory with one segment that covers all hashes.
    fn new(segment: Segment<V>) -> Self {
        let mut by_bits = [0; MAX_BITS + 1];
        by_bits[0] = 1;
        Self {
            len: segment.entries.len(),
            bits: 0,
            slots: vec![0],
            segments: vec![Box::new(segment)],
            by_bits,
        }
    }

    /// Which segment a hash falls into.
    fn segment_index(&self, hash: u64) -> u32 {
        self.slots[top_bits(hash, self.bits)]
    }

    fn segment(&self, hash: u64) -> &Segment<V> {
        &self.segments[self.segment_index(hash) as usize]
    }

    fn segment_mut(&mut self, hash: u64) -> &mut Segment<V> {
        let number = self.segment_index(hash) as usize;
        &mut self.segments[number]
    }

    /// The number of slots of a segment whose hashes share `bits` bits.
    fn slot_count(&self, bits: u32) -> usize {
        1 << (self.bits - bits)
    }

    /// The first slot of the segment that includes `slot`.
    fn first_slot(&self, slot: usize, bits: u32) -> usize {
        slot & !(self.slot_count(bits) - 1)
    }

    /// Splits the segment of a hash while it is full. Colliding hashes stay in one oversized
    /// segment, so that the directory cannot grow without bound.
    fn split_while_full(&mut self, hash: u64, seed: u64) {
        while self.segment(hash).entries.len() >= MAX_SEGMENT_ENTRIES {
            if self.segment(hash).bits == self.bits {
                if self.slots.len() * ENTRIES_PER_SLOT > self.len {
                    return;
                }
                self.slots = self
                    .slots
                    .iter()
                    .flat_map(|segment| [*segment, *segment])
                    .collect();
                self.bits += 1;
            }
            let upper = self.segment_mut(hash).split(seed);
            self.by_bits[upper.bits as usize - 1] -= 1;
            self.by_bits[upper.bits as usize] += 2;
            self.segments.push(Box::new(upper));
            self.update_slots(self.segments.len() - 1);
        }
    }

    /// Points a segment's slots at its current index.
    fn update_slots(&mut self, index: usize) {
        let segment = &self.segments[index];
        let first = top_bits(u64::from(segment.prefix) << u32::BITS, self.bits);
        let covered = self.slot_count(segment.bits);
        self.slots[first..first + covered].fill(index as u32);
    }

    /// Joins the segment of a hash with its other half while both have few entries.
    fn merge_sparse(&mut self, hash: u64, seed: u64) {
        while let Some((into, from)) = self.sparse_siblings(hash) {
            let bits = self.segments[into].bits as usize;
            self.by_bits[bits] -= 2;
            self.by_bits[bits - 1] += 1;
            let half = self.segments.swap_remove(from);
            // The last segment was moved into the freed index, and it may be the merge target.
            let into = if into == self.segments.len() {
                from
            } else {
                into
            };
            self.segments[into].merge(*half, seed);
            self.update_slots(into);
            if from < self.segments.len() {
                self.update_slots(from);
            }
            self.halve_if_sparse();
        }
    }

    /// The segment of a hash and its sibling, if both have few entries.
    fn sparse_siblings(&self, hash: u64) -> Option<(usize, usize)> {
        let slot = top_bits(hash, self.bits);
        let index = self.slots[slot] as usize;
        let segment = &self.segments[index];
        if segment.entries.len() > SPARSE_ENTRIES || segment.bits == 0 {
            return None;
        }
        let other = self.slots[self.first_slot(slot, segment.bits) ^ self.slot_count(segment.bits)]
            as usize;
        let half = &self.segments[other];
        let is_sparse = half.bits == segment.bits
            && half.entries.len() + segment.entries.len() <= MAX_MERGED_ENTRIES;
        is_sparse.then_some((index, other))
    }

    /// Gives slots back when no segment needs the last bit.
    fn halve_if_sparse(&mut self) {
        if self.by_bits[self.bits as usize] == 0
            && self.slots.len() > self.segments.len() * SLOTS_PER_SEGMENT
        {
            let half = self.slots.len() / 2;
            // In place: fresh memory of this size costs milliseconds at its first use.
            (0..half).for_each(|slot| self.slots[slot] = self.slots[2 * slot]);
            self.slots.truncate(half);
            self.slots.shrink_to_fit();
            self.bits -= 1;
        }
    }
}

impl<V> Segment<V> {
    fn new(bits: u32, prefix: u32, capacity: usize) -> Self {
        Self {
            bits,
            prefix,
            fingerprints: [0; MAX_SEGMENT_ENTRIES],
            entries: Vec::with_capacity(capacity),
        }
    }

    fn find(&self, hash: u64, name: &[u8]) -> Option<usize> {
        if let [(only, _)] = &self.entries[..] {
            return only.equals(name).then_some(0);
        }
        let needle = u64::from(fingerprint(hash)) * LOW_BITS;
        // All groups are compared before any branch, because the group of a match is unpredictable.
        // Bit `group` of byte `lane` marks a candidate.
        let mut candidates = 0;
        for (group, fingerprints) in self.fingerprints.as_chunks::<LANES>().0.iter().enumerate() {
            // Zero bytes mark the matches. Occasionally a byte next to a match is a false positive.
            let differing = u64::from_le_bytes(*fingerprints) ^ needle;
            candidates |=
                (differing.wrapping_sub(LOW_BITS) & !differing & HIGH_BITS) >> (7 - group);
        }
        while candidates != 0 {
            let bit = candidates.trailing_zeros() as usize;
            let index = bit % 8 * LANES + bit / 8;
            if self.has_name_at(index, name) {
                return Some(index);
            }
            candidates &= candidates - 1;
        }
        (MAX_SEGMENT_ENTRIES..self.entries.len()).find(|index| self.has_name_at(*index, name))
    }

    fn has_name_at(&self, index: usize, name: &[u8]) -> bool {
        self.entries
            .get(index)
            .is_some_and(|(known, _)| known.equals(name))
    }

    /// Stores an entry's fingerprint. Entries beyond the segment's normal capacity, caused by hash
    /// collisions, need none.
    fn set_fingerprint(&mut self, index: usize, hash: u64) {
        if let Some(stored) = self.fingerprints.get_mut(index) {
            *stored = fingerprint(hash);
        }
    }

    /// Grows by a few entries and not by doubling: a segment is small, and there are many.
    fn push(&mut self, hash: u64, name: Blob, value: V) -> (&Blob, &mut V) {
        if self.entries.len() == self.entries.capacity() {
            let more = (self.entries.len() / 4).clamp(1, 4);
            self.entries.reserve_exact(more);
        }
        let last = self.entries.len();
        self.set_fingerprint(last, hash);
        self.entries.push((name, value));
        let (name, value) = &mut self.entries[last];
        (name, value)
    }

    fn take(&mut self, index: usize, seed: u64) -> (Blob, V) {
        let entry = self.entries.swap_remove(index);
        if let Some((moved, _)) = self.entries.get(index) {
            self.set_fingerprint(index, xxh3_64_with_seed(moved, seed));
        }
        self.shrink_if_sparse();
        entry
    }

    /// Shrinks the allocation when only a quarter of it is used.
    fn shrink_if_sparse(&mut self) {
        let capacity = self.entries.len() * 2;
        if self.entries.capacity() > capacity * 2 {
            self.entries.shrink_to(capacity);
        }
    }

    /// Takes the upper half of the hashes out, by one more bit.
    fn split(&mut self, seed: u64) -> Self {
        self.bits += 1;
        let half = self.entries.len() / 2;
        let mut upper = Self::new(
            self.bits,
            self.prefix | 1 << (u32::BITS - self.bits),
            half + 2,
        );
        let mut lower = Self::new(self.bits, self.prefix, half + 2);
        // A loop without an unpredictable branch lets the cache misses for long names overlap.
        let names = self.entries.iter().map(|(name, _)| name);
        let hashes: SmallVec<u64, MAX_SEGMENT_ENTRIES> =
            names.map(|name| xxh3_64_with_seed(name, seed)).collect();
        for (hash, (name, value)) in hashes.into_iter().zip(std::mem::take(&mut self.entries)) {
            let into = if top_bits(hash, self.bits) & 1 == 1 {
                &mut upper
            } else {
                &mut lower
            };
            into.push(hash, name, value);
        }
        *self = lower;
        upper
    }

    /// Merges the sibling segment into this one.
    fn merge(&mut self, half: Self, seed: u64) {
        self.bits -= 1;
        self.prefix &= half.prefix;
        self.entries.reserve_exact(half.entries.len());
        for (name, value) in half.entries {
            self.push(xxh3_64_with_seed(&name, seed), name, value);
        }
    }
}

/// The byte that a lookup compares first. It is independent of the bits that choose the segment.
fn fingerprint(hash: u64) -> u8 {
    hash as u8
}

fn top_bits(hash: u64, bits: u32) -> usize {
    hash.checked_shr(u64::BITS - bits).unwrap_or(0) as usize
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    fn name(n: u32) -> Vec<u8> {
        format!("player-{n}").into_bytes()
    }

    fn filled(names: impl Iterator<Item = u32>) -> SegmentedMap<u32> {
        let mut entries = SegmentedMap::new(7);
        for n in names {
            entries.insert(&name(n), n);
        }
        entries
    }

    /// Checks the invariants of the segments and the directory.
    fn check<V>(entries: &SegmentedMap<V>) {
        let Layout::Split(directory) = &entries.layout else {
            return;
        };
        assert_eq!(directory.slots.len(), 1 << directory.bits);
        assert_eq!(
            directory.len,
            directory
                .segments
                .iter()
                .map(|segment| segment.entries.len())
                .sum::<usize>()
        );
        let covered: usize = directory
            .segments
            .iter()
            .map(|segment| directory.slot_count(segment.bits))
            .sum();
        assert_eq!(
            covered,
            directory.slots.len(),
            "segments cover all slots once"
        );
        for bits in 0..=directory.bits {
            let counted = directory
                .segments
                .iter()
                .filter(|segment| segment.bits == bits)
                .count();
            assert_eq!(directory.by_bits[bits as usize] as usize, counted);
        }
        for (index, segment) in directory.segments.iter().enumerate() {
            assert!(
                segment.entries.len() <= MAX_SEGMENT_ENTRIES,
                "hashes are well distributed"
            );
            for ((name, _), known) in segment.entries.iter().zip(&segment.fingerprints) {
                let hash = entries.hash(name);
                let found = directory.slots[top_bits(hash, directory.bits)] as usize;
                assert_eq!((found, *known), (index, fingerprint(hash)));
            }
        }
    }

    #[derive(Debug, Clone)]
    enum Step {
        Insert(u32),
        Remove(u32),
        RetainOdd,
        /// Removes a run, so that segments empty.
        RemoveFrom(u32),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            60 => (0..2000_u32).prop_map(Step::Insert),
            20 => (0..2000_u32).prop_map(Step::Remove),
            1 => Just(Step::RetainOdd),
            1 => (0..2000_u32).prop_map(Step::RemoveFrom),
        ]
    }

    fn apply(entries: &mut SegmentedMap<u32>, model: &mut BTreeMap<Vec<u8>, u32>, step: &Step) {
        match step {
            Step::Insert(n) => {
                assert_eq!(entries.insert(&name(*n), *n), model.insert(name(*n), *n));
            }
            Step::Remove(n) => {
                assert_eq!(
                    entries.remove(&name(*n)).map(|(_, value)| value),
                    model.remove(&name(*n))
                );
            }
            Step::RetainOdd => {
                entries.retain(|_, value| *value % 2 == 1);
                model.retain(|_, value| *value % 2 == 1);
            }
            Step::RemoveFrom(first) => {
                for n in *first..*first + 300 {
                    assert_eq!(
                        entries.remove(&name(n)).is_some(),
                        model.remove(&name(n)).is_some()
                    );
                }
            }
        }
    }

    proptest! {
        #[test]
        fn behaves_like_a_btree_map(steps in prop::collection::vec(step(), 0..3000)) {
            let (mut entries, mut model) = (SegmentedMap::new(1), BTreeMap::new());
            for step in &steps {
                apply(&mut entries, &mut model, step);
                prop_assert_eq!(entries.len(), model.len());
            }
            check(&entries);
            let all: BTreeMap<Vec<u8>, u32> = entries.iter().map(|(name, value)| (name.to_vec(), *value)).collect();
            prop_assert_eq!(&all, &model);
            prop_assert!((0..2000).all(|n| entries.get(&name(n)) == model.get(&name(n))));
        }

        #[test]
        fn a_scan_interleaved_with_changes_visits_each_surviving_entry_once(
            before in 0..1500_u32, batch in 1..400_usize, steps in prop::collection::vec(step(), 0..1500),
        ) {
            let mut entries = filled(0..before);
            let mut model: BTreeMap<Vec<u8>, u32> = entries.iter().map(|(name, value)| (name.to_vec(), *value)).collect();
            let mut stayed: BTreeSet<Vec<u8>> = model.keys().cloned().collect();
            let mut visited = BTreeSet::new();
            let mut cursor: Option<Blob> = None;
            let mut steps = steps.chunks(50);
            loop {
                let cursor_entry: Vec<Blob> =
                    entries.after(cursor.clone()).take(batch).map(|(name, _)| name.clone()).collect();
                let Some(last) = cursor_entry.last() else { break };
                cursor = Some(last.clone());
                for name in &cursor_entry {
                    prop_assert!(visited.insert(name.to_vec()), "{:?} twice", name);
                }
                for step in steps.next().into_iter().flatten() {
                    apply(&mut entries, &mut model, step);
                    stayed.retain(|name| model.contains_key(name));
                }
            }
            prop_assert!(visited.is_superset(&stayed));
        }
    }

    #[test]
    fn no_insertion_moves_more_than_a_segment() {
        let mut entries = SegmentedMap::new(3);
        let sizes = |entries: &SegmentedMap<u32>| -> usize {
            entries
                .segments()
                .map(|segment| segment.entries.len())
                .max()
                .unwrap()
        };
        for n in 0..50_000 {
            entries.insert(&name(n), n);
        }
        check(&entries);
        assert!(sizes(&entries) <= MAX_SEGMENT_ENTRIES);
        let Layout::Split(directory) = &entries.layout else {
            panic!("a large table has a directory")
        };
        assert!(
            directory.slots.len() * ENTRIES_PER_SLOT <= entries.len(),
            "{} slots",
            directory.slots.len()
        );
    }

    #[test]
    fn colliding_hashes_do_not_grow_the_directory() {
        let mut entries: SegmentedMap<u32> = SegmentedMap::new(0);
        for n in 0..2 * MAX_SEGMENT_ENTRIES as u32 {
            assert_eq!(*entries.push(0, name(n)[..].into(), n).1, n);
        }
        let Layout::Split(directory) = &entries.layout else {
            panic!("a large table has a directory")
        };
        assert!(directory.slots.len() <= 2 * MAX_SEGMENT_ENTRIES / ENTRIES_PER_SLOT);
    }

    #[test]
    fn the_seed_determines_the_iteration_order() {
        let order = |seed: u64| -> Vec<u32> {
            let mut entries = SegmentedMap::new(seed);
            for n in 0..1000 {
                entries.insert(&name(n), n);
            }
            entries.values().copied().collect()
        };
        assert_eq!(order(1), order(1));
        assert_ne!(order(1), order(2));
    }

    #[test]
    fn capacity_is_released_when_entries_are_removed() {
        let mut entries = filled(0..10_000);
        let capacity = |entries: &SegmentedMap<u32>| -> usize {
            entries
                .segments()
                .map(|segment| segment.entries.capacity())
                .sum()
        };
        let full = capacity(&entries);
        assert!(full < 10_000 * 5 / 4, "{full}");
        (100..10_000).for_each(|n| drop(entries.remove(&name(n))));
        assert!(capacity(&entries) < 1_000, "{}", capacity(&entries));
        (0..100).for_each(|n| drop(entries.remove(&name(n))));
        assert!(matches!(entries.layout, Layout::Single(_)));
    }

    /// Empty segments must be freed: otherwise a scan of what is left of a large table would pass
    /// all of them at once.
    #[test]
    fn segments_are_released_when_entries_are_removed() {
        let by_one = |entries: &mut SegmentedMap<u32>| {
            (0..100_000)
                .filter(|n| n % 1_000 != 0)
                .for_each(|n| drop(entries.remove(&name(n))));
        };
        let at_once =
            |entries: &mut SegmentedMap<u32>| entries.retain(|_, n| n.is_multiple_of(1_000));
        for empty in [&by_one as &dyn Fn(&mut SegmentedMap<u32>), &at_once] {
            let mut entries = filled(0..100_000);
            empty(&mut entries);
            check(&entries);
            let Layout::Split(directory) = &entries.layout else {
                panic!("a table of 100 entries has a directory")
            };
            assert!(
                directory.segments.len() <= 100 / 4,
                "{} segments",
                directory.segments.len()
            );
            assert!(
                directory.slots.len() <= 100,
                "{} slots",
                directory.slots.len()
            );
        }
    }

    #[test]
    fn a_segment_is_the_size_of_a_cache_line() {
        assert_eq!(size_of::<Segment<u32>>(), 64);
    }
}
