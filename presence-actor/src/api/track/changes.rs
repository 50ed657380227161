//! The difference between two states of a map, which can be merged with the differences after it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

/// Which values may have changed since the last refresh.
#[derive(Debug)]
pub(crate) enum Outdated {
    /// Any of them.
    All,
    /// Those with these names.
    Names(BTreeSet<Bytes>),
}

#[derive(Debug)]
pub(super) struct Changes<V>(pub(super) BTreeMap<Bytes, Change<V>>);

#[derive(Debug, Clone)]
pub(super) struct Change<V> {
    pub(super) old: Option<V>,
    pub(super) new: Option<V>,
}

impl<V: Clone + PartialEq> Changes<V> {
    /// Gives each changed name in `map` its value in `current`, and returns what that changed.
    pub(super) fn apply(
        map: &mut BTreeMap<Bytes, V>,
        outdated: Outdated,
        mut current: BTreeMap<Bytes, V>,
    ) -> Self {
        if map.is_empty() {
            let arrival = |new: &V| Change {
                old: None,
                new: Some(new.clone()),
            };
            *map = current;
            return Self(
                map.iter()
                    .map(|(name, it)| (name.clone(), arrival(it)))
                    .collect(),
            );
        }
        let names = match outdated {
            Outdated::All => map.keys().chain(current.keys()).cloned().collect(),
            Outdated::Names(names) => names,
        };
        let mut changes = Self::default();
        for name in names {
            let new = current.remove(&name);
            changes.set(map, name, new);
        }
        changes
    }

    /// Gives a name in `map` a value or none, and records that if it is a change.
    pub(super) fn set(&mut self, map: &mut BTreeMap<Bytes, V>, name: Bytes, new: Option<V>) {
        if map.get(&name) != new.as_ref() {
            let old = match new.clone() {
                Some(new) => map.insert(name.clone(), new),
                None => map.remove(&name),
            };
            self.0.insert(name, Change { old, new });
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the changes that follow these. A change and its reversal cancel out.
    pub(super) fn extend(&mut self, later: &Self) {
        for (name, change) in &later.0 {
            match self.0.entry(name.clone()) {
                Entry::Vacant(slot) => _ = slot.insert(change.clone()),
                Entry::Occupied(earlier) if earlier.get().old == change.new => {
                    earlier.remove();
                }
                Entry::Occupied(earlier) => earlier.into_mut().new.clone_from(&change.new),
            }
        }
    }

    /// What `map` held before these changes, in no particular order.
    pub(super) fn undo<'a>(
        &'a self,
        map: &'a BTreeMap<Bytes, V>,
    ) -> impl Iterator<Item = (&'a Bytes, &'a V)> {
        let unchanged = map.iter().filter(|(name, _)| !self.0.contains_key(*name));
        let replaced = (self.0.iter()).filter_map(|(name, it)| Some((name, it.old.as_ref()?)));
        unchanged.chain(replaced)
    }
}

impl<V> Default for Changes<V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}
