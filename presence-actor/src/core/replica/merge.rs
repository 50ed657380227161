//! Snapshot merging: adds the snapshot's entries, then removes those that it lacks.
//!
//! An entry that is already present is kept. One that is absent but covered by the local version vector was removed
//! here, and is skipped. All others are added. Finally, a *sweep* removes the local entries that the snapshot lacks
//! although its vector covers them, because its sender had removed them.
//!
//! Operations are still applied during the merge, and one that the snapshot's vector covers may add such an entry
//! behind the sweep. Once the vectors are joined, its removal counts as applied and is never delivered. So those
//! positions are swept again.

use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasher;
use std::ops::ControlFlow;

use foldhash::fast::FixedState;
use headcount_cluster::{Origin, WallMs};

use super::Replica;
use super::sweep::{Again, Sweep};
use crate::blob::Blob;
use crate::dot::{OriginIx, Owner, Tag};
use crate::element::ElementKey;
use crate::op::Op;
use crate::store::authors::Standing;
use crate::store::before::Spot;
use crate::store::entry::Entry;
use crate::store::expiry::ExpiryRow;
use crate::store::ledger::Slot;
use crate::store::list::Element;
use crate::store::members::Members;
use crate::store::register::{Content, Contribution, Desk, Register, Row, ValueExpiry};
use crate::store::spent::{SpentCount, SpentKey};
use crate::store::walk::{Cursor, Stop};
use crate::wire::{Known, Part, WireContent, WireExpiry, WireTag};

/// The number of tables for the hashes of a snapshot's entries. Resizing a single large table would block readers.
const SEEN_TABLES: usize = 1024;

/// The state of a snapshot merge.
#[derive(Debug)]
pub(crate) struct Merge {
    covered: Known,
    /// The highest sequence number of each origin in `covered`.
    bounds: BTreeMap<Origin, u64>,
    /// Hashes of the snapshot's entries. They are only looked up, so iteration order cannot affect determinism.
    seen: Vec<HashSet<u64, FixedState>>,
    hasher: FixedState,
    /// The key to which the current parts belong.
    pub(crate) key: Blob,
    /// A counter of that key that readers must not see before it is swept.
    pub(crate) folded: Option<Stop>,
    /// The position of the sweep, which starts after the last chunk.
    swept: Cursor,
    /// The positions that must be swept again.
    again: Again,
}

/// The identity by which a snapshot's entries are matched with local ones.
#[derive(Debug, Hash)]
pub(super) enum RowName<'a> {
    Value(Option<&'a [u8]>, u64, u64),
    /// A contribution is one entry, however many increments it contains.
    Count(Option<&'a [u8]>, u64, u32),
    Member(&'a [u8], u64, u64, u32),
    Expiry(u64, u64),
    Element(u64, u64, u32),
}

impl Replica {
    pub(crate) fn merge_member(&mut self, merge: &mut Merge, member: &[u8], tag: WireTag) {
        merge.saw(&RowName::Member(member, tag.origin.0, tag.seq, tag.owner.0));
        let Some((tag, known)) = self.admit(tag) else { return };
        let there = |set: &Members| {
            set.rows.get(member).is_some_and(|tags| {
                tags.iter().any(|old| old.origin == tag.origin && old.owner == tag.owner && old.seq >= tag.seq)
            })
        };
        let set = self.keyspace.keys.get(&merge.key).and_then(|entry| entry.set());
        if known || set.is_some_and(there) {
            return;
        }
        let seed = self.keyspace.seed;
        self.touch(&merge.key, || Some(Spot::Member(member.into())));
        self.keyspace.change(&merge.key, &self.origins, |entry, ledger, _| {
            let set = entry.make_set(seed);
            set.add(&merge.key, member, tag, ledger);
        });
    }

    pub(crate) fn merge_expiry(&mut self, merge: &mut Merge, tag: WireTag, deadline: Option<WallMs>) {
        merge.saw(&RowName::Expiry(tag.origin.0, tag.seq));
        let Some((tag, known)) = self.admit(tag) else { return };
        let rows = self.keyspace.keys.get(&merge.key).map(Entry::expiry);
        let there = rows.is_some_and(|rows| rows.iter().any(|old| same_dot(&old.tag, &tag)));
        if !known && !there {
            self.touch(&merge.key, || None);
            self.keyspace.change(&merge.key, &self.origins, |entry, ledger, _| {
                ledger.added(&merge.key, Slot::Expiry, &tag, 0);
                entry.expiry_mut().push(ExpiryRow { tag, deadline });
            });
        }
    }

    pub(crate) fn merge_element(&mut self, merge: &mut Merge, name: ElementKey, owner: Owner, value: &[u8]) {
        merge.saw(&RowName::Element(name.origin.0, name.seq, name.index));
        let tag = WireTag { origin: name.origin, owner, seq: name.seq, stamp: name.stamp };
        let Some((tag, known)) = self.admit(tag) else { return };
        if known {
            return;
        }
        self.touch(&merge.key, || Some(Spot::Element(name)));
        self.keyspace.change(&merge.key, &self.origins, |entry, ledger, _| {
            let element = Element { origin: tag.origin, owner, value: value.into() };
            entry.make_list().add(&merge.key, name, element, ledger);
        });
    }

    pub(crate) fn merge_row(
        &mut self,
        merge: &mut Merge,
        field: Option<&[u8]>,
        wire: WireTag,
        content: WireContent<'_>,
    ) {
        match content {
            WireContent::Value { .. } => merge.saw(&RowName::Value(field, wire.origin.0, wire.seq)),
            WireContent::Count { .. } => merge.saw(&RowName::Count(field, wire.origin.0, wire.owner.0)),
            WireContent::Spent { .. } => {}
        }
        let Some((tag, known)) = self.admit(wire) else { return };
        let applied = self.origins.get(tag.origin).applied;
        let key = merge.key.clone();
        let spent_key = SpentKey { key: &key, field, origin: tag.origin, owner: tag.owner };
        let spent_here = self.keyspace.spent.get(spent_key);
        if let WireContent::Spent { epoch, total } = content {
            self.keyspace.spent.record(spent_key, SpentCount { epoch, seq: tag.seq, total });
        }
        let register = self.keyspace.keys.get(&key).and_then(|entry| entry.register(field));
        let change = judge(register, &tag, known, applied, content, spent_here);
        // Both halves of a fold must become visible together, so folded contributions are removed only when their sum
        // has arrived.
        let may_be_folded = self.origins.standing(tag.origin) != Standing::Up && !merge.is_first();
        let is_row = matches!(content, WireContent::Count { .. });
        match change {
            Change::Nothing => return,
            Change::DropCount if may_be_folded && merge.covers(wire.origin, wire.seq) => return,
            Change::PutCount(count) if may_be_folded && count.erased_through > 0 && is_row => {
                let dot = (tag.origin, tag.seq);
                merge.folded = Some(field.map_or(Stop::String(dot), |field| Stop::Field(field.into(), dot)));
            }
            Change::AddValue(..) | Change::SupersedeExpiry | Change::PutCount(_) | Change::DropCount => {}
        }
        let seed = self.keyspace.seed;
        self.touch(&key, || Some(field.map_or(Spot::String, |field| Spot::Field(field.into()))));
        self.keyspace.change(&key, &self.origins, |entry, ledger, _| {
            let mut desk = Desk { key: &key, field, ledger, spent: None };
            match field {
                None => change.apply(entry.string_mut(), &tag, &mut desk),
                Some(field) => entry.make_hash(seed).change(field, |register| change.apply(register, &tag, &mut desk)),
            }
        });
    }

    /// Sweeps a counter that may have been folded, unless the `next` part may hold more of its entries.
    pub(crate) fn sweep_folded(&mut self, merge: &mut Merge, next: Option<&Part<'_>>) {
        let goes_on = |stop: &Stop| match (stop, next) {
            (_, Some(Part::Key(key))) => *key.0 == *merge.key,
            (Stop::Field(field, _), Some(Part::Field(next, ..))) => **field == *next.0,
            others => matches!(others, (Stop::String(_), Some(Part::String(..)))),
        };
        if let Some(stop) = merge.folded.take_if(|stop| !goes_on(stop)) {
            Sweep { merge, origins: &self.origins }.remove(&mut self.keyspace, &merge.key, &stop);
        }
    }

    /// Records for watchers that a slot of a key is about to change. `None` means that only its deadline changes.
    fn touch(&mut self, key: &Blob, spot: impl FnOnce() -> Option<Spot>) {
        if !self.keyspace.watches.is_empty() {
            self.keyspace.watches.touch(&self.keyspace.keys, key, spot(), &self.origins);
        }
    }

    /// Converts an entry's tag to local origin indexes, and returns whether the version vector covers it. Returns
    /// `None` if its owner is Gone, or if it claims to be a write of this node that this node never made: no local
    /// operation could remove such an entry.
    fn admit(&mut self, tag: WireTag) -> Option<(Tag, bool)> {
        // A dormant origin is reactivated only by a new entry.
        let covering = self.origins.author(tag.origin).filter(|ix| self.origins.get(*ix).applied >= tag.seq);
        let origin = covering.unwrap_or_else(|| self.intern(tag.origin));
        let known = self.origins.get(origin).applied >= tag.seq;
        let tag = Tag { origin, owner: tag.owner, seq: tag.seq, stamp: tag.stamp };
        let forged = origin == self.me && !known;
        (self.origins.admits(origin, tag.owner) && !forged).then_some((tag, known))
    }

    /// Sweeps about `most` entries. Returns whether the sweep is complete.
    pub(crate) fn sweep_slice(&mut self, merge: &mut Merge, most: usize) -> bool {
        if !merge.swept.is_at_end() {
            self.sweep(merge, most);
        } else if !merge.again.is_empty() {
            self.sweep_again(merge, most);
        } else {
            return true;
        }
        false
    }

    /// Sweeps a slice of the positions to which operations have added entries since the sweep began.
    fn sweep_again(&mut self, merge: &mut Merge, most: usize) {
        let places = merge.again.take(most);
        let sweep = Sweep { merge, origins: &self.origins };
        for (key, stop) in places {
            sweep.remove(&mut self.keyspace, &key, &stop);
        }
    }

    /// Scans a slice of entries and removes those that the snapshot lacks.
    fn sweep(&mut self, merge: &mut Merge, most: usize) {
        let mut swept = std::mem::take(&mut merge.swept);
        let sweep = Sweep { merge, origins: &self.origins };
        let (mut rows, mut doomed) = (0, Vec::new());
        self.keyspace.walk(&mut swept, |key, piece| {
            if sweep.dooms(key, piece) {
                doomed.push((key.clone(), piece.stop()));
            }
            rows += piece.rows();
            if rows < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        for (key, stop) in doomed {
            sweep.remove(&mut self.keyspace, &key, &stop);
        }
        merge.swept = swept;
    }
}

impl Merge {
    /// Starts a merge. `seed` is this node's hash seed.
    pub(crate) fn new(covered: Known, seed: u64) -> Self {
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
            swept: Cursor::Start,
            again: Again::default(),
        }
    }

    /// A merge into an empty replica that nothing else changes meanwhile, so that there is nothing to sweep.
    pub(crate) fn first(covered: Known) -> Self {
        Self { seen: Vec::new(), swept: Cursor::End, ..Self::new(covered, 0) }
    }

    fn is_first(&self) -> bool {
        self.seen.is_empty()
    }

    pub(super) fn covers(&self, origin: Origin, seq: u64) -> bool {
        self.bounds.get(&origin).is_some_and(|bound| seq <= *bound)
    }

    /// The snapshot's version vector.
    pub(crate) fn covered(&self) -> &Known {
        &self.covered
    }

    /// Records an applied operation, which may have added an entry that the snapshot lacks at a position that was
    /// already swept.
    pub(crate) fn note_behind(&mut self, op: &Op<'_>, dot: (OriginIx, u64), origin: Origin, most_bytes: usize) {
        if !self.covers(origin, dot.1) {
            return;
        }
        self.again.note(op, dot, origin);
        if self.again.bytes() > most_bytes {
            self.again = Again::default();
            self.swept = Cursor::Start;
        }
    }

    /// Whether the snapshot lacks this entry.
    pub(super) fn lacks(&self, key: &[u8], name: &RowName<'_>) -> bool {
        let hash = self.hash(key, name);
        !self.seen[hash as usize % SEEN_TABLES].contains(&hash)
    }

    fn hash(&self, key: &[u8], name: &RowName<'_>) -> u64 {
        self.hasher.hash_one((key, name))
    }

    fn saw(&mut self, name: &RowName<'_>) {
        if self.is_first() {
            return;
        }
        let hash = self.hash(&self.key, name);
        self.seen[hash as usize % SEEN_TABLES].insert(hash);
    }
}

/// The effect of a snapshot's entry on a register.
#[derive(Debug)]
enum Change<'a> {
    Nothing,
    AddValue(&'a [u8], ValueExpiry),
    SupersedeExpiry,
    PutCount(Contribution),
    /// Removes the contribution.
    DropCount,
}

/// Determines an entry's effect from the local state.
fn judge<'a>(
    register: Option<&Register>,
    tag: &Tag,
    known: bool,
    applied: u64,
    content: WireContent<'a>,
    spent: Option<SpentCount>,
) -> Change<'a> {
    let mut rows = register.into_iter().flat_map(|register| register.rows.iter());
    match content {
        WireContent::Value { value, expiry } => {
            let here = rows.find_map(|row| match row.content() {
                Content::Value { expiry, .. } if same_dot(&row.tag, tag) => Some(expiry),
                Content::Value { .. } | Content::Count(_) => None,
            });
            match (here, expiry) {
                (Some(ValueExpiry::Never | ValueExpiry::At(_)), WireExpiry::Superseded) => Change::SupersedeExpiry,
                (Some(_), _) => Change::Nothing,
                (None, _) if known => Change::Nothing,
                (None, WireExpiry::Superseded) => Change::AddValue(value.0, ValueExpiry::Superseded),
                (None, WireExpiry::Never) => Change::AddValue(value.0, ValueExpiry::Never),
                (None, WireExpiry::At(at)) => Change::AddValue(value.0, ValueExpiry::At(at)),
            }
        }
        WireContent::Count { epoch, total, erased_through, erased } => {
            let theirs = Contribution { epoch, total, erased_through, erased };
            match find_count(register, tag) {
                Some((here_tag, here)) if here.epoch == epoch => {
                    let later = if tag.seq > here_tag.seq { theirs } else { *here };
                    let erased = if erased_through > here.erased_through { theirs } else { *here };
                    let joined = Contribution { erased_through: erased.erased_through, erased: erased.erased, ..later };
                    if joined == *here && tag.seq <= here_tag.seq { Change::Nothing } else { Change::PutCount(joined) }
                }
                Some((_, here)) if here.epoch > epoch => Change::Nothing,
                Some(_) => Change::PutCount(theirs),
                None if known => Change::Nothing,
                // Part of it was applied here and erased.
                None => match spent.filter(|spent| spent.epoch == epoch && spent.seq > erased_through) {
                    Some(spent) if applied >= epoch => {
                        Change::PutCount(Contribution { erased_through: spent.seq, erased: spent.total, ..theirs })
                    }
                    Some(_) | None => Change::PutCount(theirs),
                },
            }
        }
        WireContent::Spent { epoch, total } => match find_count(register, tag) {
            Some((here_tag, here)) if here.epoch == epoch && here_tag.seq <= tag.seq => Change::DropCount,
            Some((_, here)) if here.epoch == epoch && here.erased_through < tag.seq => {
                Change::PutCount(Contribution { erased_through: tag.seq, erased: total, ..*here })
            }
            Some((_, here)) if here.epoch < epoch => Change::DropCount,
            Some(_) | None => Change::Nothing,
        },
    }
}

impl Change<'_> {
    fn apply(self, register: &mut Register, tag: &Tag, desk: &mut Desk<'_>) {
        match self {
            Self::Nothing => {}
            Self::AddValue(value, expiry) => {
                let row = Row::value(*tag, value, expiry);
                desk.added(&row);
                register.rows.push(row);
            }
            Self::SupersedeExpiry => {
                for row in register.rows.iter_mut().filter(|row| same_dot(&row.tag, tag)) {
                    row.supersede_expiry(desk.key, desk.ledger);
                }
            }
            Self::PutCount(contribution) => {
                let here = register.rows.iter_mut().find(|row| is_count_of(row, tag));
                if let Some(row) = here {
                    if tag.seq > row.tag.seq {
                        row.tag = *tag;
                    }
                    *row = Row::count(row.tag, contribution);
                } else {
                    let row = Row::count(*tag, contribution);
                    desk.added(&row);
                    register.rows.push(row);
                }
            }
            Self::DropCount => retain(register, |row| !is_count_of(row, tag), desk),
        }
    }
}

pub(super) fn retain(register: &mut Register, keep: impl Fn(&Row) -> bool, desk: &mut Desk<'_>) {
    register.rows.retain(|row| {
        let keep = keep(row);
        if !keep {
            desk.removed(row);
        }
        keep
    });
}

fn find_count<'a>(register: Option<&'a Register>, tag: &Tag) -> Option<(&'a Tag, &'a Contribution)> {
    register?.rows.iter().find(|row| is_count_of(row, tag)).and_then(|row| match row.content() {
        Content::Count(count) => Some((&row.tag, count)),
        Content::Value { .. } => None,
    })
}

fn is_count_of(row: &Row, tag: &Tag) -> bool {
    row.tag.origin == tag.origin && row.tag.owner == tag.owner && matches!(row.content(), Content::Count(_))
}

fn same_dot(a: &Tag, b: &Tag) -> bool {
    a.origin == b.origin && a.seq == b.seq
}
