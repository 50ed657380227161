//! Incremental scan of all entries, which tolerates changes between its steps.
//!
//! It visits keys, and the items of each key, in hash order
//! ([`SegmentedMap::after`](crate::collections::segmented_map::SegmentedMap::after)) or list order. The cursor
//! identifies the last item visited, so every item that exists throughout the scan is visited once,
//! whatever else is added, removed or moved. Values are yielded one at a time, because each may
//! fill a frame.

use std::ops::ControlFlow;

use smallvec::SmallVec;

use super::containers::register::Register;
use super::key_state::KeyState;
use super::keyspace::Keyspace;
use crate::collections::blob::Blob;
use crate::crdts::deadline::ExpiryEntry;
use crate::crdts::list::Element;
use crate::crdts::register::Entry;
use crate::format::dot::{OriginIx, Tag};
use crate::format::element::ElementKey;

/// The unit that a scan visits.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ScanItem<'a> {
    String(&'a Entry),
    Expiry(&'a [ExpiryEntry]),
    Member(&'a Blob, &'a [Tag]),
    Element(&'a ElementKey, &'a Element),
    Field(&'a Blob, &'a Entry),
}

/// Which entry of a register, by origin and sequence number.
type Dot = (OriginIx, u64);

/// The position of a scan item. Items are grouped by kind, in the order of these variants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ScanPosition {
    String(Dot),
    Expiry,
    Member(Blob),
    Element(ElementKey),
    Field(Blob, Dot),
}

/// The position of a scan.
#[derive(Debug, Clone, Default)]
pub(crate) enum ScanCursor {
    #[default]
    Start,
    /// This slot of this key and all before it were seen.
    After(Blob, ScanPosition),
    End,
}

impl ScanItem<'_> {
    pub(crate) fn position(&self) -> ScanPosition {
        match self {
            Self::String(entry) => ScanPosition::String(dot(entry)),
            Self::Expiry(_) => ScanPosition::Expiry,
            Self::Member(member, _) => ScanPosition::Member((*member).clone()),
            Self::Element(name, _) => ScanPosition::Element(**name),
            Self::Field(field, entry) => ScanPosition::Field((*field).clone(), dot(entry)),
        }
    }

    /// How many entries it has.
    pub(crate) fn entry_count(&self) -> usize {
        match self {
            Self::Expiry(entries) => entries.len(),
            Self::Member(_, tags) => tags.len(),
            Self::String(_) | Self::Element(..) | Self::Field(..) => 1,
        }
    }
}

impl ScanCursor {
    pub(crate) fn is_at_end(&self) -> bool {
        matches!(self, Self::End)
    }
}

impl Keyspace {
    /// Whether a scan that stops after this item has visited some but not all contributions to a
    /// counter.
    pub(crate) fn splits_counter(&self, key: &[u8], item: ScanItem<'_>) -> bool {
        let (field, last) = match item {
            ScanItem::String(entry) => (None, dot(entry)),
            ScanItem::Field(field, entry) => (Some(&**field), dot(entry)),
            ScanItem::Expiry(_) | ScanItem::Member(..) | ScanItem::Element(..) => return false,
        };
        let Some(register) = self.keys.get(key).and_then(|state| state.register(field)) else {
            return false;
        };
        let counts = || {
            register
                .entries
                .iter()
                .filter(|entry| entry.contribution().is_some())
                .map(dot)
        };
        counts().any(|dot| dot <= last) && counts().any(|dot| dot > last)
    }

    /// Resumes from a cursor until `visit` stops the scan or the end is reached.
    pub(crate) fn scan<'a>(
        &'a self,
        cursor: &mut ScanCursor,
        mut visit: impl FnMut(&'a Blob, ScanItem<'a>) -> ControlFlow<()>,
    ) {
        let (last_key, resumed) = match std::mem::replace(cursor, ScanCursor::End) {
            ScanCursor::Start => (None, None),
            ScanCursor::After(key, position) => (Some(key), Some(position)),
            ScanCursor::End => return,
        };
        let resumed = resumed.and_then(|position| {
            Some((
                self.keys.get_key_value(last_key.as_deref()?)?,
                Some(position),
            ))
        });
        let keys = self.keys.after(last_key).map(|key| (key, None));
        for ((key, state), after) in resumed.into_iter().chain(keys) {
            for item in state.items_after(after) {
                if visit(key, item).is_break() {
                    *cursor = ScanCursor::After(key.clone(), item.position());
                    return;
                }
            }
        }
    }
}

impl KeyState {
    /// The items after one; all when none is given.
    fn items_after(
        &self,
        after: Option<ScanPosition>,
    ) -> impl Iterator<Item = ScanItem<'_>> + use<'_> {
        let string = matches!(after, None | Some(ScanPosition::String(_))).then_some(self.string());
        let expiry =
            matches!(after, None | Some(ScanPosition::String(_))) && !self.expiry().is_empty();
        let set = self.set().filter(|_| {
            !matches!(
                after,
                Some(ScanPosition::Element(_) | ScanPosition::Field(..))
            )
        });
        let list = self
            .list()
            .filter(|_| !matches!(after, Some(ScanPosition::Field(..))));
        let (entry, member, element, field) = match after {
            Some(ScanPosition::String(dot)) => (Some(dot), None, None, None),
            Some(ScanPosition::Member(member)) => (None, Some(member), None, None),
            Some(ScanPosition::Element(name)) => (None, None, Some(name), None),
            Some(ScanPosition::Field(field, dot)) => (Some(dot), None, None, Some(field)),
            Some(ScanPosition::Expiry) | None => (None, None, None, None),
        };
        let values = string
            .into_iter()
            .flat_map(move |register| entries_after(register, entry))
            .map(ScanItem::String);
        let expiry = expiry.then_some(ScanItem::Expiry(self.expiry()));
        let members = set
            .into_iter()
            .flat_map(move |set| set.entries.after(member.clone()));
        let elements = list.into_iter().flat_map(move |list| list.after(element));
        let hash = self.hash();
        let resumed = hash
            .and_then(|hash| hash.registers.get_key_value(field.as_deref()?))
            .map(|field| (field, entry));
        let fields = hash
            .into_iter()
            .flat_map(move |hash| hash.registers.after(field.clone()))
            .map(|field| (field, None));
        let fields = resumed
            .into_iter()
            .chain(fields)
            .flat_map(|((field, register), after)| {
                entries_after(register, after).map(move |entry| ScanItem::Field(field, entry))
            });
        values
            .chain(expiry)
            .chain(members.map(|(member, tags)| ScanItem::Member(member, tags)))
            .chain(elements.map(|(name, element)| ScanItem::Element(name, element)))
            .chain(fields)
    }
}

/// The entries of a register after one, by origin and number: an entry that stays keeps its
/// position or moves towards the end.
fn entries_after(register: &Register, after: Option<Dot>) -> impl Iterator<Item = &Entry> {
    let mut entries: SmallVec<&Entry, 1> = register
        .entries
        .iter()
        .filter(|entry| after < Some(dot(entry)))
        .collect();
    entries.sort_unstable_by_key(|entry| dot(entry));
    entries.into_iter()
}

fn dot(entry: &Entry) -> Dot {
    (entry.tag.origin, entry.tag.seq)
}
