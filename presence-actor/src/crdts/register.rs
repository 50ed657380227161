//! The register of a string or hash field: a multi-value register that is read as last-writer-wins.
//!
//! A write [removes](set::removes) the entries that it observed and adds its own, so a register
//! usually has one entry. Concurrent writes leave several, and a read takes the value with the
//! highest timestamp and origin. The losers are kept, because visibility depends on which owners are
//! alive: discarding them would make nodes diverge if they detect a failure at different times.
//!
//! A register also holds the contributions of a [`counter`]. They are added to the winning value if
//! that is an integer, and to zero if there is none. So `SET` and `DEL` reset the increments that
//! they observed, and concurrent ones count on top of the new value.

use std::borrow::Cow;

use headcount_cluster::Origin;

use super::counter::{self, Contribution, ErasedContribution};
use super::deadline::ValueExpiry;
use super::{Dots, Erasure, set};
use crate::collections::blob::Blob;
use crate::collections::borrowed_bytes::Raw;
use crate::collections::inline_vec::InlineVec;
use crate::format::dot::{OriginIx, Tag};
use crate::format::op::CounterStep;
use crate::format::wire::{WireContent, WireExpiry};
use crate::types::integer::parse_integer;

/// What readers see of the visible entries. `name` gives the name of an origin.
pub(crate) fn read(
    entries: &[Entry],
    name: impl Fn(OriginIx) -> Origin,
    is_visible: impl Fn(&Tag) -> bool + Copy,
) -> Option<VisibleValue<'_>> {
    let winner = winner(entries, name, is_visible).map(|(_, value, _)| value);
    let visible = contributions(entries).filter(|(tag, _)| is_visible(tag));
    let Some(amounts) = visible.map(|(_, it)| it.amount()).reduce(|a, b| a + b) else {
        return winner.map(VisibleValue::Bytes);
    };
    match winner.map_or(Ok(0), |value| parse_integer(value)) {
        Ok(base) => Some(VisibleValue::Integer(counter::sum(base, amounts))),
        Err(_) => winner.map(VisibleValue::Bytes),
    }
}

/// The visible value that counts as last written.
pub(crate) fn winner(
    entries: &[Entry],
    name: impl Fn(OriginIx) -> Origin,
    is_visible: impl Fn(&Tag) -> bool,
) -> Option<(&Tag, &Blob, ValueExpiry)> {
    let values = entries.iter().filter_map(|entry| match entry.content() {
        Content::Value { value, expiry } if is_visible(&entry.tag) => {
            Some((&entry.tag, value, expiry))
        }
        Content::Value { .. } | Content::Count(_) => None,
    });
    values.reduce(|known, other| {
        if other.0.write_order(&name) >= known.0.write_order(&name) {
            other
        } else {
            known
        }
    })
}

pub(crate) fn contributions(entries: &[Entry]) -> impl Iterator<Item = (&Tag, &Contribution)> {
    (entries.iter()).filter_map(|entry| Some((&entry.tag, entry.contribution()?)))
}

/// Prepares a write or removal by `author`. Other origins' contributions may grow before it reaches
/// them, so `observe_count` also gets how far each has come.
#[inline]
pub(crate) fn observe(
    observed: &mut Dots,
    author: OriginIx,
    entries: &[Entry],
    mut observe_count: impl FnMut(&Tag, ErasedContribution),
) {
    for entry in entries {
        set::observe(observed, author, &[entry.tag]);
        if let Some(count) = entry.contribution()
            && entry.tag.origin != author
        {
            observe_count(&entry.tag, counter::observe(&entry.tag, count));
        }
    }
}

/// Applies a write: puts a value in place of what was observed.
#[inline]
pub(crate) fn write<N: Default>(
    entries: &mut InlineVec<Entry, N>,
    removal: &Erasure<'_>,
    (tag, value, expiry): (Tag, &[u8], ValueExpiry),
    context: &mut impl Context,
) {
    if expiry == ValueExpiry::Never
        && let Some(replaced_bytes) = overwrite(entries, tag, value)
    {
        return context.value_resized(replaced_bytes, value.len());
    }
    let replaces_first = matches!(&**entries, [first, _, ..] if set::removes(removal, &first.tag));
    erase(entries, removal, context);
    // A snapshot may have brought this value, or a later one of the same origin, already.
    let is_superseded = |it: &Entry| it.tag.is_at_or_after(&tag) && it.contribution().is_none();
    if !entries.iter().any(is_superseded) {
        push(entries, Entry::value(tag, value, expiry), context);
        // Concurrent values stay in the order in which their histories reached this replica.
        if replaces_first {
            entries.rotate_right(1);
        }
    }
}

/// [`write`] in place, if the only entry is an earlier value of the same origin and owner, and
/// neither expires. Returns the length of the replaced value.
#[inline]
pub(crate) fn overwrite<N>(
    entries: &mut InlineVec<Entry, N>,
    tag: Tag,
    value: &[u8],
) -> Option<usize> {
    match entries {
        InlineVec::One(Entry {
            tag: known,
            stored: StoredContent::Permanent(stored),
        }) if tag.supersedes(known) => {
            let replaced_bytes = stored.len();
            *known = tag;
            stored.assign(value);
            Some(replaced_bytes)
        }
        InlineVec::One(_) | InlineVec::Heap(_) => None,
    }
}

/// Applies a removal. From a contribution that has grown since, it erases only the observed part.
pub(crate) fn erase<N: Default>(
    entries: &mut InlineVec<Entry, N>,
    removal: &Erasure<'_>,
    context: &mut impl Context,
) {
    entries.retain(|entry| {
        if set::removes(removal, &entry.tag) {
            context.entry_removed(entry);
            // An origin that erases its own contribution never continues it.
            if entry.tag.origin != removal.author
                && let Some(count) = entry.contribution()
            {
                context.record_tombstone(&entry.tag, counter::observe(&entry.tag, count));
            }
            return false;
        }
        if let Some((tag, count)) = entry.contribution_mut()
            && let Some(part) = counter::observed_part(removal, context.field(), tag, count)
        {
            counter::erase_part(tag, count, part);
        }
        true
    });
}

/// Applies an increment to the contribution of its origin and owner.
#[inline]
pub(crate) fn increment<N: Default>(
    entries: &mut InlineVec<Entry, N>,
    tag: Tag,
    step: CounterStep,
    context: &mut impl Context,
) {
    if let Some((known, count)) = contribution_of_mut(entries, &tag) {
        counter::apply_step(known, count, tag, step);
    } else {
        let count = counter::from_step(&tag, step);
        push(entries, Entry::count(tag, count), context);
    }
}

/// Prepares and applies an increment, if the only entry is a contribution of the same origin and
/// owner and nothing overflows. Returns the sum that readers see, and the step.
#[inline]
pub(crate) fn increment_own<N>(
    entries: &mut InlineVec<Entry, N>,
    tag: Tag,
    delta: i64,
) -> Option<(i64, CounterStep)> {
    let InlineVec::One(entry) = entries else {
        return None;
    };
    let (known, count) = (entry.contribution_mut()).filter(|(known, _)| tag.supersedes(known))?;
    let sum = count.value().checked_add(delta)?;
    let step = counter::next_step(Some(count), tag.seq, delta)?;
    counter::apply_step(known, count, tag, step);
    Some((sum, step))
}

/// Applies an `EXPIRE` or `PERSIST`: the values that it observed no longer decide the deadline.
pub(crate) fn supersede_expiry(
    entries: &mut [Entry],
    is_observed: impl Fn(&Tag) -> bool,
    context: &mut impl Context,
) {
    for entry in entries.iter_mut().filter(|entry| is_observed(&entry.tag)) {
        context.change_entry(entry, Entry::supersede_expiry);
    }
}

/// What merging an entry or tombstone of the other replica changes, if anything. `applied` is the
/// sequence number of its origin in the local vector, and `tombstone` the local one of its origin and
/// owner. Local entries that the other replica lacks are left to [`set::merge_removes`].
pub(crate) fn plan_merge<'a>(
    entries: &[Entry],
    tombstone: Option<ErasedContribution>,
    applied: u64,
    (tag, content): (&Tag, WireContent<'a>),
) -> Option<Change<'a>> {
    let local_count = || contributions(entries).find(|(known, _)| known.has_same_writer(tag));
    match content {
        WireContent::Value { value, expiry } => {
            let expiry = match expiry {
                WireExpiry::Superseded => ValueExpiry::Superseded,
                WireExpiry::Never => ValueExpiry::Never,
                WireExpiry::At(at) => ValueExpiry::At(at),
            };
            let local = entries.iter().find_map(|entry| match entry.content() {
                Content::Value { expiry, .. } if entry.tag.has_same_dot(tag) => Some(expiry),
                Content::Value { .. } | Content::Count(_) => None,
            });
            match local {
                Some(local) => (expiry == ValueExpiry::Superseded && local != expiry)
                    .then_some(Change::SupersedeExpiry),
                // If the vector covers it, it was removed here.
                None => (applied < tag.seq).then_some(Change::AddValue(value.0, expiry)),
            }
        }
        WireContent::Count {
            epoch,
            total,
            erased_through,
            erased,
        } => {
            let remote = Contribution {
                epoch,
                total,
                erased_through,
                erased,
            };
            counter::merge(local_count(), tombstone, applied, (tag, remote)).map(Change::Count)
        }
        WireContent::Tombstone { epoch, total } => {
            let seq = tag.seq;
            counter::merge_tombstone(local_count()?, ErasedContribution { epoch, seq, total })
                .map(Change::Count)
        }
    }
}

/// The effect of another replica's entry or tombstone on a register.
#[derive(Debug)]
pub(crate) enum Change<'a> {
    AddValue(&'a [u8], ValueExpiry),
    SupersedeExpiry,
    Count(counter::Change),
}

impl Change<'_> {
    /// Makes the change that was planned for `tag`.
    pub(crate) fn apply<N: Default>(
        self,
        entries: &mut InlineVec<Entry, N>,
        tag: Tag,
        context: &mut impl Context,
    ) {
        match self {
            Self::AddValue(value, expiry) => {
                push(entries, Entry::value(tag, value, expiry), context);
            }
            Self::SupersedeExpiry => supersede_expiry(entries, |it| it.has_same_dot(&tag), context),
            Self::Count(counter::Change::Put(merged)) => {
                if let Some((known, count)) = contribution_of_mut(entries, &tag) {
                    if tag.supersedes(known) {
                        *known = tag;
                    }
                    *count = merged;
                } else {
                    push(entries, Entry::count(tag, merged), context);
                }
            }
            Self::Count(counter::Change::Remove) => {
                let is_count =
                    |it: &Entry| it.tag.has_same_writer(&tag) && it.contribution().is_some();
                drop_entries(entries, is_count, context);
            }
        }
    }
}

/// Removes entries without leaving tombstones.
pub(crate) fn drop_entries<N: Default>(
    entries: &mut InlineVec<Entry, N>,
    should_remove: impl Fn(&Entry) -> bool,
    context: &mut impl Context,
) {
    entries.retain(|entry| {
        let keep = !should_remove(entry);
        if !keep {
            context.entry_removed(entry);
        }
        keep
    });
}

#[inline]
fn push<N: Default>(entries: &mut InlineVec<Entry, N>, entry: Entry, context: &mut impl Context) {
    context.entry_added(&entry, entries.is_empty());
    entries.push(entry);
}

#[inline]
fn contribution_of_mut<'a>(
    entries: &'a mut [Entry],
    writer: &Tag,
) -> Option<(&'a mut Tag, &'a mut Contribution)> {
    let mut own = entries
        .iter_mut()
        .filter(|it| it.tag.has_same_writer(writer));
    own.find_map(Entry::contribution_mut)
}

/// Where a register is stored. It is notified of changes, for its accounting and its tombstones.
pub(crate) trait Context {
    /// The register's field, unless it is a string.
    fn field(&self) -> Option<&[u8]>;
    fn entry_added(&mut self, entry: &Entry, is_first: bool);
    fn entry_removed(&mut self, entry: &Entry);
    fn value_resized(&mut self, before_bytes: usize, after_bytes: usize);
    /// Calls `change`, which may alter the entry's size in memory.
    fn change_entry(&mut self, entry: &mut Entry, change: impl FnOnce(&mut Entry));
    fn record_tombstone(&mut self, tag: &Tag, erased: ErasedContribution);
}

/// The content of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content<'a> {
    Value {
        value: &'a Blob,
        expiry: ValueExpiry,
    },
    Count(&'a Contribution),
}

impl Content<'_> {
    /// Bytes of the value.
    pub(crate) fn bytes(self) -> usize {
        match self {
            Self::Value { value, .. } => value.len(),
            Self::Count(_) => 0,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) tag: Tag,
    stored: StoredContent,
}

/// The stored content. It is the size of a value, because data that few entries need is stored out
/// of line.
#[derive(Debug, Clone, PartialEq, Eq)]
enum StoredContent {
    /// A value whose key does not expire.
    Permanent(Blob),
    Value(Box<(Blob, ValueExpiry)>),
    Count(Box<Contribution>),
}

impl Entry {
    pub(crate) fn value(tag: Tag, value: &[u8], expiry: ValueExpiry) -> Self {
        let stored = match expiry {
            ValueExpiry::Never => StoredContent::Permanent(value.into()),
            ValueExpiry::Superseded | ValueExpiry::At(_) => {
                StoredContent::Value(Box::new((value.into(), expiry)))
            }
        };
        Self { tag, stored }
    }

    pub(crate) fn count(tag: Tag, contribution: Contribution) -> Self {
        Self {
            tag,
            stored: StoredContent::Count(Box::new(contribution)),
        }
    }

    pub(crate) fn content(&self) -> Content<'_> {
        match &self.stored {
            StoredContent::Permanent(value) => Content::Value {
                value,
                expiry: ValueExpiry::Never,
            },
            StoredContent::Value(stored) => Content::Value {
                value: &stored.0,
                expiry: stored.1,
            },
            StoredContent::Count(count) => Content::Count(count),
        }
    }

    pub(crate) fn contribution(&self) -> Option<&Contribution> {
        match &self.stored {
            StoredContent::Count(count) => Some(count),
            StoredContent::Permanent(_) | StoredContent::Value(_) => None,
        }
    }

    fn contribution_mut(&mut self) -> Option<(&mut Tag, &mut Contribution)> {
        match &mut self.stored {
            StoredContent::Count(count) => Some((&mut self.tag, count)),
            StoredContent::Permanent(_) | StoredContent::Value(_) => None,
        }
    }

    /// What [`read`] returns for a register that has only this entry.
    #[inline]
    pub(crate) fn read_alone(&self) -> VisibleValue<'_> {
        match self.content() {
            Content::Value { value, .. } => VisibleValue::Bytes(value),
            Content::Count(count) => VisibleValue::Integer(count.value()),
        }
    }

    /// Its content in a snapshot.
    pub(crate) fn wire_content(&self) -> WireContent<'_> {
        match self.content() {
            Content::Value { value, expiry } => WireContent::Value {
                value: Raw(value),
                expiry: match expiry {
                    ValueExpiry::Superseded => WireExpiry::Superseded,
                    ValueExpiry::Never => WireExpiry::Never,
                    ValueExpiry::At(at) => WireExpiry::At(at),
                },
            },
            Content::Count(count) => WireContent::Count {
                epoch: count.epoch,
                total: count.total,
                erased_through: count.erased_through,
                erased: count.erased,
            },
        }
    }

    fn supersede_expiry(&mut self) {
        match &mut self.stored {
            StoredContent::Permanent(value) => {
                let value = std::mem::take(value);
                self.stored = StoredContent::Value(Box::new((value, ValueExpiry::Superseded)));
            }
            StoredContent::Value(stored) => stored.1 = ValueExpiry::Superseded,
            StoredContent::Count(_) => {}
        }
    }
}

/// What a reader sees in a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VisibleValue<'a> {
    Bytes(&'a Blob),
    Integer(i64),
}

impl<'a> VisibleValue<'a> {
    /// Its bytes, borrowed if they are stored and allocated otherwise.
    pub(crate) fn as_bytes(self) -> Cow<'a, [u8]> {
        match self {
            Self::Bytes(blob) => Cow::Borrowed(blob),
            Self::Integer(number) => Cow::Owned(number.to_string().into()),
        }
    }

    #[inline]
    pub(crate) fn to_bytes(self) -> bytes::Bytes {
        match self {
            Self::Bytes(blob) => blob.to_bytes(),
            Self::Integer(number) => number.to_string().into(),
        }
    }

    /// The value as an integer, or `None` if it is not one.
    pub(crate) fn integer(self) -> Option<i64> {
        match self {
            Self::Bytes(blob) => parse_integer(blob).ok(),
            Self::Integer(number) => Some(number),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crdts::tests::slot::{Register, Tombstones, Write};
    use crate::crdts::tests::{Op, check_laws, name, tag};

    #[test]
    fn merges_obey_the_laws_and_the_last_concurrent_writer_wins() {
        check_laws(|register: &Register, ops| {
            let is_reset = |op: &&Op<Write>| matches!(op.write, Write::Set(..) | Write::Remove);
            let is_kept =
                |op: &&Op<Write>| !ops.iter().filter(is_reset).any(|it| it.has_seen(&op.tag));
            let mut kept: Vec<_> = ops.iter().filter(is_kept).collect();
            kept.sort_by_key(|op| (op.tag.stamp, name(op.tag.origin)));
            let (mut last, mut steps) = (None, None);
            for op in kept {
                match op.write {
                    Write::Set(value, expiry) => last = Some((op.tag, value, expiry)),
                    Write::Increment(step) => *steps.get_or_insert(0) += step.delta,
                    Write::Remove | Write::Expire => {}
                }
            }
            let parts = last.map(|(_, value, _)| value).into_iter().chain(steps);
            assert_eq!(register.number(), parts.reduce(|a, b| a + b));

            let expiry = last.map(|(tag, _, expiry)| {
                let supersedes = |op: &Op<Write>| op.write == Write::Expire && op.has_seen(&tag);
                if ops.iter().any(supersedes) {
                    ValueExpiry::Superseded
                } else {
                    expiry
                }
            });
            let winner = winner(&register.entries, name, |_| true);
            assert_eq!(winner.map(|(.., expiry)| expiry), expiry);
        });
    }

    #[test]
    fn hidden_entries_are_ignored_and_text_hides_contributions() {
        let step = counter::next_step(None, 1, 5).unwrap();
        let entries = [
            Entry::value(tag(0, 2), b"text", ValueExpiry::Never),
            Entry::value(tag(1, 1), b"10", ValueExpiry::Never),
            Entry::count(tag(2, 1), counter::from_step(&tag(2, 1), step)),
        ];
        let read_of = |origins: &[usize]| {
            let value = read(&entries, name, |tag| origins.contains(&tag.origin.index()));
            value.map(VisibleValue::to_bytes)
        };
        assert_eq!(read_of(&[0, 1, 2]).unwrap(), "text");
        assert_eq!(read_of(&[1, 2]).unwrap(), "15");
        assert_eq!(read_of(&[1]).unwrap(), "10");
        assert_eq!(read_of(&[2]).unwrap(), "5");
        assert_eq!(read_of(&[]), None);
    }

    #[test]
    fn a_value_that_is_ahead_of_the_vector_outlasts_earlier_writes() {
        let ahead = Entry::value(tag(0, 2), b"new", ValueExpiry::Never);
        let mut entries: InlineVec<Entry> = InlineVec::One(ahead.clone());
        for late in [tag(0, 1), tag(0, 2)] {
            let value = (late, &b"old"[..], ValueExpiry::Never);
            write(
                &mut entries,
                &Erasure::by(late),
                value,
                &mut Tombstones::default(),
            );
            assert_eq!(entries, InlineVec::One(ahead.clone()));
        }
    }
}
