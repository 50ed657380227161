//! Registers: the entries of one string or hash field.
//!
//! A register usually has one entry. Concurrent writes leave several, and all are kept, because
//! visibility depends on which owners are alive: discarding the loser immediately would make nodes
//! diverge if they detect a failure at different times. The last writer by (timestamp, origin)
//! wins. Counter contributions (each origin's increments) are added to the winning value if it is
//! an integer. If no value was set, their sum is the value.

use std::borrow::Cow;

use headcount_cluster::primitives::knobs::Knob;
use headcount_cluster::{Hlc, Origin, WallMs};

use super::counter_tombstones::{CounterTombstones, ErasedContribution, TombstoneKey};
use super::summary::{MAX_UNCACHED_ENTRIES, Summary};
use crate::collections::blob::Blob;
use crate::collections::inline_vec::InlineVec;
use crate::format::dot::{OriginIx, Owner, Tag};
use crate::format::op::CounterStep;
use crate::replica::store::accounting::ledger::{Ledger, Slot};
use crate::replica::store::accounting::memory_cost;
use crate::replica::store::authors::Authors;
use crate::replica::store::erase::Erasure;
use crate::types::integer::parse_integer;

/// The expiry that a string value sets for its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueExpiry {
    /// Superseded by an `EXPIRE` or `PERSIST` that observed the value.
    Superseded,
    /// The key does not expire.
    Never,
    /// The key expires at this time.
    At(WallMs),
}

/// What an origin has added to a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Contribution {
    /// Sequence number of its first step. A new one begins after the whole was erased.
    pub(crate) epoch: u64,
    /// Sum of all steps since.
    pub(crate) total: i64,
    /// Steps up to this sequence number are erased.
    pub(crate) erased_through: u64,
    /// The sum of the erased steps, minus any other contributions that were folded into this one.
    pub(crate) erased: i64,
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

    fn contribution_mut(&mut self) -> Option<&mut Contribution> {
        match &mut self.stored {
            StoredContent::Count(count) => Some(count),
            StoredContent::Permanent(_) | StoredContent::Value(_) => None,
        }
    }

    /// Marks a value's expiry as superseded by an expiry entry.
    pub(crate) fn supersede_expiry(&mut self, key: &[u8], ledger: &mut Ledger) {
        let before = memory_cost::of_content(key, self.content());
        match &mut self.stored {
            StoredContent::Permanent(value) => {
                let value = std::mem::take(value);
                self.stored = StoredContent::Value(Box::new((value, ValueExpiry::Superseded)));
            }
            StoredContent::Value(stored) => stored.1 = ValueExpiry::Superseded,
            StoredContent::Count(_) => {}
        }
        ledger.cost_changed(before, memory_cost::of_content(key, self.content()));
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

/// The register's key and field, and the indexes to update when it changes.
#[derive(Debug)]
pub(crate) struct RegisterContext<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) field: Option<&'a Blob>,
    pub(crate) ledger: &'a mut Ledger,
    /// `None` if no peer could send a snapshot.
    pub(crate) tombstones: Option<&'a mut CounterTombstones>,
}

impl<'a> RegisterContext<'a> {
    pub(crate) fn field_bytes(&self) -> Option<&'a [u8]> {
        self.field.map(|field| &**field)
    }

    pub(crate) fn entry_added(&mut self, entry: &Entry) {
        let slot = self.field.map_or(Slot::String, Slot::Field);
        self.ledger
            .entry_added(self.key, slot, &entry.tag, entry.content().bytes());
        self.ledger
            .cost_changed(0, memory_cost::of_content(self.key, entry.content()));
    }

    pub(crate) fn entry_removed(&mut self, entry: &Entry) {
        let slot = self.field.map_or(Slot::String, Slot::Field);
        self.ledger
            .entry_removed(self.key, slot, &entry.tag, entry.content().bytes());
        self.ledger
            .cost_changed(memory_cost::of_content(self.key, entry.content()), 0);
    }

    fn record_tombstone(&mut self, entry: &Entry) {
        let field = self.field_bytes();
        if let (Content::Count(count), Some(tombstones)) =
            (entry.content(), self.tombstones.as_deref_mut())
        {
            let key = TombstoneKey {
                key: self.key,
                field,
                origin: entry.tag.origin,
                owner: entry.tag.owner,
            };
            tombstones.record(
                key,
                ErasedContribution {
                    epoch: count.epoch,
                    seq: entry.tag.seq,
                    total: count.total,
                },
            );
        }
    }
}

/// The entries of a slot.
#[derive(Debug, Default)]
pub(crate) struct Register {
    pub(crate) entries: InlineVec<Entry, Summary>,
}

impl Register {
    pub(crate) const EMPTY: Self = Self {
        entries: InlineVec::Heap(None),
    };

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn tags(&self) -> impl Iterator<Item = Tag> {
        self.entries.iter().map(|entry| entry.tag)
    }

    /// The value that counts as last written, among entries for which `is_visible` holds.
    pub(crate) fn winner(
        &self,
        authors: &Authors,
        is_visible: impl Fn(&Tag) -> bool,
    ) -> Option<(&Tag, &Blob, ValueExpiry)> {
        self.entries
            .iter()
            .filter_map(|entry| match entry.content() {
                Content::Value { value, expiry } if is_visible(&entry.tag) => {
                    Some((&entry.tag, value, expiry))
                }
                Content::Value { .. } | Content::Count(_) => None,
            })
            .reduce(|known, other| {
                if write_order(other.0, authors) >= write_order(known.0, authors) {
                    other
                } else {
                    known
                }
            })
    }

    /// What readers see.
    #[inline]
    pub(crate) fn view(&self, authors: &Authors) -> Option<VisibleValue<'_>> {
        if let [entry] = &*self.entries {
            return authors
                .is_visible(&entry.tag)
                .then(|| match entry.content() {
                    Content::Value { value, .. } => VisibleValue::Bytes(value),
                    Content::Count(count) => {
                        VisibleValue::Integer(count.total.saturating_sub(count.erased))
                    }
                });
        }
        self.merged_view(authors)
    }

    fn merged_view(&self, authors: &Authors) -> Option<VisibleValue<'_>> {
        let compute = || self.compute_view(authors);
        self.summary().map_or_else(compute, |summary| {
            summary.view(authors.visibility_version(), compute)
        })
    }

    /// Computes the visible value by scanning all entries.
    pub(crate) fn compute_view(&self, authors: &Authors) -> Option<VisibleValue<'_>> {
        self.view_of(authors, |tag| authors.is_visible(tag))
    }

    /// The value that the selected entries alone would have.
    pub(crate) fn view_of(
        &self,
        authors: &Authors,
        is_selected: impl Fn(&Tag) -> bool + Copy,
    ) -> Option<VisibleValue<'_>> {
        let winner = self.winner(authors, is_selected).map(|(_, value, _)| value);
        let mut counted = false;
        let mut sum = 0_i128;
        for entry in self.entries.iter() {
            if let (Content::Count(count), true) = (entry.content(), is_selected(&entry.tag)) {
                counted = true;
                sum += i128::from(count.total) - i128::from(count.erased);
            }
        }
        match (winner, counted) {
            (None, false) => None,
            (None, true) => Some(VisibleValue::Integer(saturate(sum))),
            (Some(value), false) => Some(VisibleValue::Bytes(value)),
            (Some(value), true) => Some(match parse_integer(value) {
                Ok(base) => VisibleValue::Integer(saturate(sum + i128::from(base))),
                Err(_) => VisibleValue::Bytes(value),
            }),
        }
    }

    /// The expiry that the last written value gives its key, hidden values included, and the origin
    /// that set it.
    pub(crate) fn expiry(&self, authors: &Authors) -> Option<(OriginIx, ValueExpiry)> {
        let compute = || {
            self.winner(authors, |_| true)
                .map(|(tag, _, expiry)| (tag.origin, expiry))
        };
        self.summary()
            .map_or_else(compute, |summary| summary.expiry(compute))
    }

    /// The cached summary, if there are many entries.
    fn summary(&self) -> Option<&Summary> {
        self.entries
            .cache()
            .filter(|_| self.entries.len() > Knob::UncachedEntries.cap(MAX_UNCACHED_ENTRIES))
    }

    /// The latest write that readers see; decides between types.
    pub(crate) fn newest(&self, authors: &Authors) -> Option<(Hlc, Origin)> {
        self.entries
            .iter()
            .filter(|entry| authors.is_visible(&entry.tag))
            .map(|entry| write_order(&entry.tag, authors))
            .max()
    }

    /// An origin's own contribution.
    pub(crate) fn contribution(&self, origin: OriginIx, owner: Owner) -> Option<&Contribution> {
        self.entries
            .iter()
            .filter(|entry| entry.tag.origin == origin && entry.tag.owner == owner)
            .find_map(Entry::contribution)
    }

    /// Adds to the only entry, if it is a contribution of the same origin and owner and nothing
    /// overflows. Returns the sum that readers see, and the step.
    #[inline]
    pub(crate) fn increment_own(&mut self, tag: Tag, delta: i64) -> Option<(i64, CounterStep)> {
        let InlineVec::One(Entry {
            tag: known,
            stored: StoredContent::Count(count),
        }) = &mut self.entries
        else {
            return None;
        };
        if !tag.supersedes(known) {
            return None;
        }
        let sum = count
            .total
            .saturating_sub(count.erased)
            .checked_add(delta)?;
        let total = count.total.checked_add(delta)?;
        let epoch = count.epoch;
        count.total = total;
        *known = tag;
        Some((
            sum,
            CounterStep {
                delta,
                total,
                epoch,
            },
        ))
    }

    /// Removes the observed entries. From a contribution that has grown since, removes only the
    /// observed part.
    pub(crate) fn erase(&mut self, erase: &Erasure<'_>, context: &mut RegisterContext<'_>) {
        self.entries.retain(|entry| {
            if erase.covers(&entry.tag) {
                context.entry_removed(entry);
                // An origin that erases its own contribution never continues it.
                if entry.tag.origin != erase.author {
                    context.record_tombstone(entry);
                }
                return false;
            }
            let tag = entry.tag;
            if let Some(count) = entry.contribution_mut()
                && let Some(part) = erase.observed_part(context.field_bytes(), &tag, count.epoch)
                && (count.erased_through + 1..tag.seq).contains(&part.seq)
            {
                count.erased_through = part.seq;
                count.erased = part.total;
            }
            true
        });
    }

    /// Puts a value in place of what was observed. Where that is one value of the same owner, the
    /// entry stays.
    pub(crate) fn replace(
        &mut self,
        erase: &Erasure<'_>,
        tag: Tag,
        value: &[u8],
        expiry: ValueExpiry,
        context: &mut RegisterContext<'_>,
    ) {
        if expiry == ValueExpiry::Never && self.overwrite(tag, value, context.ledger) {
            return;
        }
        let replaces_first = matches!(&*self.entries, [first, _, ..] if erase.covers(&first.tag));
        self.erase(erase, context);
        let kept = self.entries.len();
        self.put(tag, value, expiry, context);
        // Concurrent values stay in the order in which their histories reached this replica.
        if replaces_first && self.entries.len() > kept {
            self.entries.rotate_right(1);
        }
    }

    /// Overwrites a non-expiring value in place if it is the only entry and has the same author and
    /// owner. Returns whether it did.
    #[inline]
    pub(crate) fn overwrite(&mut self, tag: Tag, value: &[u8], ledger: &mut Ledger) -> bool {
        let InlineVec::One(Entry {
            tag: known,
            stored: StoredContent::Permanent(stored),
        }) = &mut self.entries
        else {
            return false;
        };
        if !tag.supersedes(known) {
            return false;
        }
        ledger.value_resized(stored.len(), value.len());
        *known = tag;
        stored.assign(value);
        true
    }

    /// Adds a value, after [`erase`](Self::erase) took what it replaces.
    fn put(
        &mut self,
        tag: Tag,
        value: &[u8],
        expiry: ValueExpiry,
        context: &mut RegisterContext<'_>,
    ) {
        // A snapshot may have brought a later value of the same author already; this one is then
        // superseded.
        let superseded = self.entries.iter().any(|entry| {
            entry.tag.origin == tag.origin
                && entry.tag.seq >= tag.seq
                && matches!(entry.content(), Content::Value { .. })
        });
        if !superseded {
            let entry = Entry::value(tag, value, expiry);
            context.entry_added(&entry);
            self.entries.push(entry);
        }
    }

    /// Applies a step of a contribution.
    pub(crate) fn apply_step(
        &mut self,
        tag: Tag,
        step: CounterStep,
        context: &mut RegisterContext<'_>,
    ) {
        let known = self
            .entries
            .iter_mut()
            .filter(|entry| entry.tag.origin == tag.origin && entry.tag.owner == tag.owner);
        let mut known = known.filter_map(|entry| match &mut entry.stored {
            StoredContent::Count(count) => Some((&mut entry.tag, count)),
            StoredContent::Permanent(_) | StoredContent::Value(_) => None,
        });
        if let Some((known_tag, count)) = known.next() {
            if known_tag.seq >= tag.seq {
                return; // a snapshot brought it already
            }
            *known_tag = tag;
            if count.epoch == step.epoch {
                count.total = step.total;
            } else {
                // The origin started a new contribution, because it saw the old one fully erased.
                **count = Contribution {
                    epoch: step.epoch,
                    total: step.total,
                    erased_through: 0,
                    erased: 0,
                };
            }
            return;
        }
        let mut count = Contribution {
            epoch: step.epoch,
            total: step.total,
            erased_through: 0,
            erased: 0,
        };
        // If earlier steps were applied here and have been erased since, this step was concurrent
        // with the erasure and survives alone.
        if step.epoch < tag.seq {
            count.erased_through = tag.seq - 1;
            count.erased = step.total.wrapping_sub(step.delta);
        }
        let entry = Entry::count(tag, count);
        context.entry_added(&entry);
        self.entries.push(entry);
    }

    /// Removes the entries that match `should_remove`, for owners that have left.
    pub(crate) fn drop_entries(
        &mut self,
        should_remove: impl Fn(&Tag) -> bool,
        context: &mut RegisterContext<'_>,
    ) {
        self.entries.retain(|entry| {
            let keep = !should_remove(&entry.tag);
            if !keep {
                context.entry_removed(entry);
            }
            keep
        });
    }
}

/// The order of concurrent writes: by stamp, then by origin. Never by index, which differs between
/// nodes.
pub(crate) fn write_order(tag: &Tag, authors: &Authors) -> (Hlc, Origin) {
    (tag.stamp, authors.name(tag.origin))
}

fn saturate(sum: i128) -> i64 {
    i64::try_from(sum).unwrap_or(if sum < 0 { i64::MIN } else { i64::MAX })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_the_size_of_its_tag_and_value() {
        assert_eq!(
            (size_of::<Tag>(), size_of::<Entry>(), size_of::<Register>()),
            (24, 40, 40)
        );
        assert_eq!(size_of::<crate::replica::store::crdts::set::Tags>(), 24);
    }
}
