//! Before-images of watched keys, and their comparison with the current state.
//!
//! Only the slots that an operation names are recorded, unless it can show or hide others: if the key has entries of
//! another type, everything is recorded, because the write may change which type is visible.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount_cluster::WallMs;

use super::authors::Authors;
use super::change::{Author, Change, ChangeKind};
use super::entry::Entry;
use super::register::View;
use crate::blob::Blob;
use crate::element::ElementKey;
use crate::reply::Type;

/// A slot of a key, whose content may be visible or hidden.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Spot {
    String,
    Member(Blob),
    Field(Blob),
    Element(ElementKey),
}

impl Spot {
    fn shape(&self) -> Type {
        match self {
            Self::String => Type::String,
            Self::Member(_) => Type::Set,
            Self::Field(_) => Type::Hash,
            Self::Element(_) => Type::List,
        }
    }

    fn field(&self) -> Option<Bytes> {
        match self {
            Self::Member(name) | Self::Field(name) => Some(name.to_bytes()),
            Self::String | Self::Element(_) => None,
        }
    }

    /// The kind of change to report when the slot has content.
    fn arrival(&self) -> ChangeKind {
        match self {
            Self::String | Self::Field(_) => ChangeKind::Set,
            Self::Member(_) => ChangeKind::Added,
            Self::Element(_) => ChangeKind::Pushed,
        }
    }

    /// What a change carries as the value: members have none.
    fn value(&self, content: Option<Bytes>) -> Option<Bytes> {
        content.filter(|_| !matches!(self, Self::Member(_)))
    }

    /// The slot's visible content, assuming that its type is the key's visible type. A set member has empty content.
    fn look(&self, entry: &Entry, authors: &Authors) -> Option<Bytes> {
        match self {
            Self::String => entry.string().view(authors).map(View::to_bytes),
            Self::Member(member) => entry.set()?.contains(member, authors).then(Bytes::new),
            Self::Field(field) => entry.hash()?.rows.get(field)?.view(authors).map(View::to_bytes),
            Self::Element(name) => {
                let element = entry.list()?.elements.get(name)?;
                authors.sees(&element.tag(name)).then(|| element.value.to_bytes())
            }
        }
    }
}

/// A key as readers see it.
#[derive(Debug, Clone, Copy)]
struct Seen<'a> {
    entry: &'a Entry,
    shape: Type,
    deadline: Option<WallMs>,
}

impl<'a> Seen<'a> {
    /// `None` when readers see no such key.
    fn new(entry: &'a Entry, authors: &Authors) -> Option<Self> {
        let deadline = entry.deadline(authors).map(|deadline| deadline.at);
        Some(Self { entry, shape: entry.shape(authors)?, deadline })
    }

    fn look(&self, spot: &Spot, authors: &Authors) -> Option<Bytes> {
        if spot.shape() == self.shape { spot.look(self.entry, authors) } else { None }
    }

    /// Everything that readers see in it.
    fn spots(&self, authors: &Authors) -> Vec<(Spot, Bytes)> {
        match self.shape {
            Type::String => {
                Spot::String.look(self.entry, authors).map(|value| (Spot::String, value)).into_iter().collect()
            }
            Type::Set => {
                let members = self.entry.set().into_iter().flat_map(|set| set.iter(authors));
                members.map(|member| (Spot::Member(member.clone()), Bytes::new())).collect()
            }
            Type::Hash => {
                let fields = self.entry.hash().into_iter().flat_map(|hash| hash.rows.iter());
                let seen = fields.filter_map(|(name, register)| Some((name, register.view(authors)?)));
                seen.map(|(name, view)| (Spot::Field(name.clone()), view.to_bytes())).collect()
            }
            Type::List => {
                let elements = self.entry.list().into_iter().flat_map(|list| list.iter(authors));
                elements.map(|(name, element)| (Spot::Element(*name), element.value.to_bytes())).collect()
            }
        }
    }
}

/// The recorded previous state of a touched key.
#[derive(Debug)]
pub(crate) struct Before {
    /// The type that readers saw and the deadline; `None` when they did not see the key.
    seen: Option<(Type, Option<WallMs>)>,
    spots: BTreeMap<Spot, Option<Bytes>>,
    /// Whether all that was seen is in `spots`.
    whole: bool,
    /// The number of changed entries that were not recorded because there are too many.
    skipped: usize,
}

impl Before {
    /// The state of a key that is touched for the first time. `state` is `None` if the key does not exist.
    pub(crate) fn new(entry: Option<&Entry>, authors: &Authors) -> Self {
        let seen = entry.and_then(|entry| Seen::new(entry, authors)).map(|seen| (seen.shape, seen.deadline));
        Self { seen, spots: BTreeMap::new(), whole: false, skipped: 0 }
    }

    /// The state of a key whose expiry has been reported to watchers: nothing was visible, whatever is stored.
    pub(crate) fn hidden() -> Self {
        Self { seen: None, spots: BTreeMap::new(), whole: true, skipped: 0 }
    }

    /// The state of a key in which so many entries change that watchers get a gap instead.
    pub(crate) fn skipping(entries: usize) -> Self {
        Self { skipped: entries, ..Self::hidden() }
    }

    /// The length of the gap that replaces the changes, if any.
    pub(crate) fn skipped(&self) -> Option<usize> {
        (self.skipped > 0).then_some(self.skipped)
    }

    /// Records a slot that is about to change.
    pub(crate) fn note(&mut self, spot: Spot, entry: Option<&Entry>, authors: &Authors) {
        let Some(entry) = entry else {
            self.spots.entry(spot).or_insert(None);
            return;
        };
        if entry.holds_other_than(spot.shape()) {
            self.note_all(Some(entry), authors);
        }
        if !self.whole {
            self.spots
                .entry(spot)
                .or_insert_with_key(|spot| Seen::new(entry, authors).and_then(|seen| seen.look(spot, authors)));
        }
    }

    /// Records all slots. Slots that are already recorded keep their earlier value.
    pub(crate) fn note_all(&mut self, entry: Option<&Entry>, authors: &Authors) {
        if self.whole {
            return;
        }
        self.whole = true;
        let Some(seen) = entry.and_then(|entry| Seen::new(entry, authors)) else { return };
        for (spot, content) in seen.spots(authors) {
            self.spots.entry(spot).or_insert(Some(content));
        }
    }

    /// The differences to what readers see now; `state` is `None` when they do not see the key.
    pub(crate) fn changes(
        self,
        key: &Blob,
        entry: Option<&Entry>,
        expired: bool,
        author: Option<&Author>,
        authors: &Authors,
    ) -> Vec<Change> {
        let seen = entry.and_then(|entry| Seen::new(entry, authors));
        let mut appeared = Vec::new();
        if self.whole {
            let now = seen.map(|seen| seen.spots(authors)).unwrap_or_default();
            appeared = now.into_iter().filter(|(spot, _)| !self.spots.contains_key(spot)).collect();
        }
        let key = key.to_bytes();
        let change = |kind, shape, field, old, new| Change {
            key: key.clone(),
            kind,
            shape,
            field,
            old,
            new,
            author: author.cloned(),
        };
        let (mut departures, mut arrivals) = (Vec::new(), Vec::new());
        let gone = if expired { ChangeKind::Expired } else { ChangeKind::Removed };
        for (spot, old) in self.spots {
            match (old, seen.and_then(|seen| seen.look(&spot, authors))) {
                (old, new) if old == new => {}
                (old, None) => departures.push(change(gone, spot.shape(), spot.field(), spot.value(old), None)),
                (old, new @ Some(_)) => {
                    let (old, new) = (spot.value(old), spot.value(new));
                    arrivals.push(change(spot.arrival(), spot.shape(), spot.field(), old, new));
                }
            }
        }
        for (spot, new) in appeared {
            arrivals.push(change(spot.arrival(), spot.shape(), spot.field(), None, spot.value(Some(new))));
        }
        // If the type changes, the old key and its deadline are reported as removed first. Otherwise the changes are
        // ordered so that the key never appears empty in between.
        let stays = self.seen.filter(|(shape, _)| seen.is_some_and(|seen| seen.shape == *shape));
        let mut changes =
            if stays.is_some() { [arrivals, departures].concat() } else { [departures, arrivals].concat() };
        let before = stays.and_then(|(_, deadline)| deadline);
        if let Some(seen) = seen.filter(|seen| seen.deadline != before) {
            let text = |deadline: WallMs| deadline.0.to_string().into();
            let (before, now) = (before.map(text), seen.deadline.map(text));
            changes.push(change(ChangeKind::Deadline, seen.shape, None, before, now));
        }
        changes
    }
}
