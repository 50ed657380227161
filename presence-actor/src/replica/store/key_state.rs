//! The contents of one key: its entries of each type, and its expiry.
//!
//! A key usually has one type. If two nodes write different types concurrently, both are kept and
//! only one is visible, because the hidden one may be all that survives later removals.

use std::any::Any;
use std::sync::Arc;

use headcount_cluster::{Hlc, Origin};
use parking_lot::Mutex;

use super::accounting::ledger::{Ledger, Slot};
use super::accounting::owner_counts::OwnerCounts;
use super::authors::Authors;
use super::containers::counter_tombstones::CounterTombstones;
use super::containers::list::List;
use super::containers::register::{Register, RegisterContext};
use super::containers::set::Members;
use crate::collections::blob::Blob;
use crate::collections::inline_vec::InlineVec;
use crate::collections::segmented_map::SegmentedMap;
use crate::crdts::deadline::{self, Deadline, ExpiryEntry};
use crate::crdts::{Erasure, register, set};
use crate::types::reply::{STREAM_TYPE_NAME, Type};

/// A hash's fields.
#[derive(Debug)]
pub(crate) struct Fields {
    /// Entries are added and removed through [`update`](Self::update), which keeps `counts` up to
    /// date.
    pub(crate) registers: SegmentedMap<Register>,
    counts: OwnerCounts,
    /// A cached value derived from the entries, with the [`Authors::visibility_version`] at which
    /// it was computed. Every path to a `&mut Fields` clears it.
    cache: Mutex<Option<(u32, Arc<dyn Any + Send + Sync>)>>,
}

impl Fields {
    /// Creates an empty hash that hashes field names with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            registers: SegmentedMap::new(seed),
            counts: OwnerCounts::default(),
            cache: Mutex::default(),
        }
    }

    /// A cached value that readers share until the visible fields change.
    pub(crate) fn cache<T: Any + Default + Send + Sync>(&self, authors: &Authors) -> Arc<T> {
        let mut cache = self.cache.lock();
        let same = cache
            .take()
            .filter(|(version, _)| *version == authors.visibility_version());
        let value: Arc<T> = same
            .and_then(|(_, value)| value.downcast().ok())
            .unwrap_or_default();
        *cache = Some((authors.visibility_version(), Arc::clone(&value) as _));
        value
    }

    pub(crate) fn invalidate_cache(&mut self) -> &mut Self {
        *self.cache.get_mut() = None;
        self
    }

    /// How many fields readers see.
    pub(crate) fn len(&self, authors: &Authors) -> usize {
        let scan = || {
            self.registers
                .values()
                .filter(|register| register.view(authors).is_some())
                .count()
        };
        self.counts
            .visible_count(self.registers.len(), authors, scan)
    }

    /// How many fields [`len`](Self::len) visits.
    pub(crate) fn cost_of_len(&self, authors: &Authors) -> usize {
        usize::from(self.counts.needs_scan(authors)) * self.registers.len()
    }

    /// Changes the entries of a field, which `update` receives with the stored name. The field is
    /// stored for as long as it has any.
    pub(crate) fn update(&mut self, field: &[u8], update: impl FnOnce(&Blob, &mut Register)) {
        let (name, register) = self
            .registers
            .entry_or_insert_with(field, Register::default);
        let before = self.counts.owners(register.tags());
        update(name, register);
        self.counts
            .replace(&before, self.counts.owners(register.tags()));
        if register.is_empty() {
            self.registers.remove(field);
        } else if self.counts.needs_recount(self.registers.len()) {
            self.recount();
        }
    }

    /// As [`update`](Self::update), for all fields.
    fn update_all(&mut self, mut update: impl FnMut(&Blob, &mut Register)) {
        self.registers.retain(|field, register| {
            update(field, register);
            !register.is_empty()
        });
        self.recount();
    }

    fn recount(&mut self) {
        self.counts = OwnerCounts::of(
            self.registers.len(),
            self.registers.values().map(Register::tags),
        );
    }
}

/// One key's entries.
#[derive(Debug)]
pub(crate) enum KeyState {
    String(Register),
    Set(Box<Members>),
    Hash(Box<Fields>),
    List(Box<List>),
    /// Various types, or a deadline, which few keys have.
    Composite(Box<Composite>),
}

#[derive(Debug, Default)]
pub(crate) struct Composite {
    string: Register,
    set: Option<Box<Members>>,
    hash: Option<Box<Fields>>,
    list: Option<Box<List>>,
    expiry: InlineVec<ExpiryEntry>,
}

static EMPTY_REGISTER: Register = Register::EMPTY;

impl Default for KeyState {
    fn default() -> Self {
        Self::String(Register::default())
    }
}

/// What is stored of each type.
impl KeyState {
    pub(crate) fn string(&self) -> &Register {
        match self {
            Self::String(string) => string,
            Self::Composite(composite) => &composite.string,
            Self::Set(_) | Self::Hash(_) | Self::List(_) => &EMPTY_REGISTER,
        }
    }

    pub(crate) fn set(&self) -> Option<&Members> {
        match self {
            Self::Set(set) => Some(set),
            Self::Composite(composite) => composite.set.as_deref(),
            Self::String(_) | Self::Hash(_) | Self::List(_) => None,
        }
    }

    pub(crate) fn hash(&self) -> Option<&Fields> {
        match self {
            Self::Hash(hash) => Some(hash),
            Self::Composite(composite) => composite.hash.as_deref(),
            Self::String(_) | Self::Set(_) | Self::List(_) => None,
        }
    }

    pub(crate) fn list(&self) -> Option<&List> {
        match self {
            Self::List(list) => Some(list),
            Self::Composite(composite) => composite.list.as_deref(),
            Self::String(_) | Self::Set(_) | Self::Hash(_) => None,
        }
    }

    /// The entries of a field, or of the string.
    pub(crate) fn register(&self, field: Option<&[u8]>) -> Option<&Register> {
        match field {
            None => Some(self.string()),
            Some(field) => self.hash()?.registers.get(field),
        }
    }

    /// The registers of all fields, and of the string.
    pub(crate) fn registers(&self) -> impl Iterator<Item = &Register> {
        let fields = self.hash().into_iter().flat_map(|it| it.registers.values());
        fields.chain([self.string()])
    }

    pub(crate) fn expiry(&self) -> &[ExpiryEntry] {
        match self {
            Self::Composite(composite) => &composite.expiry,
            Self::String(_) | Self::Set(_) | Self::Hash(_) | Self::List(_) => &[],
        }
    }

    /// Mutable access to the string. Call [`compact`](Self::compact) afterwards.
    pub(crate) fn string_mut(&mut self) -> &mut Register {
        match self {
            Self::String(string) => string,
            Self::Set(_) | Self::Hash(_) | Self::List(_) | Self::Composite(_) => {
                &mut self.composite_mut().string
            }
        }
    }

    pub(crate) fn set_mut(&mut self) -> Option<&mut Members> {
        match self {
            Self::Set(set) => Some(set),
            Self::Composite(composite) => composite.set.as_deref_mut(),
            Self::String(_) | Self::Hash(_) | Self::List(_) => None,
        }
    }

    pub(crate) fn hash_mut(&mut self) -> Option<&mut Fields> {
        match self {
            Self::Hash(hash) => Some(hash.invalidate_cache()),
            Self::Composite(composite) => {
                composite.hash.as_deref_mut().map(Fields::invalidate_cache)
            }
            Self::String(_) | Self::Set(_) | Self::List(_) => None,
        }
    }

    pub(crate) fn list_mut(&mut self) -> Option<&mut List> {
        match self {
            Self::List(list) => Some(list),
            Self::Composite(composite) => composite.list.as_deref_mut(),
            Self::String(_) | Self::Set(_) | Self::Hash(_) => None,
        }
    }

    pub(crate) fn expiry_mut(&mut self) -> &mut InlineVec<ExpiryEntry> {
        &mut self.composite_mut().expiry
    }

    /// Returns the set, creating it with `seed` if there is none.
    pub(crate) fn set_or_insert(&mut self, seed: u64) -> &mut Members {
        let make = || Box::new(Members::new(seed));
        if self.is_vacant() {
            *self = Self::Set(make());
        }
        match self {
            Self::Set(set) => set,
            Self::String(_) | Self::Hash(_) | Self::List(_) | Self::Composite(_) => {
                self.composite_mut().set.get_or_insert_with(make)
            }
        }
    }

    pub(crate) fn hash_or_insert(&mut self, seed: u64) -> &mut Fields {
        let make = || Box::new(Fields::new(seed));
        if self.is_vacant() {
            *self = Self::Hash(make());
        }
        match self {
            Self::Hash(hash) => hash.invalidate_cache(),
            Self::String(_) | Self::Set(_) | Self::List(_) | Self::Composite(_) => self
                .composite_mut()
                .hash
                .get_or_insert_with(make)
                .invalidate_cache(),
        }
    }

    /// Changes the entries of a field, or of the string. A hash is created with `seed` if needed.
    pub(crate) fn update_register(
        &mut self,
        field: Option<&[u8]>,
        seed: u64,
        update: impl FnOnce(Option<&Blob>, &mut Register),
    ) {
        match field {
            None => update(None, self.string_mut()),
            Some(field) => self
                .hash_or_insert(seed)
                .update(field, |field, register| update(Some(field), register)),
        }
    }

    pub(crate) fn list_or_insert(&mut self) -> &mut List {
        if self.is_vacant() {
            *self = Self::List(Box::default());
        }
        match self {
            Self::List(list) => list,
            Self::String(_) | Self::Set(_) | Self::Hash(_) | Self::Composite(_) => {
                self.composite_mut().list.get_or_insert_default()
            }
        }
    }

    /// Whether it is a string without entries, which any type may replace.
    fn is_vacant(&self) -> bool {
        matches!(self, Self::String(string) if string.is_empty())
    }

    /// Converts to the representation that can hold every type.
    fn composite_mut(&mut self) -> &mut Composite {
        if !matches!(self, Self::Composite(_)) {
            let mut composite = Box::<Composite>::default();
            match std::mem::take(self) {
                Self::String(string) => composite.string = string,
                Self::Set(set) => composite.set = Some(set),
                Self::Hash(hash) => composite.hash = Some(hash),
                Self::List(list) => composite.list = Some(list),
                Self::Composite(_) => {}
            }
            *self = Self::Composite(composite);
        }
        match self {
            Self::Composite(composite) => composite,
            Self::String(_) | Self::Set(_) | Self::Hash(_) | Self::List(_) => {
                unreachable!("the value was just converted to `Various`")
            }
        }
    }
}

impl KeyState {
    /// Whether nothing is stored, expiry entries included.
    pub(crate) fn is_empty(&self) -> bool {
        self.has_no_data() && self.expiry().is_empty()
    }

    /// Whether nothing but expiry entries is stored.
    pub(crate) fn has_no_data(&self) -> bool {
        match self {
            Self::String(string) => string.is_empty(),
            Self::Set(_) | Self::Hash(_) | Self::List(_) => false,
            Self::Composite(composite) => composite.type_count() == 0,
        }
    }

    /// How many members, fields and elements are stored, hidden ones included.
    pub(crate) fn stored_items(&self) -> usize {
        self.set().map_or(0, |set| set.entries.len())
            + self.hash().map_or(0, |hash| hash.registers.len())
            + self.list().map_or(0, |list| list.elements.len())
    }

    /// Whether a deadline is stored for data that is gone.
    pub(crate) fn is_orphan(&self) -> bool {
        self.has_no_data() && !self.expiry().is_empty()
    }

    /// Whether entries of another type than this are stored.
    pub(crate) fn has_other_type(&self, key_type: Type) -> bool {
        (key_type != Type::String && !self.string().is_empty())
            || (key_type != Type::Set && self.set().is_some())
            || (key_type != Type::Hash && self.hash().is_some())
            || (key_type != Type::List && self.list().is_some())
    }

    /// Whether entries of more than one type are stored.
    pub(crate) fn is_mixed(&self) -> bool {
        matches!(self, Self::Composite(composite) if composite.type_count() > 1)
    }

    /// The type that readers see; `None` when they see no such key.
    #[inline]
    pub(crate) fn visible_type(&self, authors: &Authors) -> Option<Type> {
        if let Self::String(string) = self {
            return string.view(authors).map(|_| Type::String);
        }
        if self.is_mixed() {
            return self.winning_type(authors);
        }
        if let Some(set) = self.set() {
            return (set.len(authors) > 0).then_some(Type::Set);
        }
        if let Some(hash) = self.hash() {
            return (hash.len(authors) > 0).then_some(Type::Hash);
        }
        if let Some(list) = self.list() {
            return (list.len(authors) > 0).then_some(Type::List);
        }
        self.string().view(authors).map(|_| Type::String)
    }

    /// Whether a key of this [visible type](Self::visible_type) is a stream.
    pub(crate) fn is_stream(&self, visible: Type) -> bool {
        visible == Type::List && self.list().is_some_and(List::is_stream)
    }

    /// What `TYPE` returns for a key of this [visible type](Self::visible_type).
    pub(crate) fn type_name(&self, visible: Type) -> &'static str {
        if self.is_stream(visible) {
            STREAM_TYPE_NAME
        } else {
            visible.name()
        }
    }

    /// A string written by `SET` wins: `SET` replaces any type, and later writes of another type
    /// would fail, so every serial order ends with it. Otherwise the latest write decides.
    fn winning_type(&self, authors: &Authors) -> Option<Type> {
        if self
            .string()
            .winner(authors, |tag| authors.is_visible(tag))
            .is_some()
        {
            return Some(Type::String);
        }
        let hash = self
            .hash()
            .into_iter()
            .flat_map(|hash| hash.registers.values())
            .filter_map(|field| field.newest(authors))
            .max();
        let newest: [(Option<(Hlc, Origin)>, Type); 4] = [
            (self.string().newest(authors), Type::String),
            (self.set().and_then(|set| set.newest(authors)), Type::Set),
            (hash, Type::Hash),
            (
                self.list().and_then(|list| list.newest(authors)),
                Type::List,
            ),
        ];
        newest
            .into_iter()
            .filter_map(|(newest, key_type)| Some((newest?, key_type)))
            .max()
            .map(|(_, key_type)| key_type)
    }

    /// The deadline in force, hidden entries included.
    pub(crate) fn deadline(&self, authors: &Authors) -> Option<Deadline> {
        let string = match self {
            Self::Set(_) | Self::Hash(_) | Self::List(_) => return None,
            Self::String(string) => string,
            Self::Composite(composite) => &composite.string,
        };
        deadline::resolve(string.expiry(authors), || self.expiry())
    }

    /// The tags of all entries.
    pub(crate) fn tags(&self) -> impl Iterator<Item = crate::format::dot::Tag> {
        let fields = self
            .hash()
            .into_iter()
            .flat_map(|hash| hash.registers.values())
            .flat_map(|field| field.entries.iter());
        let members = self
            .set()
            .into_iter()
            .flat_map(|set| set.entries.values())
            .flat_map(|tags| tags.iter());
        let elements = self
            .list()
            .into_iter()
            .flat_map(|list| &list.elements)
            .map(|(key, element)| element.tag(key));
        let entries = self
            .string()
            .entries
            .iter()
            .chain(fields)
            .map(|entry| entry.tag);
        entries
            .chain(members.copied())
            .chain(elements)
            .chain(self.expiry().iter().map(|entry| entry.tag))
    }

    /// The dots of the operations that created the entries. A contribution's tag is that of its last
    /// increment, so its first one is added.
    pub(crate) fn first_writes(&self) -> impl Iterator<Item = (crate::format::dot::OriginIx, u64)> {
        let fields = self.hash().into_iter().flat_map(|it| it.registers.values());
        let entries = (fields.chain([self.string()])).flat_map(|register| register.entries.iter());
        let epochs = entries.filter_map(|it| Some((it.tag.origin, it.contribution()?.epoch)));
        self.tags().map(|tag| (tag.origin, tag.seq)).chain(epochs)
    }

    /// Removes what was observed of the whole key.
    pub(crate) fn erase_all(
        &mut self,
        key: &[u8],
        erase: &Erasure<'_>,
        ledger: &mut Ledger,
        mut tombstones: Option<&mut CounterTombstones>,
    ) {
        self.erase_all_except_string(key, erase, ledger, tombstones.as_deref_mut());
        if !self.string().is_empty() {
            register::erase(
                &mut self.string_mut().entries,
                erase,
                &mut RegisterContext {
                    key,
                    field: None,
                    ledger,
                    tombstones,
                },
            );
        }
        self.compact();
    }

    /// Removes what was observed of the key, except of its string.
    pub(crate) fn erase_all_except_string(
        &mut self,
        key: &[u8],
        erase: &Erasure<'_>,
        ledger: &mut Ledger,
        mut tombstones: Option<&mut CounterTombstones>,
    ) {
        if matches!(self, Self::String(_)) {
            return;
        }
        if let Some(set) = self.set_mut() {
            set.drop_entries(key, |_, tag| set::removes(erase, tag), ledger);
        }
        if let Some(hash) = self.hash_mut() {
            hash.update_all(|field, register| {
                let tombstones = tombstones.as_deref_mut();
                register::erase(
                    &mut register.entries,
                    erase,
                    &mut RegisterContext {
                        key,
                        field: Some(field),
                        ledger,
                        tombstones,
                    },
                );
            });
        }
        if let Some(list) = self.list_mut() {
            list.drop_entries(key, |_, tag| set::removes(erase, tag), ledger);
        }
        self.drop_expiry(key, |entry| set::removes(erase, &entry.tag), ledger);
        self.compact();
    }

    /// Removes the expiry entries that match `should_remove`.
    pub(crate) fn drop_expiry(
        &mut self,
        key: &[u8],
        should_remove: impl Fn(&ExpiryEntry) -> bool,
        ledger: &mut Ledger,
    ) {
        if self.expiry().is_empty() {
            return;
        }
        self.expiry_mut().retain(|entry| {
            let keep = !should_remove(entry);
            if !keep {
                ledger.entry_removed(key, Slot::Expiry, &entry.tag, 0);
            }
            keep
        });
    }

    /// Marks the expiry of the observed values as superseded by an expiry entry.
    pub(crate) fn supersede_value_expiry(
        &mut self,
        key: &[u8],
        erase: &Erasure<'_>,
        ledger: &mut Ledger,
    ) {
        if self.string().is_empty() {
            return;
        }
        let mut context = RegisterContext {
            key,
            field: None,
            ledger,
            tombstones: None,
        };
        let entries = &mut self.string_mut().entries;
        register::supersede_expiry(entries, |tag| set::removes(erase, tag), &mut context);
    }

    /// Frees empty containers, and returns to a single-type representation if only one type is
    /// left.
    pub(crate) fn compact(&mut self) {
        let empty = match self {
            Self::String(_) => false,
            Self::Set(set) => set.is_empty(),
            Self::Hash(hash) => hash.registers.is_empty(),
            Self::List(list) => list.is_empty(),
            Self::Composite(composite) => {
                if let Some(one) = composite.compact() {
                    *self = one;
                }
                return;
            }
        };
        if empty {
            *self = Self::default();
        }
    }
}

impl Composite {
    /// The number of types that have entries.
    fn type_count(&self) -> usize {
        let stored = [
            !self.string.is_empty(),
            self.set.is_some(),
            self.hash.is_some(),
            self.list.is_some(),
        ];
        stored.into_iter().filter(|stored| *stored).count()
    }

    /// Frees empty containers. Returns the remainder if it fits a single-type representation.
    fn compact(&mut self) -> Option<KeyState> {
        self.set.take_if(|set| set.is_empty());
        self.hash.take_if(|hash| hash.registers.is_empty());
        self.list.take_if(|list| list.is_empty());
        let Self {
            string,
            set,
            hash,
            list,
            expiry,
        } = self;
        match (
            string.is_empty(),
            set.is_none(),
            hash.is_none(),
            list.is_none(),
            expiry.is_empty(),
        ) {
            (_, true, true, true, true) => Some(KeyState::String(std::mem::take(string))),
            (true, _, true, true, true) => set.take().map(KeyState::Set),
            (true, true, _, true, true) => hash.take().map(KeyState::Hash),
            (true, true, true, _, true) => list.take().map(KeyState::List),
            (..) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_state_is_the_size_of_a_register() {
        assert_eq!(size_of::<KeyState>(), size_of::<Register>());
    }
}
