//! The storage of [counter tombstones](crate::crdts::counter), which record how far a removed
//! contribution had been incremented.
//!
//! A tombstone is needed only while its origin may have made steps that have not been
//! applied here. Once they are applied, the entry itself says how much was erased. Only the
//! tombstones of absent origins are kept for long, and those origins add no contributions
//! meanwhile, so their number is bounded by the data that was stored.
//!
//! Tombstones are dropped in generations. A generation belongs to one origin, and is closed by
//! recording a *barrier*: this node's version vector at that moment, which covers all erasures in
//! the generation. Other nodes must reach the barrier before the generation is dropped.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crdts::VClock;
use headcount_cluster::Origin;
use smallvec::SmallVec;

use crate::collections::blob::Blob;
use crate::collections::segmented_map::SegmentedMap;
use crate::crdts::counter::{self, ErasedContribution};
use crate::format::dot::{OriginIx, Owner};
use crate::replica::store::accounting::memory_cost;

/// The tombstones of all origins.
#[derive(Debug)]
pub(crate) struct CounterTombstones {
    seed: u64,
    /// The origin under which this node writes. It needs no tombstones, because all its steps are
    /// applied here.
    own: Option<OriginIx>,
    generations: BTreeMap<GenerationId, Generation>,
    last_generation: u64,
    /// While a transaction is staged, the tombstones that it has written and what they replaced.
    undo: Option<Vec<(GenerationId, Blob, Option<ErasedContribution>)>>,
}

/// An origin, and a number that grows with each generation.
type GenerationId = (OriginIx, u64);

#[derive(Debug)]
struct Generation {
    /// By [`TombstoneKey::encode`].
    records: SegmentedMap<ErasedContribution>,
    bytes: usize,
    barrier: Option<Barrier>,
}

/// The condition that other nodes must reach before a generation is dropped.
#[derive(Debug)]
pub(crate) struct Barrier {
    pub(crate) vector: VClock<Origin>,
    /// The origin's last operation when it reported that it had applied `vector`. No later step
    /// continues a contribution of the generation.
    pub(crate) confirmed_at: Option<u64>,
}

/// Identifies a contribution.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TombstoneKey<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) field: Option<&'a [u8]>,
    pub(crate) origin: OriginIx,
    pub(crate) owner: Owner,
}

/// The position of a tombstone, from which a snapshot continues.
#[derive(Debug, Clone)]
pub(crate) struct TombstoneCursor(GenerationId, Blob);

impl CounterTombstones {
    /// No tombstones; their names will be hashed with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            own: None,
            generations: BTreeMap::new(),
            last_generation: 0,
            undo: None,
        }
    }

    /// This node writes under `origin` from now on.
    pub(crate) fn set_own(&mut self, origin: OriginIx) {
        self.own = Some(origin);
    }

    pub(crate) fn record(&mut self, key: TombstoneKey<'_>, count: ErasedContribution) {
        if self.own == Some(key.origin) {
            return;
        }
        let name = key.encode();
        if self
            .find(key.origin, &name)
            .is_some_and(|known| !counter::replaces_tombstone(count, known))
        {
            return;
        }
        let (id, generation) = self.open_generation(key.origin);
        let replaced = generation.records.insert(&name, count);
        if replaced.is_none() {
            generation.bytes += memory_cost::of_tombstone(&name);
        }
        if let Some(undo) = &mut self.undo {
            undo.push((id, name[..].into(), replaced));
        }
    }

    /// Starts to record, unless it does already. Returns the number of records.
    pub(in crate::replica::store) fn open_undo_log(&mut self) -> usize {
        self.undo.get_or_insert_default().len()
    }

    pub(in crate::replica::store) fn discard_undo_log(&mut self) {
        self.undo = None;
    }

    /// Reverts all but the first `kept` records of the undo log.
    pub(in crate::replica::store) fn roll_back(&mut self, kept: usize) {
        for (id, name, replaced) in self.undo.iter_mut().flat_map(|it| it.drain(kept..).rev()) {
            let Some(generation) = self.generations.get_mut(&id) else {
                continue;
            };
            if let Some(count) = replaced {
                generation.records.insert(&name, count);
                continue;
            }
            generation.records.remove(&name);
            generation.bytes -= memory_cost::of_tombstone(&name);
            if generation.records.is_empty() {
                self.generations.remove(&id);
            }
        }
    }

    pub(crate) fn get(&self, key: TombstoneKey<'_>) -> Option<ErasedContribution> {
        self.references(key.origin)
            .then(|| self.find(key.origin, &key.encode()))?
    }

    fn find(&self, origin: OriginIx, name: &[u8]) -> Option<ErasedContribution> {
        self.generations
            .range(generation_range(origin))
            .rev()
            .find_map(|(_, generation)| generation.records.get(name))
            .copied()
    }

    fn open_generation(&mut self, origin: OriginIx) -> (GenerationId, &mut Generation) {
        let newest = self.generations.range(generation_range(origin)).next_back();
        let open = newest
            .filter(|(_, generation)| generation.barrier.is_none())
            .map(|(id, _)| *id);
        let id = open.unwrap_or_else(|| {
            self.last_generation += 1;
            (origin, self.last_generation)
        });
        let new = || Generation {
            records: SegmentedMap::new(self.seed),
            bytes: 0,
            barrier: None,
        };
        (id, self.generations.entry(id).or_insert_with(new))
    }

    pub(crate) fn len(&self) -> usize {
        self.generations
            .values()
            .map(|generation| generation.records.len())
            .sum()
    }

    /// Whether an origin has tombstones.
    pub(crate) fn references(&self, origin: OriginIx) -> bool {
        self.generations
            .range(generation_range(origin))
            .next()
            .is_some()
    }

    /// The tombstones after a cursor, for a snapshot that is sent in chunks.
    pub(crate) fn after(
        &self,
        cursor: Option<TombstoneCursor>,
    ) -> impl Iterator<Item = (TombstoneCursor, TombstoneKey<'_>, ErasedContribution)> {
        let first = cursor
            .as_ref()
            .map_or((OriginIx::new(0), 0), |cursor| cursor.0);
        self.generations
            .range(first..)
            .flat_map(move |(id, generation)| {
                let last_name = cursor
                    .as_ref()
                    .filter(|cursor| cursor.0 == *id)
                    .map(|cursor| cursor.1.clone());
                generation
                    .records
                    .after(last_name)
                    .filter_map(|(name, count)| {
                        Some((
                            TombstoneCursor(*id, name.clone()),
                            TombstoneKey::decode(id.0, name)?,
                            *count,
                        ))
                    })
            })
    }

    /// An origin has reported what it had applied when its own last operation was `written`.
    pub(crate) fn confirm(
        &mut self,
        origin: OriginIx,
        written: u64,
        covers: impl Fn(&VClock<Origin>) -> bool,
    ) {
        let barriers = self
            .generations
            .range_mut(generation_range(origin))
            .filter_map(|(_, it)| it.barrier.as_mut());
        for barrier in
            barriers.filter(|barrier| barrier.confirmed_at.is_none() && covers(&barrier.vector))
        {
            barrier.confirmed_at = Some(written);
        }
    }

    /// Drops the generations that are obsolete, and closes each origin's oldest with this node's
    /// `vector`.
    pub(crate) fn collect_garbage(
        &mut self,
        vector: impl Fn() -> VClock<Origin>,
        is_obsolete: impl Fn(OriginIx, &Barrier) -> bool,
    ) {
        let mut previous = None;
        self.generations.retain(|(origin, _), generation| {
            if generation
                .barrier
                .as_ref()
                .is_some_and(|barrier| is_obsolete(*origin, barrier))
            {
                return false;
            }
            if previous.replace(*origin) != Some(*origin) {
                generation.barrier.get_or_insert_with(|| Barrier {
                    vector: vector(),
                    confirmed_at: None,
                });
            }
            true
        });
    }

    /// Drops the largest generations until at most `max_bytes` are left. Returns how many
    /// tombstones they had.
    pub(crate) fn evict(&mut self, max_bytes: usize) -> usize {
        let mut bytes: usize = self
            .generations
            .values()
            .map(|generation| generation.bytes)
            .sum();
        let mut evicted = 0;
        while bytes > max_bytes
            && let Some((&id, _)) = self
                .generations
                .iter()
                .max_by_key(|(_, generation)| generation.bytes)
            && let Some(generation) = self.generations.remove(&id)
        {
            bytes -= generation.bytes;
            evicted += generation.records.len();
        }
        evicted
    }

    /// All peers have applied all operations of `origin`, and may no longer list it in their
    /// vectors.
    pub(crate) fn forget_origin(&mut self, origin: Origin) {
        for barrier in self
            .generations
            .values_mut()
            .filter_map(|generation| generation.barrier.as_mut())
        {
            barrier.vector.dots.remove(&origin);
        }
    }

    /// A snapshot was merged. It may have brought erasures that the barriers do not cover.
    pub(crate) fn reset_barriers(&mut self) {
        for generation in self.generations.values_mut() {
            generation.barrier = None;
        }
    }
}

fn generation_range(origin: OriginIx) -> RangeInclusive<GenerationId> {
    (origin, 0)..=(origin, u64::MAX)
}

impl<'a> TombstoneKey<'a> {
    /// In place of the length of the field, where there is none.
    const NO_FIELD: u32 = u32::MAX;

    /// The owner, the length of the field, the field and the key, as one name.
    fn encode(self) -> SmallVec<u8, 64> {
        let field_len = self
            .field
            .map_or(Self::NO_FIELD, |field| field.len() as u32);
        let mut name = SmallVec::new();
        for part in [
            &self.owner.0.to_le_bytes(),
            &field_len.to_le_bytes(),
            self.field.unwrap_or_default(),
            self.key,
        ] {
            name.extend_from_slice_copy(part);
        }
        name
    }

    fn decode(origin: OriginIx, name: &'a [u8]) -> Option<Self> {
        let (owner, rest) = name.split_first_chunk()?;
        let (field_len, mut key) = rest.split_first_chunk()?;
        let field = match u32::from_le_bytes(*field_len) {
            Self::NO_FIELD => None,
            len => Some(key.split_off(..len as usize)?),
        };
        Some(Self {
            key,
            field,
            origin,
            owner: Owner(u32::from_le_bytes(*owner)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNT: ErasedContribution = ErasedContribution {
        epoch: 1,
        seq: 1,
        total: 1,
    };

    fn key<'a>(origin: usize, key: &'a [u8], field: Option<&'a [u8]>) -> TombstoneKey<'a> {
        TombstoneKey {
            key,
            field,
            origin: OriginIx::new(origin),
            owner: Owner::SHARED,
        }
    }

    #[test]
    fn a_scan_in_single_steps_visits_each_tombstone_once() {
        let keys = [
            key(0, b"ab", None),
            key(0, b"ab", Some(b"")),
            key(1, b"ab", None),
            key(0, b"a", Some(b"b")),
            key(0, b"b", Some(b"a")),
            TombstoneKey {
                owner: Owner::NODE,
                ..key(0, b"ab", None)
            },
        ];
        let mut tombstones = CounterTombstones::new(0);
        for key in keys {
            tombstones.record(key, COUNT);
            tombstones.collect_garbage(VClock::new, |_, _| false);
        }
        let mut cursor = None;
        let mut met = Vec::new();
        while let Some((next, key, _)) = tombstones.after(cursor).next() {
            cursor = Some(next);
            met.push(key);
        }
        assert_eq!(met.len(), keys.len());
        assert!(keys.iter().all(|key| met.contains(key)), "{met:?}");
    }

    #[test]
    fn a_later_erasure_outlives_the_generation_of_the_earlier_one() {
        let mut tombstones = CounterTombstones::new(0);
        let key = key(0, b"k", None);
        let later = ErasedContribution { seq: 2, ..COUNT };
        tombstones.record(key, COUNT);
        tombstones.collect_garbage(VClock::new, |_, _| false);
        tombstones.record(key, later);
        tombstones.record(key, COUNT);
        assert_eq!(tombstones.get(key), Some(later));
        tombstones.collect_garbage(VClock::new, |_, _| true);
        assert_eq!(tombstones.get(key), Some(later));
        tombstones.collect_garbage(VClock::new, |_, _| true);
        assert_eq!(tombstones.get(key), None);
    }

    #[test]
    fn one_byte_over_the_cap_evicts_the_largest_generation() {
        let mut tombstones = CounterTombstones::new(0);
        for key in [key(0, b"a", None), key(1, b"a", None), key(1, b"b", None)] {
            tombstones.record(key, COUNT);
        }
        let bytes = 3 * memory_cost::of_tombstone(&key(0, b"a", None).encode());
        assert_eq!(tombstones.evict(bytes), 0);
        assert_eq!(tombstones.evict(bytes - 1), 2);
        assert_eq!(tombstones.get(key(0, b"a", None)), Some(COUNT));
    }
}
