//! An ordered map that is a sorted vector while it is small.
//!
//! A `BTreeMap` allocates room for eleven entries at once, which is 720 bytes for a list of one
//! element. Invariant: at most one of the two representations holds entries.

use std::collections::{BTreeMap, btree_map};
use std::iter::{Chain, Map};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::Range;
use std::slice;

use crate::collections::work::{self, Counted};

/// The most entries in the vector. Small in tests, so that all simulations exercise both
/// representations.
const MAX_SMALL: usize = if cfg!(test) { 4 } else { 64 };

#[derive(Debug)]
pub(crate) struct SmallMap<K, V> {
    small: Vec<(K, V)>,
    /// Boxed, because most maps never need it, and a node has some for each topic.
    #[allow(clippy::box_collection)]
    large: Option<Box<BTreeMap<K, V>>>,
}

type Split<K, V> = fn(&(K, V)) -> (&K, &V);
pub(crate) type Iter<'a, K, V> =
    Counted<Chain<Map<slice::Iter<'a, (K, V)>, Split<K, V>>, btree_map::Iter<'a, K, V>>>;

impl<K: Ord, V> SmallMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.small.len() + self.large().len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.search(key).map_or_else(
            |_| self.large().get(key),
            |index| Some(&self.small[index].1),
        )
    }

    pub(crate) fn first_key_value(&self) -> Option<(&K, &V)> {
        self.small
            .first()
            .map(split)
            .or_else(|| self.large().first_key_value())
    }

    pub(crate) fn last_key_value(&self) -> Option<(&K, &V)> {
        self.small
            .last()
            .map(split)
            .or_else(|| self.large().last_key_value())
    }

    pub(crate) fn iter(&self) -> Iter<'_, K, V> {
        let small = self.small.iter().map(split as Split<K, V>);
        work::counted(small.chain(self.large()))
    }

    /// The entries after `key`, or all entries for `None`.
    pub(crate) fn after(&self, key: Option<K>) -> impl Iterator<Item = (&K, &V)>
    where
        K: Copy,
    {
        let start = self.small.partition_point(|(known, _)| Some(*known) <= key);
        let large = self
            .large()
            .range((key.map_or(Unbounded, Excluded), Unbounded));
        work::counted(self.small[start..].iter().map(split).chain(large))
    }

    /// The entries from `key` on.
    pub(crate) fn starting_at(&self, key: &K) -> impl Iterator<Item = (&K, &V)> + use<'_, K, V> {
        let start = self.small.partition_point(|(known, _)| known < key);
        let small = self.small[start..].iter().map(split);
        work::counted(small.chain(self.large().range(key..)))
    }

    /// The entries in a range of keys, which may be inverted.
    pub(crate) fn range(&self, keys: Range<K>) -> impl DoubleEndedIterator<Item = (&K, &V)>
    where
        K: Copy,
    {
        let keys = keys.start..keys.end.max(keys.start);
        let index = |key: K| self.small.partition_point(|(known, _)| *known < key);
        let small = &self.small[index(keys.start)..index(keys.end)];
        work::counted(small.iter().map(split).chain(self.large().range(keys)))
    }

    /// Adds an entry unless its key exists. Returns whether it did.
    pub(crate) fn insert_new(&mut self, key: K, value: V) -> bool {
        if self.small.len() == MAX_SMALL {
            let entries = std::mem::take(&mut self.small).into_iter();
            self.large = Some(Box::new(entries.collect()));
        }
        if let Some(large) = &mut self.large {
            let btree_map::Entry::Vacant(vacant) = large.entry(key) else {
                return false;
            };
            vacant.insert(value);
            return true;
        }
        let Err(index) = self.search(&key) else {
            return false;
        };
        if self.small.len() == self.small.capacity() {
            self.small.reserve_exact(self.small.len() / 2 + 1);
        }
        self.small.insert(index, (key, value));
        true
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let value = match self.search(key) {
            Ok(index) => self.small.remove(index).1,
            Err(_) => self.large.as_mut()?.remove(key)?,
        };
        self.shrink();
        Some(value)
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        work::visit(self.len());
        self.small.retain(|(key, value)| keep(key, value));
        if let Some(large) = &mut self.large {
            large.retain(|key, value| keep(key, value));
        }
        self.shrink();
    }

    fn large(&self) -> &BTreeMap<K, V> {
        (self.large.as_deref()).unwrap_or(const { &BTreeMap::new() })
    }

    fn search(&self, key: &K) -> Result<usize, usize> {
        work::visit(1);
        self.small.binary_search_by(|(known, _)| known.cmp(key))
    }

    /// Frees unused memory. The thresholds are apart from those for growing, so that a queue of
    /// steady length does not reallocate.
    fn shrink(&mut self) {
        if let Some(large) = self.large.take_if(|it| it.len() <= MAX_SMALL / 2) {
            self.small = large.into_iter().collect();
        } else if self.small.capacity() > 2 * self.small.len() + 1 {
            self.small.shrink_to(self.small.len() + 1);
        }
    }
}

fn split<K, V>((key, value): &(K, V)) -> (&K, &V) {
    (key, value)
}

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self {
            small: Vec::new(),
            large: None,
        }
    }
}

impl<'a, K: Ord, V> IntoIterator for &'a SmallMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_a_btree_map(steps in prop::collection::vec((0..9_u8, 0..10_u8), 0..100)) {
            let mut map = SmallMap::default();
            let mut model = BTreeMap::new();
            for (value, (action, key)) in steps.into_iter().enumerate() {
                match action {
                    0..4 => prop_assert_eq!(map.insert_new(key, value), *model.entry(key).or_insert(value) == value),
                    4..8 => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                    _ => {
                        map.retain(|known, _| *known < key);
                        model.retain(|known, _| *known < key);
                    }
                }
                prop_assert!(map.iter().eq(&model) && map.iter().rev().eq(model.iter().rev()));
                prop_assert!(map.after(None).eq(&model) && map.after(Some(key)).eq(model.range(key + 1..)));
                prop_assert!(map.starting_at(&key).eq(model.range(key..)));
                prop_assert!(map.range(3..key).eq(model.range(3..key.max(3))));
                prop_assert_eq!((map.len(), map.get(&key)), (model.len(), model.get(&key)));
                prop_assert_eq!(map.first_key_value(), model.first_key_value());
                prop_assert_eq!(map.last_key_value(), model.last_key_value());
                prop_assert!(map.small.capacity() <= (2 * map.len() + 1).max(4));
            }
        }
    }
}
