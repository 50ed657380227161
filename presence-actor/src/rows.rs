//! An extendible hash table of entries by name, which grows incrementally.
//!
//! An ordinary hash table rehashes everything when it is full, which blocks readers for tens of milliseconds at a
//! million entries. Here a directory maps the top bits of a hash to segments of at most [`SEGMENT_ROWS`]. A full
//! segment is split on one more bit, so an insertion moves one segment, and occasionally the directory (four bytes for
//! several entries). A small table is a single segment. Sparse sibling segments are merged, so that scanning a few
//! entries never passes many empty segments.
//!
//! The hash is keyed with the node's secret seed, so that names cannot be chosen to collide in one segment. It is
//! deterministic for a given seed, so that simulations are reproducible. A scan in hash order ([`Rows::after`]) resumes
//! from the last entry visited and reaches every entry that remains, regardless of insertions, removals and splits.
//!
//! A command usually looks up an entry and then changes it, so the position of the last such lookup is checked first.
//! It is only a hint, and is verified by comparing the name.

use rand::{Rng, RngExt as _};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::blob::Blob;

/// Entries in a segment at most: what one insertion may have to move.
const SEGMENT_ROWS: usize = 32;
/// A segment with at most this many entries may be merged with its sibling.
const FEW_ROWS: usize = SEGMENT_ROWS / 4;
/// Siblings are merged only if they have at most this many entries together: half of the split threshold.
const JOINED_ROWS: usize = SEGMENT_ROWS / 2;
/// A directory with more slots for each segment than this is halved.
const SLOTS_PER_SEGMENT: usize = 4;
/// The directory has at most one slot for this many entries. With well-distributed hashes it has about half of that.
const ROWS_PER_SLOT: usize = 4;
/// The maximum number of hash bits used to choose a slot: the width of a slot number.
const MAX_BITS: usize = u32::BITS as usize;
/// The number of fingerprints compared at once, as the bytes of one integer.
const LANES: usize = 8;
const LOW_BITS: u64 = u64::from_ne_bytes([1; LANES]);
const HIGH_BITS: u64 = LOW_BITS << 7;

/// Entries by name.
#[derive(Debug)]
pub(crate) struct Rows<V> {
    seed: u64,
    /// Where an entry to change was last found.
    last: Position,
    table: Table<V>,
}

/// The position of an entry. After an insertion or removal it may refer to another entry, or to none.
#[derive(Debug, Clone, Copy, Default)]
struct Position {
    segment: u32,
    index: u32,
}

#[derive(Debug)]
enum Table<V> {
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
    shared: u32,
    /// The low bits of each entry's hash, so that a lookup rarely reads an entry other than the right one. They are
    /// stored inline because lookups in a large table are dominated by cache misses.
    marks: [u8; SEGMENT_ROWS],
    rows: Vec<(Blob, V)>,
}

impl<V> Rows<V> {
    /// Creates an empty table that hashes with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, last: Position::default(), table: Table::Single(Segment::new(0, 0, 0)) }
    }

    pub(crate) fn len(&self) -> usize {
        match &self.table {
            Table::Single(segment) => segment.rows.len(),
            Table::Split(directory) => directory.len,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&V> {
        self.get_key_value(name).map(|(_, value)| value)
    }

    pub(crate) fn get_key_value(&self, name: &[u8]) -> Option<(&Blob, &V)> {
        let (name, value) = self.at(self.search(name)?)?;
        Some((name, value))
    }

    /// Looks up an entry that is about to be changed, and caches its position for the write.
    pub(crate) fn aim(&mut self, name: &[u8]) -> Option<&V> {
        self.get_mut(name).map(|value| &*value)
    }

    /// The entry, if [`aim`](Self::aim) cached its position and nothing was inserted or removed since.
    pub(crate) fn aimed(&self, name: &[u8]) -> Option<&V> {
        self.at(self.last).filter(|(known, _)| known.is(name)).map(|(_, value)| value)
    }

    pub(crate) fn get_mut(&mut self, name: &[u8]) -> Option<&mut V> {
        self.last = self.find(name)?;
        Some(self.at_mut(self.last))
    }

    /// An entry's value; `make` makes it when there is no such entry.
    pub(crate) fn get_or_insert_with(&mut self, name: &[u8], make: impl FnOnce() -> V) -> &mut V {
        match self.find(name) {
            Some(place) => {
                self.last = place;
                self.at_mut(place)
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
        let (place, seed) = (self.find(name)?, self.seed);
        let row = self.segment_at_mut(place).take(place.index as usize, seed);
        if let Table::Split(directory) = &mut self.table {
            directory.len -= 1;
            directory.join_few(xxh3_64_with_seed(name, seed), seed);
        }
        self.let_go_when_empty();
        Some(row)
    }

    /// Keeps the entries for which `keep` holds.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&Blob, &mut V) -> bool) {
        let seed = self.seed;
        let mut len = 0;
        for segment in self.segments_mut() {
            segment.rows.retain_mut(|(name, value)| keep(name, value));
            for index in 0..segment.rows.len() {
                segment.mark(index, xxh3_64_with_seed(&segment.rows[index].0, seed));
            }
            segment.give_back();
            len += segment.rows.len();
        }
        if let Table::Split(directory) = &mut self.table {
            directory.len = len;
        }
        self.build_anew_when_sparse();
        self.let_go_when_empty();
    }

    /// All entries, in an order determined by the seed and the history of changes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Blob, &V)> + Clone {
        self.segments().flat_map(|segment| &segment.rows).map(|(name, value)| (name, value))
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// The entries after `name` in hash order, whether or not that name exists. All entries for `None`.
    pub(crate) fn after(&self, name: Option<Blob>) -> impl Iterator<Item = (&Blob, &V)> + use<'_, V> {
        let passed = name.map(|name| (self.hash(&name), name));
        let seed = self.seed;
        self.segments_from(passed.as_ref().map_or(0, |(hash, _)| *hash)).flat_map(move |segment| {
            let hashed = segment.rows.iter().map(|(name, value)| (xxh3_64_with_seed(name, seed), name, value));
            let is_left =
                |hash: &u64, name: &Blob| passed.as_ref().is_none_or(|(at, after)| (hash, name) > (at, after));
            let mut rows: Vec<_> = hashed.filter(|(hash, name, _)| is_left(hash, name)).collect();
            rows.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| a.1.cmp(b.1)));
            rows.into_iter().map(|(_, name, value)| (name, value))
        })
    }

    /// The segment for hashes that begin with these 32 bits, and the first bits of the next segment (zero after the
    /// last).
    pub(crate) fn stretch(&self, from: u32) -> (&[(Blob, V)], u32) {
        let segment = match &self.table {
            Table::Single(segment) => segment,
            Table::Split(directory) => directory.segment(u64::from(from) << u32::BITS),
        };
        (&segment.rows, (u64::from(segment.shared) + (1 << (u32::BITS - segment.bits))) as u32)
    }

    /// Probes a random position, which may be empty. Every entry is equally likely.
    pub(crate) fn guess(&self, rng: &mut impl Rng) -> Option<(&Blob, &V)> {
        let (segment, places) = match &self.table {
            Table::Single(segment) => (segment, segment.rows.len().max(1)),
            Table::Split(directory) => {
                (&*directory.segments[rng.random_range(0..directory.segments.len())], SEGMENT_ROWS)
            }
        };
        segment.rows.get(rng.random_range(0..places.max(segment.rows.len()))).map(|(name, value)| (name, value))
    }

    fn hash(&self, name: &[u8]) -> u64 {
        xxh3_64_with_seed(name, self.seed)
    }

    fn segments(&self) -> impl Iterator<Item = &Segment<V>> + Clone {
        let (single, several) = match &self.table {
            Table::Single(segment) => (Some(segment), &[][..]),
            Table::Split(directory) => (None, &directory.segments[..]),
        };
        single.into_iter().chain(several.iter().map(|segment| &**segment))
    }

    fn segments_mut(&mut self) -> impl Iterator<Item = &mut Segment<V>> {
        let (single, several) = match &mut self.table {
            Table::Single(segment) => (Some(segment), &mut [][..]),
            Table::Split(directory) => (None, &mut directory.segments[..]),
        };
        single.into_iter().chain(several.iter_mut().map(|segment| &mut **segment))
    }

    /// The segments in the order of hashes, from the one of a hash on.
    fn segments_from(&self, hash: u64) -> impl Iterator<Item = &Segment<V>> + use<'_, V> {
        let (single, directory) = match &self.table {
            Table::Single(segment) => (Some(segment), None),
            Table::Split(directory) => (None, Some(directory)),
        };
        let mut slot = directory.map_or(0, |directory| top_bits(hash, directory.bits));
        let several = std::iter::from_fn(move || {
            let directory = directory?;
            let segment = &directory.segments[*directory.slots.get(slot)? as usize];
            slot = directory.first_slot(slot, segment.bits) + directory.covered_by(segment.bits);
            Some(&**segment)
        });
        single.into_iter().chain(several)
    }

    #[inline]
    fn find(&self, name: &[u8]) -> Option<Position> {
        if self.at(self.last).is_some_and(|(known, _)| known.is(name)) { Some(self.last) } else { self.search(name) }
    }

    #[inline(never)] // so that finding an entry where the last one was costs no more than that
    fn search(&self, name: &[u8]) -> Option<Position> {
        let hash = self.hash(name);
        let (number, segment) = match &self.table {
            Table::Single(segment) => (0, segment),
            Table::Split(directory) => (directory.number(hash), directory.segment(hash)),
        };
        let index = segment.find(hash, name)?;
        Some(Position { segment: number, index: index as u32 })
    }

    /// The entry at a position, if any.
    fn at(&self, place: Position) -> Option<&(Blob, V)> {
        let segment = match &self.table {
            Table::Single(segment) => segment,
            Table::Split(directory) => directory.segments.get(place.segment as usize)?,
        };
        segment.rows.get(place.index as usize)
    }

    /// The value at a position where one was found.
    fn at_mut(&mut self, place: Position) -> &mut V {
        &mut self.segment_at_mut(place).rows[place.index as usize].1
    }

    fn segment_at_mut(&mut self, place: Position) -> &mut Segment<V> {
        match &mut self.table {
            Table::Single(segment) => segment,
            Table::Split(directory) => &mut directory.segments[place.segment as usize],
        }
    }

    /// Inserts an entry that is known to be absent.
    fn push(&mut self, hash: u64, name: Blob, value: V) -> &mut V {
        if let Table::Single(segment) = &mut self.table
            && segment.rows.len() >= SEGMENT_ROWS
        {
            let segment = std::mem::replace(segment, Segment::new(0, 0, 0));
            self.table = Table::Split(Box::new(Directory::new(segment)));
        }
        match &mut self.table {
            Table::Single(segment) => segment.push(hash, name, value),
            Table::Split(directory) => {
                directory.make_room(hash, self.seed);
                directory.len += 1;
                directory.segment_mut(hash).push(hash, name, value)
            }
        }
    }

    /// Rebuilds a sparse table after a bulk removal, whose cost was comparable to that of the rebuild.
    fn build_anew_when_sparse(&mut self) {
        match &self.table {
            Table::Split(directory) if directory.len < directory.segments.len() * FEW_ROWS / 2 => {}
            Table::Single(_) | Table::Split(_) => return,
        }
        let sparse = std::mem::replace(&mut self.table, Table::Single(Segment::new(0, 0, 0)));
        let Table::Split(directory) = sparse else { return };
        for (name, value) in directory.segments.into_iter().flat_map(|segment| segment.rows) {
            self.push(self.hash(&name), name, value);
        }
    }

    fn let_go_when_empty(&mut self) {
        if matches!(&self.table, Table::Split(directory) if directory.len == 0) {
            self.table = Table::Single(Segment::new(0, 0, 0));
        }
    }
}

impl<V> Directory<V> {
    /// A directory with one segment that covers all hashes.
    fn new(segment: Segment<V>) -> Self {
        let mut by_bits = [0; MAX_BITS + 1];
        by_bits[0] = 1;
        Self { len: segment.rows.len(), bits: 0, slots: vec![0], segments: vec![Box::new(segment)], by_bits }
    }

    /// Which segment a hash falls into.
    fn number(&self, hash: u64) -> u32 {
        self.slots[top_bits(hash, self.bits)]
    }

    fn segment(&self, hash: u64) -> &Segment<V> {
        &self.segments[self.number(hash) as usize]
    }

    fn segment_mut(&mut self, hash: u64) -> &mut Segment<V> {
        let number = self.number(hash) as usize;
        &mut self.segments[number]
    }

    /// The number of slots of a segment whose hashes share `bits` bits.
    fn covered_by(&self, bits: u32) -> usize {
        1 << (self.bits - bits)
    }

    /// The first slot of the segment that includes `slot`.
    fn first_slot(&self, slot: usize, bits: u32) -> usize {
        slot & !(self.covered_by(bits) - 1)
    }

    /// Splits the segment of a hash while it is full. Colliding hashes stay in one oversized segment, so that the
    /// directory cannot grow without bound.
    fn make_room(&mut self, hash: u64, seed: u64) {
        while self.segment(hash).rows.len() >= SEGMENT_ROWS {
            if self.segment(hash).bits == self.bits {
                if self.slots.len() * ROWS_PER_SLOT > self.len {
                    return;
                }
                self.slots = self.slots.iter().flat_map(|segment| [*segment, *segment]).collect();
                self.bits += 1;
            }
            let upper = self.segment_mut(hash).split(seed);
            self.by_bits[upper.bits as usize - 1] -= 1;
            self.by_bits[upper.bits as usize] += 2;
            self.segments.push(Box::new(upper));
            self.point_at(self.segments.len() - 1);
        }
    }

    /// Points a segment's slots at its current index.
    fn point_at(&mut self, index: usize) {
        let segment = &self.segments[index];
        let first = top_bits(u64::from(segment.shared) << u32::BITS, self.bits);
        let covered = self.covered_by(segment.bits);
        self.slots[first..first + covered].fill(index as u32);
    }

    /// Joins the segment of a hash with its other half while both have few entries.
    fn join_few(&mut self, hash: u64, seed: u64) {
        while let Some((into, from)) = self.halves_with_few(hash) {
            let bits = self.segments[into].bits as usize;
            self.by_bits[bits] -= 2;
            self.by_bits[bits - 1] += 1;
            let half = self.segments.swap_remove(from);
            // The last segment was moved into the freed index, and it may be the merge target.
            let into = if into == self.segments.len() { from } else { into };
            self.segments[into].join(*half, seed);
            self.point_at(into);
            if from < self.segments.len() {
                self.point_at(from);
            }
            self.halve_when_sparse();
        }
    }

    /// The segment of a hash and its sibling, if both have few entries.
    fn halves_with_few(&self, hash: u64) -> Option<(usize, usize)> {
        let slot = top_bits(hash, self.bits);
        let index = self.slots[slot] as usize;
        let segment = &self.segments[index];
        if segment.rows.len() > FEW_ROWS || segment.bits == 0 {
            return None;
        }
        let other = self.slots[self.first_slot(slot, segment.bits) ^ self.covered_by(segment.bits)] as usize;
        let half = &self.segments[other];
        let few = half.bits == segment.bits && half.rows.len() + segment.rows.len() <= JOINED_ROWS;
        few.then_some((index, other))
    }

    /// Gives slots back when no segment needs the last bit.
    fn halve_when_sparse(&mut self) {
        if self.by_bits[self.bits as usize] == 0 && self.slots.len() > self.segments.len() * SLOTS_PER_SEGMENT {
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
    fn new(bits: u32, shared: u32, room: usize) -> Self {
        Self { bits, shared, marks: [0; SEGMENT_ROWS], rows: Vec::with_capacity(room) }
    }

    fn find(&self, hash: u64, name: &[u8]) -> Option<usize> {
        if let [(only, _)] = &self.rows[..] {
            return only.is(name).then_some(0);
        }
        let sought = u64::from(mark(hash)) * LOW_BITS;
        for (group, marks) in self.marks.as_chunks::<LANES>().0.iter().enumerate() {
            // Zero bytes mark the matches. Occasionally a byte next to a match is a false positive.
            let differing = u64::from_le_bytes(*marks) ^ sought;
            let mut fitting = differing.wrapping_sub(LOW_BITS) & !differing & HIGH_BITS;
            while fitting != 0 {
                let index = group * LANES + fitting.trailing_zeros() as usize / 8;
                if self.is_named(index, name) {
                    return Some(index);
                }
                fitting &= fitting - 1;
            }
        }
        (SEGMENT_ROWS..self.rows.len()).find(|index| self.is_named(*index, name))
    }

    fn is_named(&self, index: usize, name: &[u8]) -> bool {
        self.rows.get(index).is_some_and(|(known, _)| known.is(name))
    }

    /// Stores an entry's fingerprint. Entries beyond the segment's normal capacity, caused by hash collisions, need
    /// none.
    fn mark(&mut self, index: usize, hash: u64) {
        if let Some(place) = self.marks.get_mut(index) {
            *place = mark(hash);
        }
    }

    /// Grows by a few entries and not by doubling: a segment is small, and there are many.
    fn push(&mut self, hash: u64, name: Blob, value: V) -> &mut V {
        if self.rows.len() == self.rows.capacity() {
            let more = (self.rows.len() / 4).clamp(1, 4);
            self.rows.reserve_exact(more);
        }
        let last = self.rows.len();
        self.mark(last, hash);
        self.rows.push((name, value));
        &mut self.rows[last].1
    }

    fn take(&mut self, index: usize, seed: u64) -> (Blob, V) {
        let row = self.rows.swap_remove(index);
        if let Some((moved, _)) = self.rows.get(index) {
            self.mark(index, xxh3_64_with_seed(moved, seed));
        }
        self.give_back();
        row
    }

    /// Shrinks the allocation when only a quarter of it is used.
    fn give_back(&mut self) {
        let room = self.rows.len() * 2;
        if self.rows.capacity() > room * 2 {
            self.rows.shrink_to(room);
        }
    }

    /// Takes the upper half of the hashes out, by one more bit.
    fn split(&mut self, seed: u64) -> Self {
        self.bits += 1;
        let half = self.rows.len() / 2;
        let mut upper = Self::new(self.bits, self.shared | 1 << (u32::BITS - self.bits), half + 2);
        let mut lower = Self::new(self.bits, self.shared, half + 2);
        for (name, value) in std::mem::take(&mut self.rows) {
            let hash = xxh3_64_with_seed(&name, seed);
            let into = if top_bits(hash, self.bits) & 1 == 1 { &mut upper } else { &mut lower };
            into.push(hash, name, value);
        }
        *self = lower;
        upper
    }

    /// Merges the sibling segment into this one.
    fn join(&mut self, half: Self, seed: u64) {
        self.bits -= 1;
        self.shared &= half.shared;
        self.rows.reserve_exact(half.rows.len());
        for (name, value) in half.rows {
            self.push(xxh3_64_with_seed(&name, seed), name, value);
        }
    }
}

/// The byte that a lookup compares first. It is independent of the bits that choose the segment.
fn mark(hash: u64) -> u8 {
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

    fn filled(names: impl Iterator<Item = u32>) -> Rows<u32> {
        let mut rows = Rows::new(7);
        for n in names {
            rows.insert(&name(n), n);
        }
        rows
    }

    /// Checks the invariants of the segments and the directory.
    fn check<V>(rows: &Rows<V>) {
        let Table::Split(directory) = &rows.table else { return };
        assert_eq!(directory.slots.len(), 1 << directory.bits);
        assert_eq!(directory.len, directory.segments.iter().map(|segment| segment.rows.len()).sum::<usize>());
        let covered: usize = directory.segments.iter().map(|segment| directory.covered_by(segment.bits)).sum();
        assert_eq!(covered, directory.slots.len(), "segments cover all slots once");
        for bits in 0..=directory.bits {
            let counted = directory.segments.iter().filter(|segment| segment.bits == bits).count();
            assert_eq!(directory.by_bits[bits as usize] as usize, counted);
        }
        for (index, segment) in directory.segments.iter().enumerate() {
            assert!(segment.rows.len() <= SEGMENT_ROWS, "hashes are well distributed");
            for ((name, _), known) in segment.rows.iter().zip(&segment.marks) {
                let hash = rows.hash(name);
                let found = directory.slots[top_bits(hash, directory.bits)] as usize;
                assert_eq!((found, *known), (index, mark(hash)));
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

    fn apply(rows: &mut Rows<u32>, model: &mut BTreeMap<Vec<u8>, u32>, step: &Step) {
        match step {
            Step::Insert(n) => assert_eq!(rows.insert(&name(*n), *n), model.insert(name(*n), *n)),
            Step::Remove(n) => {
                assert_eq!(rows.remove(&name(*n)).map(|(_, value)| value), model.remove(&name(*n)));
            }
            Step::RetainOdd => {
                rows.retain(|_, value| *value % 2 == 1);
                model.retain(|_, value| *value % 2 == 1);
            }
            Step::RemoveFrom(first) => {
                for n in *first..*first + 300 {
                    assert_eq!(rows.remove(&name(n)).is_some(), model.remove(&name(n)).is_some());
                }
            }
        }
    }

    proptest! {
        #[test]
        fn behaves_like_a_btree_map(steps in prop::collection::vec(step(), 0..3000)) {
            let (mut rows, mut model) = (Rows::new(1), BTreeMap::new());
            for step in &steps {
                apply(&mut rows, &mut model, step);
                prop_assert_eq!(rows.len(), model.len());
            }
            check(&rows);
            let all: BTreeMap<Vec<u8>, u32> = rows.iter().map(|(name, value)| (name.to_vec(), *value)).collect();
            prop_assert_eq!(&all, &model);
            prop_assert!((0..2000).all(|n| rows.get(&name(n)) == model.get(&name(n))));
        }

        #[test]
        fn a_scan_interleaved_with_changes_visits_each_surviving_entry_once(
            before in 0..1500_u32, stretch in 1..400_usize, steps in prop::collection::vec(step(), 0..1500),
        ) {
            let mut rows = filled(0..before);
            let mut model: BTreeMap<Vec<u8>, u32> = rows.iter().map(|(name, value)| (name.to_vec(), *value)).collect();
            let mut stayed: BTreeSet<Vec<u8>> = model.keys().cloned().collect();
            let mut met = BTreeSet::new();
            let mut cursor: Option<Blob> = None;
            let mut steps = steps.chunks(50);
            loop {
                let passed: Vec<Blob> =
                    rows.after(cursor.clone()).take(stretch).map(|(name, _)| name.clone()).collect();
                let Some(last) = passed.last() else { break };
                cursor = Some(last.clone());
                for name in &passed {
                    prop_assert!(met.insert(name.to_vec()), "{:?} twice", name);
                }
                for step in steps.next().into_iter().flatten() {
                    apply(&mut rows, &mut model, step);
                    stayed.retain(|name| model.contains_key(name));
                }
            }
            prop_assert!(met.is_superset(&stayed));
        }
    }

    #[test]
    fn no_insertion_moves_more_than_a_segment() {
        let mut rows = Rows::new(3);
        let sizes = |rows: &Rows<u32>| -> usize { rows.segments().map(|segment| segment.rows.len()).max().unwrap() };
        for n in 0..50_000 {
            rows.insert(&name(n), n);
        }
        check(&rows);
        assert!(sizes(&rows) <= SEGMENT_ROWS);
        let Table::Split(directory) = &rows.table else { panic!("a large table has a directory") };
        assert!(directory.slots.len() * ROWS_PER_SLOT <= rows.len(), "{} slots", directory.slots.len());
    }

    #[test]
    fn colliding_hashes_do_not_grow_the_directory() {
        let mut rows: Rows<u32> = Rows::new(0);
        for n in 0..2 * SEGMENT_ROWS as u32 {
            assert_eq!(*rows.push(0, name(n)[..].into(), n), n);
        }
        let Table::Split(directory) = &rows.table else { panic!("a large table has a directory") };
        assert!(directory.slots.len() <= 2 * SEGMENT_ROWS / ROWS_PER_SLOT);
    }

    #[test]
    fn the_seed_determines_the_iteration_order() {
        let order = |seed: u64| -> Vec<u32> {
            let mut rows = Rows::new(seed);
            for n in 0..1000 {
                rows.insert(&name(n), n);
            }
            rows.values().copied().collect()
        };
        assert_eq!(order(1), order(1));
        assert_ne!(order(1), order(2));
    }

    #[test]
    fn capacity_is_released_when_entries_are_removed() {
        let mut rows = filled(0..10_000);
        let room = |rows: &Rows<u32>| -> usize { rows.segments().map(|segment| segment.rows.capacity()).sum() };
        let full = room(&rows);
        assert!(full < 10_000 * 5 / 4, "{full}");
        (100..10_000).for_each(|n| drop(rows.remove(&name(n))));
        assert!(room(&rows) < 1_000, "{}", room(&rows));
        (0..100).for_each(|n| drop(rows.remove(&name(n))));
        assert!(matches!(rows.table, Table::Single(_)));
    }

    /// Empty segments must be freed: otherwise a scan of what is left of a large table would pass all of them at
    /// once.
    #[test]
    fn segments_are_released_when_entries_are_removed() {
        let by_one =
            |rows: &mut Rows<u32>| (0..100_000).filter(|n| n % 1_000 != 0).for_each(|n| drop(rows.remove(&name(n))));
        let at_once = |rows: &mut Rows<u32>| rows.retain(|_, n| n.is_multiple_of(1_000));
        for empty in [&by_one as &dyn Fn(&mut Rows<u32>), &at_once] {
            let mut rows = filled(0..100_000);
            empty(&mut rows);
            check(&rows);
            let Table::Split(directory) = &rows.table else { panic!("a table of 100 entries has a directory") };
            assert!(directory.segments.len() <= 100 / 4, "{} segments", directory.segments.len());
            assert!(directory.slots.len() <= 100, "{} slots", directory.slots.len());
        }
    }

    #[test]
    fn a_segment_is_the_size_of_a_cache_line() {
        assert_eq!(size_of::<Segment<u32>>(), 64);
    }
}
