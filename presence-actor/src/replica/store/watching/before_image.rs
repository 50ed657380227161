//! Before-images: the state of a watched key before a change, and its comparison with the current
//! state.
//!
//! Normally, only the slots (string value, members, fields or elements) that an operation names are
//! recorded. If the key has entries of another type, all slots are recorded, because the write may
//! change which type is visible.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount_cluster::WallMs;

use super::change::{Author, Change, ChangeKind};
use crate::collections::blob::Blob;
use crate::crdts::register::VisibleValue;
use crate::format::element::ElementKey;
use crate::replica::store::authors::Authors;
use crate::replica::store::key_state::KeyState;
use crate::types::reply::Type;

/// A slot of a key, whose content may be visible or hidden.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WatchedSlot {
    String,
    Member(Blob),
    Field(Blob),
    Element(ElementKey),
}

impl WatchedSlot {
    fn key_type(&self) -> Type {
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
    fn change_kind(&self) -> ChangeKind {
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

    /// The slot's visible content, assuming that its type is the key's visible type. A set member
    /// has empty content.
    fn read(&self, state: &KeyState, authors: &Authors) -> Option<Bytes> {
        match self {
            Self::String => state.string().view(authors).map(VisibleValue::to_bytes),
            Self::Member(member) => state.set()?.contains(member, authors).then(Bytes::new),
            Self::Field(field) => state
                .hash()?
                .registers
                .get(field)?
                .view(authors)
                .map(VisibleValue::to_bytes),
            Self::Element(name) => {
                let element = state.list()?.elements.get(name)?;
                authors
                    .is_visible(&element.tag(name))
                    .then(|| element.value.to_bytes())
            }
        }
    }
}

/// A key as readers see it.
#[derive(Debug, Clone, Copy)]
struct VisibleKey<'a> {
    state: &'a KeyState,
    key_type: Type,
    deadline: Option<WallMs>,
}

impl<'a> VisibleKey<'a> {
    /// `None` when readers see no such key.
    fn new(state: &'a KeyState, authors: &Authors) -> Option<Self> {
        let deadline = state.deadline(authors).map(|deadline| deadline.at);
        Some(Self {
            state,
            key_type: state.visible_type(authors)?,
            deadline,
        })
    }

    fn read(&self, slot: &WatchedSlot, authors: &Authors) -> Option<Bytes> {
        if slot.key_type() == self.key_type {
            slot.read(self.state, authors)
        } else {
            None
        }
    }

    /// Everything that readers see in it.
    fn slots(&self, authors: &Authors) -> Vec<(WatchedSlot, Bytes)> {
        match self.key_type {
            Type::String => WatchedSlot::String
                .read(self.state, authors)
                .map(|value| (WatchedSlot::String, value))
                .into_iter()
                .collect(),
            Type::Set => {
                let members = self
                    .state
                    .set()
                    .into_iter()
                    .flat_map(|set| set.iter(authors));
                members
                    .map(|member| (WatchedSlot::Member(member.clone()), Bytes::new()))
                    .collect()
            }
            Type::Hash => {
                let fields = self
                    .state
                    .hash()
                    .into_iter()
                    .flat_map(|hash| hash.registers.iter());
                let visible =
                    fields.filter_map(|(name, register)| Some((name, register.view(authors)?)));
                visible
                    .map(|(name, view)| (WatchedSlot::Field(name.clone()), view.to_bytes()))
                    .collect()
            }
            Type::List => {
                let elements = self
                    .state
                    .list()
                    .into_iter()
                    .flat_map(|list| list.iter(authors));
                elements
                    .map(|(name, element)| (WatchedSlot::Element(*name), element.value.to_bytes()))
                    .collect()
            }
        }
    }
}

/// The recorded previous state of a touched key.
#[derive(Debug)]
pub(crate) struct BeforeImage {
    /// The type that readers saw and the deadline; `None` when they did not see the key.
    visible: Option<(Type, Option<WallMs>)>,
    slots: BTreeMap<WatchedSlot, Option<Bytes>>,
    /// Whether all that was seen is in `slots`.
    is_complete: bool,
    /// The number of changed entries that were not recorded because there are too many.
    skipped: usize,
}

impl BeforeImage {
    /// The state of a key that is touched for the first time. `state` is `None` if the key does not
    /// exist.
    pub(crate) fn new(state: Option<&KeyState>, authors: &Authors) -> Self {
        let visible = state
            .and_then(|state| VisibleKey::new(state, authors))
            .map(|visible| (visible.key_type, visible.deadline));
        Self {
            visible,
            slots: BTreeMap::new(),
            is_complete: false,
            skipped: 0,
        }
    }

    /// The state of a key whose expiry has been reported to watchers: nothing was visible, whatever
    /// is stored.
    pub(crate) fn hidden() -> Self {
        Self {
            visible: None,
            slots: BTreeMap::new(),
            is_complete: true,
            skipped: 0,
        }
    }

    /// The state of a key in which so many entries change that watchers get a gap instead.
    pub(crate) fn skipping(entries: usize) -> Self {
        Self {
            skipped: entries,
            ..Self::hidden()
        }
    }

    /// The length of the gap that replaces the changes, if any.
    pub(crate) fn skipped(&self) -> Option<usize> {
        (self.skipped > 0).then_some(self.skipped)
    }

    /// Records a slot that is about to change.
    pub(crate) fn record(
        &mut self,
        slot: WatchedSlot,
        state: Option<&KeyState>,
        authors: &Authors,
    ) {
        let Some(state) = state else {
            self.slots.entry(slot).or_insert(None);
            return;
        };
        if state.has_other_type(slot.key_type()) {
            self.record_all(Some(state), authors);
        }
        if !self.is_complete {
            self.slots.entry(slot).or_insert_with_key(|slot| {
                VisibleKey::new(state, authors).and_then(|visible| visible.read(slot, authors))
            });
        }
    }

    /// Records all slots. Slots that are already recorded keep their earlier value.
    pub(crate) fn record_all(&mut self, state: Option<&KeyState>, authors: &Authors) {
        if self.is_complete {
            return;
        }
        self.is_complete = true;
        let Some(visible) = state.and_then(|state| VisibleKey::new(state, authors)) else {
            return;
        };
        for (slot, content) in visible.slots(authors) {
            self.slots.entry(slot).or_insert(Some(content));
        }
    }

    /// The differences to what readers see now; `state` is `None` when they do not see the key.
    pub(crate) fn changes(
        self,
        key: &Blob,
        state: Option<&KeyState>,
        expired: bool,
        author: Option<&Author>,
        authors: &Authors,
    ) -> Vec<Change> {
        let visible = state.and_then(|state| VisibleKey::new(state, authors));
        let mut appeared = Vec::new();
        if self.is_complete {
            let now = visible.map_or_default(|visible| visible.slots(authors));
            appeared = now
                .into_iter()
                .filter(|(slot, _)| !self.slots.contains_key(slot))
                .collect();
        }
        let key = key.to_bytes();
        let change = |kind, key_type, field, old, new| Change {
            key: key.clone(),
            kind,
            shape: key_type,
            field,
            old,
            new,
            author: author.cloned(),
        };
        let (mut removals, mut additions) = (Vec::new(), Vec::new());
        let removal_kind = if expired {
            ChangeKind::Expired
        } else {
            ChangeKind::Removed
        };
        for (slot, old) in self.slots {
            match (
                old,
                visible.and_then(|visible| visible.read(&slot, authors)),
            ) {
                (old, new) if old == new => {}
                (old, None) => removals.push(change(
                    removal_kind,
                    slot.key_type(),
                    slot.field(),
                    slot.value(old),
                    None,
                )),
                (old, new @ Some(_)) => {
                    let (old, new) = (slot.value(old), slot.value(new));
                    additions.push(change(
                        slot.change_kind(),
                        slot.key_type(),
                        slot.field(),
                        old,
                        new,
                    ));
                }
            }
        }
        for (slot, new) in appeared {
            additions.push(change(
                slot.change_kind(),
                slot.key_type(),
                slot.field(),
                None,
                slot.value(Some(new)),
            ));
        }
        // If the type changes, the old key and its deadline are reported as removed first.
        // Otherwise the changes are ordered so that the key never appears empty in between.
        let same_type = self
            .visible
            .filter(|(key_type, _)| visible.is_some_and(|visible| visible.key_type == *key_type));
        let mut changes = if same_type.is_some() {
            [additions, removals].concat()
        } else {
            [removals, additions].concat()
        };
        let before = same_type.and_then(|(_, deadline)| deadline);
        if let Some(visible) = visible.filter(|visible| visible.deadline != before) {
            let text = |deadline: WallMs| deadline.0.to_string().into();
            let (before, now) = (before.map(text), visible.deadline.map(text));
            changes.push(change(
                ChangeKind::Deadline,
                visible.key_type,
                None,
                before,
                now,
            ));
        }
        changes
    }
}
