//! The keyspace: all keys, and the only place where operations change them.
//!
//! [`Keyspace::apply`] treats local and remote writes alike. Everything that the author decided
//! (replies, types, observations) is in the operation, so applying it is deterministic. Invariant:
//! afterwards the indexes (entry counts, owners, deadlines, type conflicts) agree with the key's
//! entries.

use std::collections::BTreeSet;

use headcount_cluster::{Hlc, WallMs};

use super::accounting::ledger::{Ledger, Slot};
use super::accounting::memory_cost;
use super::accounting::owner_index::OwnedSlot;
use super::authors::Authors;
use super::containers::counter_tombstones::CounterTombstones;
use super::containers::register::{Register, RegisterContext};
use super::digest::Digest;
use super::expiry::DeadlineQueue;
use super::key_state::KeyState;
use super::undo::UndoLog;
use super::watching::watches::Watches;
use crate::collections::blob::Blob;
use crate::collections::borrowed_bytes::RawList;
use crate::collections::segmented_map::SegmentedMap;
use crate::crdts::deadline::{self, ExpiryEntry, ValueExpiry};
use crate::crdts::{Erasure, list, register, set};
use crate::format::dot::{OriginIx, Owner, Tag};
use crate::format::element::ElementKey;
use crate::format::op::{Action, CounterStep, Op};
use crate::types::reserved_keys::{AWARD_PREFIX, SORTED_SETS_KEY};

/// How much of an operation is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApplyMode {
    Full,
    /// Only its removals. The operation was applied before, and more entries that it removes have
    /// arrived since.
    RemovalsOnly,
}

#[derive(Debug)]
pub(crate) struct Keyspace {
    /// The hash seed for the entries of all keys.
    pub(crate) seed: u64,
    pub(crate) keys: SegmentedMap<KeyState>,
    pub(crate) ledger: Ledger,
    pub(crate) deadlines: DeadlineQueue,
    pub(crate) tombstones: CounterTombstones,
    /// Whether anybody could send a snapshot that lacks what is recorded in `tombstones`.
    pub(crate) keep_tombstones: bool,
    mixed: BTreeSet<Blob>,
    /// Keys that have a deadline but no data, left over from concurrent removals.
    pub(crate) orphans: BTreeSet<Blob>,
    /// The keys that have lost their deadline, while a slice of a snapshot is merged.
    pub(crate) removed_deadlines: Option<Vec<(Blob, WallMs)>>,
    /// Lists on which local callers have blocked pops.
    pub(crate) awaited: BTreeSet<Blob>,
    /// The awaited lists that have changed.
    pub(crate) awaited_changed: Vec<Blob>,
    pub(crate) watches: Watches,
    pub(crate) undo: UndoLog,
    /// How often keys were changed, or might have been.
    pub(crate) change_count: u64,
    /// Whether an award record was ever stored. Until then, writes to hashes need not look for one.
    pub(crate) may_have_award_records: bool,
    /// The same for [`SORTED_SETS_KEY`].
    pub(crate) may_have_sorted_sets: bool,
}

impl Keyspace {
    /// Creates an empty keyspace that hashes entries with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            keys: SegmentedMap::new(seed),
            ledger: Ledger::default(),
            deadlines: DeadlineQueue::new(seed),
            tombstones: CounterTombstones::new(seed),
            keep_tombstones: false,
            mixed: BTreeSet::new(),
            orphans: BTreeSet::new(),
            removed_deadlines: None,
            awaited: BTreeSet::new(),
            awaited_changed: Vec::new(),
            watches: Watches::new(seed),
            undo: UndoLog::default(),
            change_count: 0,
            may_have_award_records: false,
            may_have_sorted_sets: false,
        }
    }

    /// Keys with entries of more than one type.
    pub(crate) fn type_conflicts(&self) -> usize {
        self.mixed.len()
    }

    /// Whether any entry or counter tombstone references an origin.
    pub(crate) fn references(&self, origin: OriginIx) -> bool {
        self.ledger.entries_of(origin) > 0 || self.tombstones.references(origin)
    }

    /// Applies an operation; `erase` is its observation, resolved.
    pub(crate) fn apply(
        &mut self,
        op: &Op<'_>,
        erase: &Erasure<'_>,
        mode: ApplyMode,
        authors: &Authors,
    ) {
        let tag = |owner: Owner| Tag {
            origin: erase.author,
            owner,
            seq: erase.seq,
            stamp: op.stamp,
        };
        let seed = self.seed;
        let first_element = |position: i64| ElementKey {
            position,
            stamp: op.stamp,
            origin: authors.name(erase.author),
            seq: erase.seq,
            index: 0,
        };
        if !self.watches.is_empty() {
            self.watches
                .touch_action(&self.keys, &op.action, first_element, authors);
        }
        if self.undo.is_open() {
            self.save_for(&op.action, first_element);
        }
        let can_add =
            |owner: Owner| mode == ApplyMode::Full && authors.can_add(erase.author, owner);
        match &op.action {
            Action::Set {
                key,
                value,
                deadline,
                owner,
                ..
            } => {
                let expiry = deadline.map_or(ValueExpiry::Never, ValueExpiry::At);
                self.update(key.0, authors, |state, ledger, mut tombstones| {
                    if !can_add(*owner) {
                        return state.erase_all(key.0, erase, ledger, tombstones);
                    }
                    state.erase_all_except_string(key.0, erase, ledger, tombstones.as_deref_mut());
                    let mut context = RegisterContext {
                        key: key.0,
                        field: None,
                        ledger,
                        tombstones,
                    };
                    let entries = &mut state.string_mut().entries;
                    register::write(entries, erase, (tag(*owner), value.0, expiry), &mut context);
                });
            }
            Action::Del { key, .. } => {
                self.update(key.0, authors, |state, ledger, tombstones| {
                    state.erase_all(key.0, erase, ledger, tombstones);
                });
            }
            Action::Sadd {
                key,
                members,
                owner,
            } => {
                if !can_add(*owner) {
                    return;
                }
                self.update(key.0, authors, |state, ledger, _| {
                    let set = state.set_or_insert(seed);
                    for member in &members.0 {
                        set.add(key.0, member.0, tag(*owner), ledger);
                    }
                });
            }
            Action::Srem { key, members, .. } => {
                self.update(key.0, authors, |state, ledger, _| {
                    let Some(set) = state.set_mut() else { return };
                    for member in &members.0 {
                        set.drop_member(key.0, member.0, |tag| set::removes(erase, tag), ledger);
                    }
                });
            }
            Action::Hset {
                key, pairs, owner, ..
            } => {
                let tag = can_add(*owner).then(|| tag(*owner));
                self.replace_fields(key.0, pairs, tag, erase, authors);
            }
            Action::Hdel { key, fields, .. } => {
                self.update(key.0, authors, |state, ledger, mut tombstones| {
                    let Some(hash) = state.hash_mut() else { return };
                    for field in &fields.0 {
                        hash.update(field.0, |field, register| {
                            let mut context = RegisterContext {
                                key: key.0,
                                field: Some(field),
                                ledger,
                                tombstones: tombstones.as_deref_mut(),
                            };
                            register::erase(&mut register.entries, erase, &mut context);
                        });
                    }
                });
            }
            Action::Incr {
                key,
                field,
                owner,
                step,
            } => {
                if can_add(*owner) {
                    self.increment(
                        key.0,
                        field.map(|field| field.0),
                        tag(*owner),
                        *step,
                        authors,
                    );
                }
            }
            Action::Expire { key, deadline, .. } => {
                self.expire(key.0, *deadline, op.stamp, erase, mode, authors);
            }
            Action::Push {
                key,
                position,
                values,
                owner,
            } => {
                if can_add(*owner) {
                    self.push(key.0, *position, values, tag(*owner), authors);
                }
            }
            Action::Pop { key, element, .. } => {
                self.update(key.0, authors, |state, ledger, _| {
                    let Some(list) = state.list_mut() else { return };
                    list.remove(key.0, element, ledger);
                });
            }
            Action::ResultsAcked { .. } => {}
            Action::EndSession { .. } if mode == ApplyMode::RemovalsOnly => {}
            Action::EndSession { session } => {
                for location in self.ledger.locations(erase.author, *session) {
                    self.drop_location(&location, erase.author, *session, authors);
                }
            }
        }
    }

    /// Removes the observed entries of fields, and writes their new values unless their owner is
    /// Gone.
    fn replace_fields(
        &mut self,
        key: &[u8],
        pairs: &RawList<'_>,
        tag: Option<Tag>,
        erase: &Erasure<'_>,
        authors: &Authors,
    ) {
        let seed = self.seed;
        self.update(key, authors, |state, ledger, mut tombstones| {
            let hash = state.hash_or_insert(seed);
            for pair in pairs.0.as_chunks::<2>().0 {
                let (field, value) = (pair[0].0, pair[1].0);
                hash.update(field, |field, register| {
                    let mut context = RegisterContext {
                        key,
                        field: Some(field),
                        ledger,
                        tombstones: tombstones.as_deref_mut(),
                    };
                    match tag {
                        Some(tag) => {
                            let value = (tag, value, ValueExpiry::Never);
                            register::write(&mut register.entries, erase, value, &mut context);
                        }
                        None => register::erase(&mut register.entries, erase, &mut context),
                    }
                });
            }
        });
    }

    fn expire(
        &mut self,
        key: &[u8],
        deadline: Option<WallMs>,
        stamp: Hlc,
        erase: &Erasure<'_>,
        mode: ApplyMode,
        authors: &Authors,
    ) {
        self.update(key, authors, |state, ledger, _| {
            state.drop_expiry(key, |entry| set::removes(erase, &entry.tag), ledger);
            state.supersede_value_expiry(key, erase, ledger);
            if mode == ApplyMode::RemovalsOnly {
                return;
            }
            let tag = Tag {
                origin: erase.author,
                owner: Owner::SHARED,
                seq: erase.seq,
                stamp,
            };
            if deadline::adds(state.expiry(), &tag) {
                ledger.entry_added(key, Slot::Expiry, &tag, 0);
                state.expiry_mut().push(ExpiryEntry { tag, deadline });
            }
        });
    }

    fn push(
        &mut self,
        key: &[u8],
        position: i64,
        values: &RawList<'_>,
        tag: Tag,
        authors: &Authors,
    ) {
        let origin = authors.name(tag.origin);
        self.update(key, authors, |state, ledger, _| {
            let list = state.list_or_insert();
            for (index, value) in (0..).zip(&values.0) {
                let (name, element) = list::pushed(position, (tag, origin), index, value.0);
                list.add(key, name, element, ledger);
            }
        });
    }

    fn increment(
        &mut self,
        key: &[u8],
        field: Option<&[u8]>,
        tag: Tag,
        step: CounterStep,
        authors: &Authors,
    ) {
        let seed = self.seed;
        self.update(key, authors, |state, ledger, tombstones| {
            let apply = |field: Option<&Blob>, register: &mut Register| {
                let mut context = RegisterContext {
                    key,
                    field,
                    ledger,
                    tombstones,
                };
                register::increment(&mut register.entries, tag, step, &mut context);
            };
            state.update_register(field, seed, apply);
        });
    }

    /// Drops the entries that an owner has at a location of the [`Ledger`].
    pub(crate) fn drop_location(
        &mut self,
        location: &(Blob, OwnedSlot),
        origin: OriginIx,
        owner: Owner,
        authors: &Authors,
    ) {
        self.watches.touch_location(&self.keys, location, authors);
        if self.undo.is_open() {
            self.save_location(location);
        }
        let (key, slot) = location;
        let should_remove = |tag: &Tag| tag.origin == origin && tag.owner == owner;
        self.update(key, authors, |state, ledger, tombstones| match slot {
            OwnedSlot::String => {
                state.string_mut().drop_entries(
                    should_remove,
                    &mut RegisterContext {
                        key,
                        field: None,
                        ledger,
                        tombstones,
                    },
                );
            }
            OwnedSlot::Member(member) => {
                if let Some(set) = state.set_mut() {
                    set.drop_member(key, member, should_remove, ledger);
                }
            }
            OwnedSlot::Element(name) => {
                if let Some(list) = state.list_mut() {
                    list.drop_entry(key, name, should_remove, ledger);
                }
            }
            OwnedSlot::Field(field) => {
                if let Some(hash) = state.hash_mut() {
                    hash.update(field, |field, register| {
                        let mut context = RegisterContext {
                            key,
                            field: Some(field),
                            ledger,
                            tombstones,
                        };
                        register.drop_entries(should_remove, &mut context);
                    });
                }
            }
        });
    }

    /// Changes a key and updates the indexes. Any slot whose visible content may change must first
    /// be touched in `watches`.
    pub(crate) fn update(
        &mut self,
        key: &[u8],
        authors: &Authors,
        update: impl FnOnce(&mut KeyState, &mut Ledger, Option<&mut CounterTombstones>),
    ) {
        self.change_count += 1;
        let ledger = &mut self.ledger;
        let state = self.keys.get_or_insert_with(key, || {
            ledger.key_added(key);
            self.may_have_award_records |= key.starts_with(AWARD_PREFIX.as_bytes());
            self.may_have_sorted_sets |= key == SORTED_SETS_KEY;
            KeyState::default()
        });
        let old_deadline = if self.deadlines.is_empty() {
            None
        } else {
            state.deadline(authors)
        };
        if !self.awaited.is_empty() && self.awaited.contains(key) {
            self.awaited_changed.push(key.into());
        }
        let containers = memory_cost::of_containers(state);
        update(
            state,
            &mut self.ledger,
            self.keep_tombstones.then_some(&mut self.tombstones),
        );
        state.compact();
        self.ledger
            .cost_changed(containers, memory_cost::of_containers(state));
        let deadline = state.deadline(authors);
        if old_deadline.is_some() || deadline.is_some() {
            self.deadlines
                .set(key, deadline.map(|deadline| deadline.at));
            if let (Some(removed), Some(old), None) =
                (&mut self.removed_deadlines, old_deadline, deadline)
            {
                removed.push((key.into(), old.at));
            }
        }
        if state.is_mixed() {
            self.mixed.insert(key.into());
        } else if !self.mixed.is_empty() {
            self.mixed.remove(key);
        }
        if state.is_orphan() {
            self.orphans.insert(key.into());
        } else if !self.orphans.is_empty() {
            self.orphans.remove(key);
        }
        if state.is_empty() {
            self.keys.remove(key);
            self.ledger.key_removed(key);
        }
    }

    /// A number that is equal on two nodes exactly when they hold the same entries.
    ///
    /// A sum over entries, so that no order matters; entries are named by authors as on the wire,
    /// never by indices.
    pub(crate) fn digest(&self, authors: &Authors) -> u64 {
        let mut digest = Digest::new(authors);
        self.keys
            .iter()
            .map(|(key, state)| digest.of_key(key, state))
            .fold(0, u64::wrapping_add)
    }
}
