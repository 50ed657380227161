//! The contents of one key: its entries of each type, and its expiry.
//!
//! A key usually has one type. If two nodes write different types concurrently, both are kept and only one is visible,
//! because the hidden one may be all that survives later removals.

use std::any::Any;
use std::sync::Arc;

use headcount_cluster::{Hlc, Origin};
use parking_lot::Mutex;

use super::authors::Authors;
use super::erase::Erase;
use super::expiry::{Deadline, ExpiryRow, in_force};
use super::ledger::{Ledger, Slot};
use super::list::List;
use super::members::Members;
use super::owner_counts::OwnerCounts;
use super::register::{Desk, Register, ValueExpiry};
use super::spent::Spent;
use crate::few::Few;
use crate::reply::Type;
use crate::rows::Rows;

/// A hash's fields.
#[derive(Debug)]
pub(crate) struct Fields {
    /// Entries are added and removed through [`change`](Self::change), which keeps `counts` up to date.
    pub(crate) rows: Rows<Register>,
    counts: OwnerCounts,
    /// A cached value derived from the entries, with the [`Authors::sight`] at which it was computed. Every path to a
    /// `&mut Fields` clears it.
    kept: Mutex<Option<(u32, Arc<dyn Any + Send + Sync>)>>,
}

impl Fields {
    /// Creates an empty hash that hashes field names with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self { rows: Rows::new(seed), counts: OwnerCounts::default(), kept: Mutex::default() }
    }

    /// A cached value that readers share until the visible fields change.
    pub(crate) fn kept<T: Any + Default + Send + Sync>(&self, authors: &Authors) -> Arc<T> {
        let mut kept = self.kept.lock();
        let same = kept.take().filter(|(sight, _)| *sight == authors.sight());
        let value: Arc<T> = same.and_then(|(_, value)| value.downcast().ok()).unwrap_or_default();
        *kept = Some((authors.sight(), Arc::clone(&value) as _));
        value
    }

    pub(crate) fn for_change(&mut self) -> &mut Self {
        *self.kept.get_mut() = None;
        self
    }

    /// How many fields readers see.
    pub(crate) fn len(&self, authors: &Authors) -> usize {
        let walk = || self.rows.values().filter(|register| register.view(authors).is_some()).count();
        self.counts.visible(self.rows.len(), authors, walk)
    }

    /// Changes the entries of a field. The field is stored for as long as it has any.
    pub(crate) fn change(&mut self, field: &[u8], change: impl FnOnce(&mut Register)) {
        let register = self.rows.get_or_insert_with(field, Register::default);
        let before = self.counts.owners(register.tags());
        change(register);
        self.counts.replace(&before, self.counts.owners(register.tags()));
        if register.is_empty() {
            self.rows.remove(field);
        } else if self.counts.is_due(self.rows.len()) {
            self.recount();
        }
    }

    /// As [`change`](Self::change), for all fields.
    fn change_all(&mut self, mut change: impl FnMut(&[u8], &mut Register)) {
        self.rows.retain(|field, register| {
            change(field, register);
            !register.is_empty()
        });
        self.recount();
    }

    fn recount(&mut self) {
        self.counts = OwnerCounts::of(self.rows.len(), self.rows.values().map(Register::tags));
    }
}

/// One key's entries.
#[derive(Debug)]
pub(crate) enum Entry {
    String(Register),
    Set(Box<Members>),
    Hash(Box<Fields>),
    List(Box<List>),
    /// Various types, or a deadline, which few keys have.
    Various(Box<Various>),
}

#[derive(Debug, Default)]
pub(crate) struct Various {
    string: Register,
    set: Option<Box<Members>>,
    hash: Option<Box<Fields>>,
    list: Option<Box<List>>,
    expiry: Few<ExpiryRow>,
}

static NO_STRING: Register = Register::EMPTY;

impl Default for Entry {
    fn default() -> Self {
        Self::String(Register::default())
    }
}

/// What is stored of each type.
impl Entry {
    pub(crate) fn string(&self) -> &Register {
        match self {
            Self::String(string) => string,
            Self::Various(various) => &various.string,
            Self::Set(_) | Self::Hash(_) | Self::List(_) => &NO_STRING,
        }
    }

    pub(crate) fn set(&self) -> Option<&Members> {
        match self {
            Self::Set(set) => Some(set),
            Self::Various(various) => various.set.as_deref(),
            Self::String(_) | Self::Hash(_) | Self::List(_) => None,
        }
    }

    pub(crate) fn hash(&self) -> Option<&Fields> {
        match self {
            Self::Hash(hash) => Some(hash),
            Self::Various(various) => various.hash.as_deref(),
            Self::String(_) | Self::Set(_) | Self::List(_) => None,
        }
    }

    pub(crate) fn list(&self) -> Option<&List> {
        match self {
            Self::List(list) => Some(list),
            Self::Various(various) => various.list.as_deref(),
            Self::String(_) | Self::Set(_) | Self::Hash(_) => None,
        }
    }

    /// The entries of a field, or of the string.
    pub(crate) fn register(&self, field: Option<&[u8]>) -> Option<&Register> {
        match field {
            None => Some(self.string()),
            Some(field) => self.hash()?.rows.get(field),
        }
    }

    pub(crate) fn expiry(&self) -> &[ExpiryRow] {
        match self {
            Self::Various(various) => &various.expiry,
            Self::String(_) | Self::Set(_) | Self::Hash(_) | Self::List(_) => &[],
        }
    }

    /// Mutable access to the string. Call [`tidy`](Self::tidy) afterwards.
    pub(crate) fn string_mut(&mut self) -> &mut Register {
        match self {
            Self::String(string) => string,
            Self::Set(_) | Self::Hash(_) | Self::List(_) | Self::Various(_) => &mut self.various().string,
        }
    }

    pub(crate) fn set_mut(&mut self) -> Option<&mut Members> {
        match self {
            Self::Set(set) => Some(set),
            Self::Various(various) => various.set.as_deref_mut(),
            Self::String(_) | Self::Hash(_) | Self::List(_) => None,
        }
    }

    pub(crate) fn hash_mut(&mut self) -> Option<&mut Fields> {
        match self {
            Self::Hash(hash) => Some(hash.for_change()),
            Self::Various(various) => various.hash.as_deref_mut().map(Fields::for_change),
            Self::String(_) | Self::Set(_) | Self::List(_) => None,
        }
    }

    pub(crate) fn list_mut(&mut self) -> Option<&mut List> {
        match self {
            Self::List(list) => Some(list),
            Self::Various(various) => various.list.as_deref_mut(),
            Self::String(_) | Self::Set(_) | Self::Hash(_) => None,
        }
    }

    pub(crate) fn expiry_mut(&mut self) -> &mut Few<ExpiryRow> {
        &mut self.various().expiry
    }

    /// Returns the set, creating it with `seed` if there is none.
    pub(crate) fn make_set(&mut self, seed: u64) -> &mut Members {
        let make = || Box::new(Members::new(seed));
        if self.is_bare() {
            *self = Self::Set(make());
        }
        match self {
            Self::Set(set) => set,
            Self::String(_) | Self::Hash(_) | Self::List(_) | Self::Various(_) => {
                self.various().set.get_or_insert_with(make)
            }
        }
    }

    pub(crate) fn make_hash(&mut self, seed: u64) -> &mut Fields {
        let make = || Box::new(Fields::new(seed));
        if self.is_bare() {
            *self = Self::Hash(make());
        }
        match self {
            Self::Hash(hash) => hash.for_change(),
            Self::String(_) | Self::Set(_) | Self::List(_) | Self::Various(_) => {
                self.various().hash.get_or_insert_with(make).for_change()
            }
        }
    }

    pub(crate) fn make_list(&mut self) -> &mut List {
        if self.is_bare() {
            *self = Self::List(Box::default());
        }
        match self {
            Self::List(list) => list,
            Self::String(_) | Self::Set(_) | Self::Hash(_) | Self::Various(_) => {
                self.various().list.get_or_insert_default()
            }
        }
    }

    /// Whether it is a string without entries, which any type may replace.
    fn is_bare(&self) -> bool {
        matches!(self, Self::String(string) if string.is_empty())
    }

    /// Converts to the representation that can hold every type.
    fn various(&mut self) -> &mut Various {
        if !matches!(self, Self::Various(_)) {
            let mut various = Box::<Various>::default();
            match std::mem::take(self) {
                Self::String(string) => various.string = string,
                Self::Set(set) => various.set = Some(set),
                Self::Hash(hash) => various.hash = Some(hash),
                Self::List(list) => various.list = Some(list),
                Self::Various(_) => {}
            }
            *self = Self::Various(various);
        }
        match self {
            Self::Various(various) => various,
            Self::String(_) | Self::Set(_) | Self::Hash(_) | Self::List(_) => {
                unreachable!("the value was just converted to `Various`")
            }
        }
    }
}

impl Entry {
    /// Whether nothing is stored, expiry entries included.
    pub(crate) fn is_empty(&self) -> bool {
        self.holds_no_data() && self.expiry().is_empty()
    }

    /// Whether nothing but expiry entries is stored.
    pub(crate) fn holds_no_data(&self) -> bool {
        match self {
            Self::String(string) => string.is_empty(),
            Self::Set(_) | Self::Hash(_) | Self::List(_) => false,
            Self::Various(various) => various.types() == 0,
        }
    }

    /// How many members, fields and elements are stored, hidden ones included.
    pub(crate) fn stored_entries(&self) -> usize {
        self.set().map_or(0, |set| set.rows.len())
            + self.hash().map_or(0, |hash| hash.rows.len())
            + self.list().map_or(0, |list| list.elements.len())
    }

    /// Whether a deadline is stored for data that is gone.
    pub(crate) fn is_orphan(&self) -> bool {
        self.holds_no_data() && !self.expiry().is_empty()
    }

    /// Whether entries of another type than this are stored.
    pub(crate) fn holds_other_than(&self, shape: Type) -> bool {
        (shape != Type::String && !self.string().is_empty())
            || (shape != Type::Set && self.set().is_some())
            || (shape != Type::Hash && self.hash().is_some())
            || (shape != Type::List && self.list().is_some())
    }

    /// Whether entries of more than one type are stored.
    pub(crate) fn is_mixed(&self) -> bool {
        matches!(self, Self::Various(various) if various.types() > 1)
    }

    /// The type that readers see; `None` when they see no such key.
    pub(crate) fn shape(&self, authors: &Authors) -> Option<Type> {
        if self.is_mixed() {
            return self.winning_shape(authors);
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

    /// A string written by `SET` wins: `SET` replaces any type, and later writes of another type would fail, so every
    /// serial order ends with it. Otherwise the latest write decides.
    fn winning_shape(&self, authors: &Authors) -> Option<Type> {
        if self.string().winner(authors, |tag| authors.sees(tag)).is_some() {
            return Some(Type::String);
        }
        let hash =
            self.hash().into_iter().flat_map(|hash| hash.rows.values()).filter_map(|field| field.newest(authors)).max();
        let newest: [(Option<(Hlc, Origin)>, Type); 4] = [
            (self.string().newest(authors), Type::String),
            (self.set().and_then(|set| set.newest(authors)), Type::Set),
            (hash, Type::Hash),
            (self.list().and_then(|list| list.newest(authors)), Type::List),
        ];
        newest.into_iter().filter_map(|(newest, shape)| Some((newest?, shape))).max().map(|(_, shape)| shape)
    }

    /// The deadline in force, hidden entries included.
    pub(crate) fn deadline(&self, authors: &Authors) -> Option<Deadline> {
        let string = match self {
            Self::Set(_) | Self::Hash(_) | Self::List(_) => return None,
            Self::String(string) => string,
            Self::Various(various) => &various.string,
        };
        match string.expiry(authors) {
            Some((set_by, ValueExpiry::At(at))) => Some(Deadline { at, set_by }),
            Some((_, ValueExpiry::Never)) => None,
            Some((_, ValueExpiry::Superseded)) | None => in_force(self.expiry()),
        }
    }

    /// The tags of all entries.
    pub(crate) fn tags(&self) -> impl Iterator<Item = crate::dot::Tag> {
        let fields = self.hash().into_iter().flat_map(|hash| hash.rows.values()).flat_map(|field| field.rows.iter());
        let members = self.set().into_iter().flat_map(|set| set.rows.values()).flat_map(|tags| tags.iter());
        let elements = self.list().into_iter().flat_map(|list| &list.elements).map(|(key, element)| element.tag(key));
        let rows = self.string().rows.iter().chain(fields).map(|row| row.tag);
        rows.chain(members.copied()).chain(elements).chain(self.expiry().iter().map(|row| row.tag))
    }

    /// Removes what was observed of the whole key.
    pub(crate) fn erase_all(
        &mut self,
        key: &[u8],
        erase: &Erase<'_>,
        ledger: &mut Ledger,
        mut spent: Option<&mut Spent>,
    ) {
        self.erase_all_but_string(key, erase, ledger, spent.as_deref_mut());
        if !self.string().is_empty() {
            self.string_mut().erase(erase, &mut Desk { key, field: None, ledger, spent });
        }
        self.tidy();
    }

    /// Removes what was observed of the key, except of its string.
    pub(crate) fn erase_all_but_string(
        &mut self,
        key: &[u8],
        erase: &Erase<'_>,
        ledger: &mut Ledger,
        mut spent: Option<&mut Spent>,
    ) {
        if matches!(self, Self::String(_)) {
            return;
        }
        if let Some(set) = self.set_mut() {
            set.drop_rows(key, |_, tag| erase.covers(tag), ledger);
        }
        if let Some(hash) = self.hash_mut() {
            hash.change_all(|field, register| {
                let spent = spent.as_deref_mut();
                register.erase(erase, &mut Desk { key, field: Some(field), ledger, spent });
            });
        }
        if let Some(list) = self.list_mut() {
            list.drop_rows(key, |_, tag| erase.covers(tag), ledger);
        }
        self.drop_expiry(key, |row| erase.covers(&row.tag), ledger);
        self.tidy();
    }

    /// Removes the expiry entries that match `should_remove`.
    pub(crate) fn drop_expiry(&mut self, key: &[u8], doomed: impl Fn(&ExpiryRow) -> bool, ledger: &mut Ledger) {
        if self.expiry().is_empty() {
            return;
        }
        self.expiry_mut().retain(|row| {
            let keep = !doomed(row);
            if !keep {
                ledger.removed(key, Slot::Expiry, &row.tag, 0);
            }
            keep
        });
    }

    /// Marks the expiry of the observed values as superseded by an expiry entry.
    pub(crate) fn supersede_value_expiry(&mut self, key: &[u8], erase: &Erase<'_>, ledger: &mut Ledger) {
        if self.string().is_empty() {
            return;
        }
        for row in self.string_mut().rows.iter_mut() {
            if erase.covers(&row.tag) {
                row.supersede_expiry(key, ledger);
            }
        }
    }

    /// Frees empty containers, and returns to a single-type representation if only one type is left.
    pub(crate) fn tidy(&mut self) {
        let empty = match self {
            Self::String(_) => false,
            Self::Set(set) => set.is_empty(),
            Self::Hash(hash) => hash.rows.is_empty(),
            Self::List(list) => list.is_empty(),
            Self::Various(various) => {
                if let Some(one) = various.tidy() {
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

impl Various {
    /// The number of types that have entries.
    fn types(&self) -> usize {
        let stored = [!self.string.is_empty(), self.set.is_some(), self.hash.is_some(), self.list.is_some()];
        stored.into_iter().filter(|stored| *stored).count()
    }

    /// Frees empty containers. Returns the remainder if it fits a single-type representation.
    fn tidy(&mut self) -> Option<Entry> {
        self.set.take_if(|set| set.is_empty());
        self.hash.take_if(|hash| hash.rows.is_empty());
        self.list.take_if(|list| list.is_empty());
        let Self { string, set, hash, list, expiry } = self;
        match (string.is_empty(), set.is_none(), hash.is_none(), list.is_none(), expiry.is_empty()) {
            (_, true, true, true, true) => Some(Entry::String(std::mem::take(string))),
            (true, _, true, true, true) => set.take().map(Entry::Set),
            (true, true, _, true, true) => hash.take().map(Entry::Hash),
            (true, true, true, _, true) => list.take().map(Entry::List),
            (..) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_state_is_the_size_of_a_register() {
        assert_eq!(size_of::<Entry>(), size_of::<Register>());
    }
}
