//! The undo log: the entries that a transaction has replaced.
//!
//! Before an operation changes a slot, the slot's entries are copied here, including hidden and
//! ephemeral ones. A rollback puts them back in reverse order through [`Keyspace::update`], which
//! also repairs the indexes. Values are shared, so a record costs the same for any size of value.

use std::ops::Range;

use super::accounting::ledger::{Ledger, Slot};
use super::accounting::owner_index::OwnedSlot;
use super::authors::Authors;
use super::containers::register::{Register, RegisterContext};
use super::key_state::KeyState;
use super::keyspace::Keyspace;
use super::watching::before_image::WatchedSlot;
use crate::collections::blob::Blob;
use crate::collections::inline_vec::InlineVec;
use crate::crdts::deadline::ExpiryEntry;
use crate::crdts::list::Element;
use crate::crdts::register::Context as _;
use crate::crdts::register::Entry;
use crate::crdts::set::Tags;
use crate::format::dot::{OriginIx, Tag};
use crate::format::element::ElementKey;
use crate::format::op::Action;

/// The number of records, and of bytes of keys, for which an idle log keeps memory.
const IDLE_CAPACITY: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct UndoLog {
    /// The transaction's origin and its first sequence number, while one is open.
    first: Option<(OriginIx, u64)>,
    /// The number of open transactions. They can be nested.
    depth: usize,
    /// Each saved slot, with the position of its key in `keys`.
    records: Vec<(Range<usize>, SavedSlot)>,
    keys: Vec<u8>,
}

/// The state of the log when a transaction began.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UndoMark {
    first: Option<(OriginIx, u64)>,
    records: usize,
    keys: usize,
    tombstones: usize,
}

/// The earlier entries of a slot.
#[derive(Debug)]
enum SavedSlot {
    String(InlineVec<Entry>),
    Field {
        name: Blob,
        entries: InlineVec<Entry>,
    },
    Member(Blob, Tags),
    Element(ElementKey, Option<Element>),
    Expiry(InlineVec<ExpiryEntry>),
}

/// Saves slots of one key.
struct KeySaver<'a> {
    log: &'a mut UndoLog,
    key: Range<usize>,
    state: Option<&'a KeyState>,
}

impl UndoLog {
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.first.is_some()
    }

    pub(crate) fn depth(&self) -> usize {
        self.depth
    }

    /// Ends the innermost transaction. Its records are kept for an outer one.
    fn close(&mut self, mark: UndoMark) {
        self.first = mark.first;
        self.depth -= 1;
        if !self.is_open() {
            self.records.clear();
            self.records.shrink_to(IDLE_CAPACITY);
            self.keys.clear();
            self.keys.shrink_to(IDLE_CAPACITY);
        }
    }
}

impl Keyspace {
    /// Starts to record. The transaction's operations are those of `origin` from `seq` on.
    pub(crate) fn open_undo_log(&mut self, origin: OriginIx, seq: u64) -> UndoMark {
        self.undo.depth += 1;
        UndoMark {
            first: self.undo.first.replace((origin, seq)),
            records: self.undo.records.len(),
            keys: self.undo.keys.len(),
            tombstones: self.tombstones.open_undo_log(),
        }
    }

    /// Ends a transaction, and keeps its changes.
    pub(crate) fn keep_changes(&mut self, mark: UndoMark) {
        self.undo.close(mark);
        if !self.undo.is_open() {
            self.tombstones.discard_undo_log();
        }
    }

    /// Ends a transaction, and reverts its changes. Watchers must be notified afterwards.
    pub(crate) fn roll_back(&mut self, mark: UndoMark, authors: &Authors) {
        let mut log = std::mem::take(&mut self.undo);
        for (key, saved) in &log.records[mark.records..] {
            let key = &log.keys[key.clone()];
            if self.watches.covers(key) {
                self.watches
                    .touch(&self.keys, key, saved.watched_slot(), authors);
            }
        }
        let seed = self.seed;
        for (key, saved) in log.records.drain(mark.records..).rev() {
            let key = &log.keys[key];
            self.update(key, authors, |state, ledger, _| {
                saved.restore(key, state, seed, ledger);
            });
        }
        log.keys.truncate(mark.keys);
        self.undo = log;
        self.tombstones.roll_back(mark.tombstones);
        self.keep_changes(mark);
    }

    /// Saves the slots that an operation may change. `first` identifies the first element that it
    /// pushes. The end of a session saves its locations individually instead.
    pub(super) fn save_for(&mut self, action: &Action<'_>, first: impl FnOnce(i64) -> ElementKey) {
        let Some(key) = action.key() else {
            return;
        };
        let mut saver = self.saver(key);
        match action {
            Action::Set { .. } | Action::Del { .. } => saver.whole_key(),
            Action::Sadd { members, .. } | Action::Srem { members, .. } => {
                members.0.iter().for_each(|member| saver.member(member.0));
            }
            Action::Hset { pairs, .. } => {
                pairs
                    .0
                    .iter()
                    .step_by(2)
                    .for_each(|field| saver.field(field.0));
            }
            Action::Hdel { fields, .. } => fields.0.iter().for_each(|field| saver.field(field.0)),
            Action::Incr {
                field: Some(field), ..
            } => saver.field(field.0),
            Action::Incr { field: None, .. } => saver.string(),
            Action::Expire { .. } => {
                // It adds no string. Restoring an empty one would look to watchers like a change of
                // type, for which they compare the whole key.
                if saver.state.is_some_and(|state| !state.string().is_empty()) {
                    saver.string();
                }
                saver.expiry();
            }
            Action::Push {
                position, values, ..
            } => {
                let first = first(*position);
                for index in 0..values.0.len() as u32 {
                    saver.push(SavedSlot::Element(ElementKey { index, ..first }, None));
                }
            }
            Action::Pop { element, .. } => saver.element(element),
            Action::EndSession { .. } | Action::ResultsAcked { .. } => {}
        }
    }

    /// Saves elements that are removed without [`apply`](Self::apply).
    pub(crate) fn save_elements(&mut self, key: &[u8], names: &[ElementKey]) {
        if self.undo.is_open() {
            let mut saver = self.saver(key);
            for name in names {
                saver.element(name);
            }
        }
    }

    pub(super) fn save_location(&mut self, (key, slot): &(Blob, OwnedSlot)) {
        let mut saver = self.saver(key);
        match slot {
            OwnedSlot::String => saver.string(),
            OwnedSlot::Member(member) => saver.member(member),
            OwnedSlot::Field(field) => saver.field(field),
            OwnedSlot::Element(name) => saver.element(name),
        }
    }

    fn saver(&mut self, key: &[u8]) -> KeySaver<'_> {
        let start = self.undo.keys.len();
        self.undo.keys.extend_from_slice(key);
        KeySaver {
            key: start..self.undo.keys.len(),
            log: &mut self.undo,
            state: self.keys.lookup_for_write(key),
        }
    }
}

impl KeySaver<'_> {
    fn push(&mut self, saved: SavedSlot) {
        self.log.records.push((self.key.clone(), saved));
    }

    fn whole_key(&mut self) {
        self.string();
        let Some(state) = self.state else {
            return;
        };
        for (name, register) in state.hash().into_iter().flat_map(|it| it.registers.iter()) {
            self.stored_field(name.clone(), Some(register));
        }
        for (member, tags) in state.set().into_iter().flat_map(|set| set.entries.iter()) {
            self.push(SavedSlot::Member(member.clone(), tags.clone()));
        }
        for (name, element) in state.list().into_iter().flat_map(|list| &list.elements) {
            self.push(SavedSlot::Element(*name, Some(element.clone())));
        }
        if !state.expiry().is_empty() {
            self.expiry();
        }
    }

    fn string(&mut self) {
        if let Some(entries) = self.unsaved_entries(self.state.map(KeyState::string)) {
            self.push(SavedSlot::String(entries));
        }
    }

    fn field(&mut self, name: &[u8]) {
        let register = self.state.and_then(|state| state.register(Some(name)));
        self.stored_field(name.into(), register);
    }

    fn stored_field(&mut self, name: Blob, register: Option<&Register>) {
        if let Some(entries) = self.unsaved_entries(register) {
            self.push(SavedSlot::Field { name, entries });
        }
    }

    /// A copy of a register's entries, unless the transaction has written one of them. An earlier
    /// record then restores the register, and the intermediate values need not be kept alive.
    fn unsaved_entries(&self, register: Option<&Register>) -> Option<InlineVec<Entry>> {
        let (origin, first) = self.log.first?;
        let mut copy = InlineVec::default();
        for entry in register.into_iter().flat_map(|it| it.entries.iter()) {
            if entry.tag.origin == origin && entry.tag.seq >= first {
                return None;
            }
            copy.push(entry.clone());
        }
        Some(copy)
    }

    fn member(&mut self, member: &[u8]) {
        let tags = self
            .state
            .and_then(|state| state.set()?.entries.get(member));
        self.push(SavedSlot::Member(
            member.into(),
            tags.cloned().unwrap_or_default(),
        ));
    }

    fn element(&mut self, name: &ElementKey) {
        let element = self
            .state
            .and_then(|state| state.list()?.elements.get(name));
        self.push(SavedSlot::Element(*name, element.cloned()));
    }

    fn expiry(&mut self) {
        let mut copy = InlineVec::default();
        let entries = self.state.map_or_default(KeyState::expiry);
        for entry in entries {
            copy.push(*entry);
        }
        self.push(SavedSlot::Expiry(copy));
    }
}

impl SavedSlot {
    fn watched_slot(&self) -> Option<WatchedSlot> {
        match self {
            Self::String(_) => Some(WatchedSlot::String),
            Self::Field { name, .. } => Some(WatchedSlot::Field(name.clone())),
            Self::Member(member, _) => Some(WatchedSlot::Member(member.clone())),
            Self::Element(name, _) => Some(WatchedSlot::Element(*name)),
            Self::Expiry(_) => None,
        }
    }

    fn restore(self, key: &[u8], state: &mut KeyState, seed: u64, ledger: &mut Ledger) {
        let all = |_: &Tag| true;
        let mut restore_register = |field: Option<&[u8]>, entries: &[Entry]| {
            state.update_register(field, seed, |field, register| {
                let mut context = RegisterContext {
                    key,
                    field,
                    ledger,
                    tombstones: None,
                };
                register.drop_entries(all, &mut context);
                for entry in entries {
                    context.entry_added(entry, register.entries.is_empty());
                    register.entries.push(entry.clone());
                }
            });
        };
        match self {
            Self::String(entries) => restore_register(None, &entries),
            Self::Field { name, entries } => restore_register(Some(&name), &entries),
            Self::Member(member, tags) => {
                let set = state.set_or_insert(seed);
                set.drop_member(key, &member, all, ledger);
                tags.iter()
                    .for_each(|tag| set.add(key, &member, *tag, ledger));
            }
            Self::Element(name, Some(element)) => {
                state.list_or_insert().add(key, name, element, ledger);
            }
            Self::Element(name, None) => state.list_or_insert().remove(key, &name, ledger),
            Self::Expiry(entries) => {
                state.drop_expiry(key, |_| true, ledger);
                for entry in entries.iter() {
                    ledger.entry_added(key, Slot::Expiry, &entry.tag, 0);
                    state.expiry_mut().push(*entry);
                }
            }
        }
    }
}
