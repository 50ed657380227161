//! Snapshot merging: adds the snapshot's entries, then removes those that it lacks.
//!
//! The [CRDTs](crate::crdts) decide which entries those are, and this module applies their decisions
//! in slices. The removals are a *sweep* over all local entries, after the snapshot's last chunk.
//!
//! Operations are still applied during the merge, and one that the snapshot's vector covers may add
//! an entry that the sender had removed, at a position that the sweep has already passed. Once the
//! two version vectors are merged, the removal of that entry counts as applied and is never
//! delivered. So those positions are swept again.

use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasher;
use std::ops::ControlFlow;

use foldhash::fast::FixedState;
use headcount_cluster::{Origin, WallMs};

use super::merge_sweep::{ResweepQueue, Sweep};
use crate::collections::blob::Blob;
use crate::crdts::counter::{self, ErasedContribution};
use crate::crdts::deadline::{self, ExpiryEntry};
use crate::crdts::list::{self, Element};
use crate::crdts::register::{self, Change};
use crate::crdts::set;
use crate::format::dot::{OriginIx, Owner, Tag};
use crate::format::element::ElementKey;
use crate::format::op::Op;
use crate::format::wire::{KnownVersions, SnapshotPart, WireContent, WireTag};
use crate::replica::Replica;
use crate::replica::store::accounting::ledger::Slot;
use crate::replica::store::authors::OriginStatus;
use crate::replica::store::containers::counter_tombstones::TombstoneKey;
use crate::replica::store::containers::register::RegisterContext;
use crate::replica::store::key_state::KeyState;
use crate::replica::store::scan::{ScanCursor, ScanPosition};
use crate::replica::store::watching::before_image::WatchedSlot;

/// The number of tables for the hashes of a snapshot's entries. Resizing a single large table would
/// block readers.
const SEEN_TABLES: usize = 1024;

/// The state of a snapshot merge.
#[derive(Debug)]
pub(crate) struct SnapshotMerge {
    covered: KnownVersions,
    /// The highest sequence number of each origin in `covered`.
    bounds: BTreeMap<Origin, u64>,
    /// Hashes of the snapshot's entries. They are only looked up, so iteration order cannot affect
    /// determinism.
    seen: Vec<HashSet<u64, FixedState>>,
    hasher: FixedState,
    /// The key to which the current parts belong.
    pub(crate) key: Blob,
    /// A counter of that key that readers must not see before it is swept.
    pub(crate) folded: Option<ScanPosition>,
    /// The position of the sweep, which starts after the last chunk.
    sweep_cursor: ScanCursor,
    /// The positions that must be swept again.
    resweep: ResweepQueue,
}

/// The identity by which a snapshot's entries are matched with local ones.
#[derive(Debug, Hash)]
pub(in crate::replica) enum EntryId<'a> {
    Value(Option<&'a [u8]>, u64, u64),
    /// A contribution is one entry, however many increments it contains.
    Count(Option<&'a [u8]>, u64, u32),
    Member(&'a [u8], u64, u64, u32),
    Expiry(u64, u64),
    Element(u64, u64, u32),
}

impl Replica {
    pub(crate) fn merge_member(&mut self, merge: &mut SnapshotMerge, member: &[u8], tag: WireTag) {
        merge.mark_seen(&EntryId::Member(member, tag.origin.0, tag.seq, tag.owner.0));
        let Some((tag, known)) = self.resolve_tag(tag) else {
            return;
        };
        let local = || {
            let set = self.keyspace.keys.get(&merge.key).and_then(KeyState::set);
            let tags = set.and_then(|set| set.entries.get(member));
            tags.map_or(&[][..], |tags| tags)
        };
        if !set::merge_adds(&tag, known, local) {
            return;
        }
        let seed = self.keyspace.seed;
        self.record_change(&merge.key, || Some(WatchedSlot::Member(member.into())));
        self.keyspace
            .update(&merge.key, &self.origins, |key_state, ledger, _| {
                let set = key_state.set_or_insert(seed);
                set.add(&merge.key, member, tag, ledger);
            });
    }

    pub(crate) fn merge_expiry(
        &mut self,
        merge: &mut SnapshotMerge,
        tag: WireTag,
        deadline: Option<WallMs>,
    ) {
        merge.mark_seen(&EntryId::Expiry(tag.origin.0, tag.seq));
        let Some((tag, known)) = self.resolve_tag(tag) else {
            return;
        };
        let entries = self.keyspace.keys.get(&merge.key).map(KeyState::expiry);
        if deadline::merge_adds(entries.unwrap_or_default(), &tag, known) {
            self.record_change(&merge.key, || None);
            self.keyspace
                .update(&merge.key, &self.origins, |key_state, ledger, _| {
                    ledger.entry_added(&merge.key, Slot::Expiry, &tag, 0);
                    key_state.expiry_mut().push(ExpiryEntry { tag, deadline });
                });
        }
    }

    pub(crate) fn merge_element(
        &mut self,
        merge: &mut SnapshotMerge,
        name: ElementKey,
        owner: Owner,
        value: &[u8],
    ) {
        merge.mark_seen(&EntryId::Element(name.origin.0, name.seq, name.index));
        let tag = WireTag {
            origin: name.origin,
            owner,
            seq: name.seq,
            stamp: name.stamp,
        };
        let Some((tag, known)) = self.resolve_tag(tag) else {
            return;
        };
        if !list::merge_adds(known) {
            return;
        }
        self.record_change(&merge.key, || Some(WatchedSlot::Element(name)));
        self.keyspace
            .update(&merge.key, &self.origins, |key_state, ledger, _| {
                let element = Element {
                    origin: tag.origin,
                    owner,
                    value: value.into(),
                };
                key_state
                    .list_or_insert()
                    .add(&merge.key, name, element, ledger);
            });
    }

    pub(crate) fn merge_register_entry(
        &mut self,
        merge: &mut SnapshotMerge,
        field: Option<&[u8]>,
        wire: WireTag,
        content: WireContent<'_>,
    ) {
        match content {
            WireContent::Value { .. } => {
                merge.mark_seen(&EntryId::Value(field, wire.origin.0, wire.seq));
            }
            WireContent::Count { .. } => {
                merge.mark_seen(&EntryId::Count(field, wire.origin.0, wire.owner.0));
            }
            WireContent::Tombstone { .. } => {}
        }
        let Some((tag, _)) = self.resolve_tag(wire) else {
            return;
        };
        let applied = self.origins.get(tag.origin).applied;
        let key = merge.key.clone();
        let tombstone_key = TombstoneKey {
            key: &key,
            field,
            origin: tag.origin,
            owner: tag.owner,
        };
        let local_tombstone = self.keyspace.tombstones.get(tombstone_key);
        if let WireContent::Tombstone { epoch, total } = content {
            self.keyspace.tombstones.record(
                tombstone_key,
                ErasedContribution {
                    epoch,
                    seq: tag.seq,
                    total,
                },
            );
        }
        let register = self
            .keyspace
            .keys
            .get(&key)
            .and_then(|key_state| key_state.register(field));
        let entries = register.map_or(&[][..], |register| &register.entries);
        let Some(change) = register::plan_merge(entries, local_tombstone, applied, (&tag, content))
        else {
            return;
        };
        // Both halves of a fold must become visible together, so folded contributions are removed
        // only when their sum has arrived.
        let may_be_folded =
            self.origins.status(tag.origin) != OriginStatus::Up && !merge.is_initial();
        let is_contribution = matches!(content, WireContent::Count { .. });
        match change {
            Change::Count(counter::Change::Remove)
                if may_be_folded && merge.covers(wire.origin, wire.seq) =>
            {
                return;
            }
            Change::Count(counter::Change::Put(count))
                if may_be_folded && count.erased_through > 0 && is_contribution =>
            {
                let dot = (tag.origin, tag.seq);
                merge.folded = Some(field.map_or(ScanPosition::String(dot), |field| {
                    ScanPosition::Field(field.into(), dot)
                }));
            }
            Change::AddValue(..) | Change::SupersedeExpiry | Change::Count(_) => {}
        }
        let seed = self.keyspace.seed;
        self.record_change(&key, || {
            Some(field.map_or(WatchedSlot::String, |field| {
                WatchedSlot::Field(field.into())
            }))
        });
        self.keyspace
            .update(&key, &self.origins, |key_state, ledger, _| {
                key_state.update_register(field, seed, |field, register| {
                    let mut ctx = RegisterContext {
                        key: &key,
                        field,
                        ledger,
                        tombstones: None,
                    };
                    change.apply(&mut register.entries, tag, &mut ctx);
                });
            });
    }

    /// Sweeps a counter that may have been folded, unless the `next` part may hold more of its
    /// entries.
    pub(crate) fn sweep_folded(
        &mut self,
        merge: &mut SnapshotMerge,
        next: Option<&SnapshotPart<'_>>,
    ) {
        let continues = |position: &ScanPosition| match (position, next) {
            (_, Some(SnapshotPart::Key(key))) => *key.0 == *merge.key,
            (ScanPosition::Field(field, _), Some(SnapshotPart::Field(next, ..))) => {
                **field == *next.0
            }
            others => matches!(
                others,
                (ScanPosition::String(_), Some(SnapshotPart::String(..)))
            ),
        };
        if let Some(position) = merge.folded.take_if(|position| !continues(position)) {
            Sweep {
                merge,
                origins: &self.origins,
            }
            .remove(&mut self.keyspace, &merge.key, &position);
        }
    }

    /// Records for watchers that a slot of a key is about to change. `None` means that only its
    /// deadline changes.
    fn record_change(&mut self, key: &Blob, slot: impl FnOnce() -> Option<WatchedSlot>) {
        if !self.keyspace.watches.is_empty() {
            self.keyspace
                .watches
                .touch(&self.keyspace.keys, key, slot(), &self.origins);
        }
    }

    /// Converts an entry's tag to local origin indexes, and returns whether the version vector
    /// covers it. Returns `None` if its owner is Gone, or if it claims to be a write of this node
    /// that this node never made: no local operation could remove such an entry.
    fn resolve_tag(&mut self, tag: WireTag) -> Option<(Tag, bool)> {
        // A dormant origin is reactivated only by a new entry.
        let covering = self
            .origins
            .find_author(tag.origin)
            .filter(|ix| self.origins.get(*ix).applied >= tag.seq);
        let origin = covering.unwrap_or_else(|| self.intern(tag.origin));
        let known = self.origins.get(origin).applied >= tag.seq;
        let tag = Tag {
            origin,
            owner: tag.owner,
            seq: tag.seq,
            stamp: tag.stamp,
        };
        let forged = origin == self.me && !known;
        (self.origins.can_add(origin, tag.owner) && !forged).then_some((tag, known))
    }

    /// Sweeps about `budget` entries. Returns whether the sweep is complete.
    pub(crate) fn sweep_slice(&mut self, merge: &mut SnapshotMerge, budget: usize) -> bool {
        if !merge.sweep_cursor.is_at_end() {
            self.sweep(merge, budget);
        } else if !merge.resweep.is_empty() {
            self.resweep(merge, budget);
        } else {
            return true;
        }
        false
    }

    /// Sweeps a slice of the positions to which operations have added entries since the sweep
    /// began.
    fn resweep(&mut self, merge: &mut SnapshotMerge, budget: usize) {
        let positions = merge.resweep.take(budget);
        let sweep = Sweep {
            merge,
            origins: &self.origins,
        };
        for (key, position) in positions {
            sweep.remove(&mut self.keyspace, &key, &position);
        }
    }

    /// Scans a slice of entries and removes those that the snapshot lacks.
    fn sweep(&mut self, merge: &mut SnapshotMerge, budget: usize) {
        let mut cursor = std::mem::take(&mut merge.sweep_cursor);
        let sweep = Sweep {
            merge,
            origins: &self.origins,
        };
        let (mut entries, mut to_remove) = (0, Vec::new());
        self.keyspace.scan(&mut cursor, |key, item| {
            if sweep.should_remove(key, item) {
                to_remove.push((key.clone(), item.position()));
            }
            entries += item.entry_count();
            if entries < budget {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        for (key, position) in to_remove {
            sweep.remove(&mut self.keyspace, &key, &position);
        }
        merge.sweep_cursor = cursor;
    }
}

impl SnapshotMerge {
    /// Starts a merge. `seed` is this node's hash seed.
    pub(crate) fn new(covered: KnownVersions, seed: u64) -> Self {
        let mut bounds = BTreeMap::new();
        for (origin, seq) in covered.iter() {
            let bound: &mut u64 = bounds.entry(origin).or_default();
            *bound = seq.max(*bound);
        }
        Self {
            covered,
            bounds,
            seen: vec![HashSet::default(); SEEN_TABLES],
            hasher: FixedState::with_seed(seed),
            key: Blob::default(),
            folded: None,
            sweep_cursor: ScanCursor::Start,
            resweep: ResweepQueue::default(),
        }
    }

    /// A merge into an empty replica that nothing else changes meanwhile, so that there is nothing
    /// to sweep.
    pub(crate) fn initial(covered: KnownVersions) -> Self {
        Self {
            seen: Vec::new(),
            sweep_cursor: ScanCursor::End,
            ..Self::new(covered, 0)
        }
    }

    fn is_initial(&self) -> bool {
        self.seen.is_empty()
    }

    pub(in crate::replica) fn covers(&self, origin: Origin, seq: u64) -> bool {
        self.bounds.get(&origin).is_some_and(|bound| seq <= *bound)
    }

    /// The snapshot's version vector.
    pub(crate) fn covered(&self) -> &KnownVersions {
        &self.covered
    }

    /// Records an applied operation, which may have added an entry that the snapshot lacks at a
    /// position that was already swept.
    pub(crate) fn record_op(
        &mut self,
        op: &Op<'_>,
        dot: (OriginIx, u64),
        origin: Origin,
        max_bytes: usize,
    ) {
        if !self.covers(origin, dot.1) {
            return;
        }
        self.resweep.record_op(op, dot, origin);
        if self.resweep.bytes() > max_bytes {
            self.resweep = ResweepQueue::default();
            self.sweep_cursor = ScanCursor::Start;
        }
    }

    /// Whether the snapshot lacks this entry.
    pub(super) fn is_missing(&self, key: &[u8], name: &EntryId<'_>) -> bool {
        let hash = self.hash(key, name);
        !self.seen[hash as usize % SEEN_TABLES].contains(&hash)
    }

    fn hash(&self, key: &[u8], name: &EntryId<'_>) -> u64 {
        self.hasher.hash_one((key, name))
    }

    fn mark_seen(&mut self, name: &EntryId<'_>) {
        if self.is_initial() {
            return;
        }
        let hash = self.hash(&self.key, name);
        self.seen[hash as usize % SEEN_TABLES].insert(hash);
    }
}
