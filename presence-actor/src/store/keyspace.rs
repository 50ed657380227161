//! The keyspace: all keys, and the only place where operations change them.
//!
//! [`Keyspace::apply`] treats local and remote writes alike. Everything that the author decided (replies, types,
//! observations) is in the operation, so applying it is deterministic. Invariant: afterwards the indexes (entry counts,
//! owners, deadlines, type conflicts) agree with the key's entries.

use std::collections::BTreeSet;

use headcount_cluster::{Hlc, WallMs};

use super::authors::Authors;
use super::cost;
use super::digest::Digest;
use super::entry::Entry;
use super::erase::Erase;
use super::expiry::{Deadlines, ExpiryRow};
use super::ledger::{Ledger, OwnedSlot, Slot};
use super::list::Element;
use super::register::{Desk, ValueExpiry};
use super::spent::Spent;
use super::watches::Watches;
use crate::blob::Blob;
use crate::dot::{OriginIx, Owner, Tag};
use crate::element::ElementKey;
use crate::op::{Action, Op, Step};
use crate::raw::Several;
use crate::rows::Rows;

/// How much of an operation is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Whole,
    /// Only its removals. The operation was applied before, and more entries that it removes have arrived since.
    Erasure,
}

#[derive(Debug)]
pub(crate) struct Keyspace {
    /// The hash seed for the entries of all keys.
    pub(crate) seed: u64,
    pub(crate) keys: Rows<Entry>,
    pub(crate) ledger: Ledger,
    pub(crate) deadlines: Deadlines,
    pub(crate) spent: Spent,
    /// Whether anybody could send a snapshot that lacks what is recorded in `tombstones`.
    pub(crate) keep_spent: bool,
    mixed: BTreeSet<Blob>,
    /// Keys that have a deadline but no data, left over from concurrent removals.
    pub(crate) orphans: BTreeSet<Blob>,
    /// Lists on which local callers have blocked pops.
    pub(crate) awaited: BTreeSet<Blob>,
    /// The awaited lists that have changed.
    pub(crate) arrived: Vec<Blob>,
    pub(crate) watches: Watches,
    /// How often keys were changed, or might have been.
    pub(crate) changes: u64,
}

impl Keyspace {
    /// Creates an empty keyspace that hashes entries with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            keys: Rows::new(seed),
            ledger: Ledger::default(),
            deadlines: Deadlines::new(seed),
            spent: Spent::new(seed),
            keep_spent: false,
            mixed: BTreeSet::new(),
            orphans: BTreeSet::new(),
            awaited: BTreeSet::new(),
            arrived: Vec::new(),
            watches: Watches::new(seed),
            changes: 0,
        }
    }

    /// Keys with entries of more than one type.
    pub(crate) fn type_conflicts(&self) -> usize {
        self.mixed.len()
    }

    /// Whether any entry or counter tombstone references an origin.
    pub(crate) fn names(&self, origin: OriginIx) -> bool {
        self.ledger.rows_of(origin) > 0 || self.spent.names(origin)
    }

    /// Applies an operation; `erase` is its observation, resolved.
    pub(crate) fn apply(&mut self, op: &Op<'_>, erase: &Erase<'_>, effect: Effect, authors: &Authors) {
        let tag = |owner: Owner| Tag { origin: erase.author, owner, seq: erase.seq, stamp: op.stamp };
        let seed = self.seed;
        let first_element = |position: i64| ElementKey {
            position,
            stamp: op.stamp,
            origin: authors.name(erase.author),
            seq: erase.seq,
            index: 0,
        };
        if !self.watches.is_empty() {
            self.watches.touch_scope(&self.keys, &op.action, first_element, authors);
        }
        let admitted = |owner: Owner| effect == Effect::Whole && authors.admits(erase.author, owner);
        match &op.action {
            Action::Set { key, value, deadline, owner, .. } => {
                let expiry = deadline.map_or(ValueExpiry::Never, ValueExpiry::At);
                self.change(key.0, authors, |entry, ledger, mut spent| {
                    if !admitted(*owner) {
                        return entry.erase_all(key.0, erase, ledger, spent);
                    }
                    entry.erase_all_but_string(key.0, erase, ledger, spent.as_deref_mut());
                    let mut desk = Desk { key: key.0, field: None, ledger, spent };
                    entry.string_mut().replace(erase, tag(*owner), value.0, expiry, &mut desk);
                });
            }
            Action::Del { key, .. } => {
                self.change(key.0, authors, |entry, ledger, spent| entry.erase_all(key.0, erase, ledger, spent));
            }
            Action::Sadd { key, members, owner } => {
                if !admitted(*owner) {
                    return;
                }
                self.change(key.0, authors, |entry, ledger, _| {
                    let set = entry.make_set(seed);
                    for member in &members.0 {
                        set.add(key.0, member.0, tag(*owner), ledger);
                    }
                });
            }
            Action::Srem { key, members, .. } => {
                self.change(key.0, authors, |entry, ledger, _| {
                    let Some(set) = entry.set_mut() else { return };
                    for member in &members.0 {
                        set.drop_member(key.0, member.0, |tag| erase.covers(tag), ledger);
                    }
                });
            }
            Action::Hset { key, pairs, owner, .. } => {
                let tag = admitted(*owner).then(|| tag(*owner));
                self.replace_fields(key.0, pairs, tag, erase, authors);
            }
            Action::Hdel { key, fields, .. } => {
                self.change(key.0, authors, |entry, ledger, mut spent| {
                    let Some(hash) = entry.hash_mut() else { return };
                    for field in &fields.0 {
                        let mut desk = Desk { key: key.0, field: Some(field.0), ledger, spent: spent.as_deref_mut() };
                        hash.change(field.0, |register| register.erase(erase, &mut desk));
                    }
                });
            }
            Action::Incr { key, field, owner, step } => {
                if admitted(*owner) {
                    self.count(key.0, field.map(|field| field.0), tag(*owner), *step, authors);
                }
            }
            Action::Expire { key, deadline, .. } => self.expire(key.0, *deadline, op.stamp, erase, effect, authors),
            Action::Push { key, position, values, owner } => {
                if admitted(*owner) {
                    self.push(key.0, *position, values, tag(*owner), authors);
                }
            }
            Action::Take { key, element, .. } => {
                self.change(key.0, authors, |entry, ledger, _| {
                    let Some(list) = entry.list_mut() else { return };
                    list.remove(key.0, element, ledger);
                });
            }
            Action::Settled { .. } => {}
            Action::EndSession { .. } if effect == Effect::Erasure => {}
            Action::EndSession { session } => {
                for place in self.ledger.places(erase.author, *session) {
                    self.drop_place(&place, erase.author, *session, authors);
                }
            }
        }
    }

    /// Removes the observed entries of fields, and writes their new values unless their owner is Gone.
    fn replace_fields(
        &mut self,
        key: &[u8],
        pairs: &Several<'_>,
        tag: Option<Tag>,
        erase: &Erase<'_>,
        authors: &Authors,
    ) {
        let seed = self.seed;
        self.change(key, authors, |entry, ledger, mut spent| {
            let hash = entry.make_hash(seed);
            for pair in pairs.0.chunks_exact(2) {
                let (field, value) = (pair[0].0, pair[1].0);
                let mut desk = Desk { key, field: Some(field), ledger, spent: spent.as_deref_mut() };
                hash.change(field, |register| match tag {
                    Some(tag) => register.replace(erase, tag, value, ValueExpiry::Never, &mut desk),
                    None => register.erase(erase, &mut desk),
                });
            }
        });
    }

    fn expire(
        &mut self,
        key: &[u8],
        deadline: Option<WallMs>,
        stamp: Hlc,
        erase: &Erase<'_>,
        effect: Effect,
        authors: &Authors,
    ) {
        self.change(key, authors, |entry, ledger, _| {
            entry.drop_expiry(key, |row| erase.covers(&row.tag), ledger);
            entry.supersede_value_expiry(key, erase, ledger);
            if effect == Effect::Erasure {
                return;
            }
            let tag = Tag { origin: erase.author, owner: Owner::SHARED, seq: erase.seq, stamp };
            // A snapshot may have brought it, or a later one, already.
            if !entry.expiry().iter().any(|known| known.tag.origin == erase.author && known.tag.seq >= erase.seq) {
                ledger.added(key, Slot::Expiry, &tag, 0);
                entry.expiry_mut().push(ExpiryRow { tag, deadline });
            }
        });
    }

    fn push(&mut self, key: &[u8], position: i64, values: &Several<'_>, tag: Tag, authors: &Authors) {
        let origin = authors.name(tag.origin);
        self.change(key, authors, |entry, ledger, _| {
            let list = entry.make_list();
            for (index, value) in (0..).zip(&values.0) {
                let name = ElementKey { position, stamp: tag.stamp, origin, seq: tag.seq, index };
                list.add(key, name, Element { origin: tag.origin, owner: tag.owner, value: value.0.into() }, ledger);
            }
        });
    }

    fn count(&mut self, key: &[u8], field: Option<&[u8]>, tag: Tag, step: Step, authors: &Authors) {
        let seed = self.seed;
        self.change(key, authors, |entry, ledger, spent| {
            let mut desk = Desk { key, field, ledger, spent };
            match field {
                None => entry.string_mut().step(tag, step, &mut desk),
                Some(field) => entry.make_hash(seed).change(field, |register| register.step(tag, step, &mut desk)),
            }
        });
    }

    /// Drops the entries that an owner has at a location of the [`Ledger`].
    pub(crate) fn drop_place(&mut self, place: &(Blob, OwnedSlot), origin: OriginIx, owner: Owner, authors: &Authors) {
        self.watches.touch_place(&self.keys, place, authors);
        let (key, slot) = place;
        let doomed = |tag: &Tag| tag.origin == origin && tag.owner == owner;
        self.change(key, authors, |entry, ledger, spent| match slot {
            OwnedSlot::String => {
                entry.string_mut().drop_rows(doomed, &mut Desk { key, field: None, ledger, spent });
            }
            OwnedSlot::Member(member) => {
                if let Some(set) = entry.set_mut() {
                    set.drop_member(key, member, doomed, ledger);
                }
            }
            OwnedSlot::Element(name) => {
                if let Some(list) = entry.list_mut() {
                    list.drop_row(key, name, doomed, ledger);
                }
            }
            OwnedSlot::Field(field) => {
                if let Some(hash) = entry.hash_mut() {
                    let mut desk = Desk { key, field: Some(field), ledger, spent };
                    hash.change(field, |register| register.drop_rows(doomed, &mut desk));
                }
            }
        });
    }

    /// Changes a key and updates the indexes. Any slot whose visible content may change must first be touched in
    /// `watches`.
    pub(crate) fn change(
        &mut self,
        key: &[u8],
        authors: &Authors,
        change: impl FnOnce(&mut Entry, &mut Ledger, Option<&mut Spent>),
    ) {
        self.changes += 1;
        let ledger = &mut self.ledger;
        let entry = self.keys.get_or_insert_with(key, || {
            ledger.key_added(key);
            Entry::default()
        });
        let had_deadline = !self.deadlines.is_empty() && entry.deadline(authors).is_some();
        if !self.awaited.is_empty() && self.awaited.contains(key) {
            self.arrived.push(key.into());
        }
        let containers = cost::of_containers(entry);
        change(entry, &mut self.ledger, self.keep_spent.then_some(&mut self.spent));
        entry.tidy();
        self.ledger.cost_changed(containers, cost::of_containers(entry));
        let deadline = entry.deadline(authors);
        if had_deadline || deadline.is_some() {
            self.deadlines.set(key, deadline.map(|deadline| deadline.at));
        }
        if entry.is_mixed() {
            self.mixed.insert(key.into());
        } else if !self.mixed.is_empty() {
            self.mixed.remove(key);
        }
        if entry.is_empty() {
            self.keys.remove(key);
            self.ledger.key_removed(key);
        } else if entry.holds_no_data() {
            self.orphans.insert(key.into());
        }
    }

    /// A number that is equal on two nodes exactly when they hold the same entries.
    ///
    /// A sum over entries, so that no order matters; entries are named by authors as on the wire, never by indices.
    pub(crate) fn digest(&self, authors: &Authors) -> u64 {
        let mut digest = Digest::new(authors);
        self.keys.iter().map(|(key, entry)| digest.of_entry(key, entry)).fold(0, u64::wrapping_add)
    }
}
