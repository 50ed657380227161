//! Pattern index: a map keyed by glob pattern that finds the patterns matching a topic.
//!
//! A matching topic must begin with the pattern's literal prefix, the part before its first
//! wildcard. Patterns are grouped by that prefix, and a topic is tested only against the groups
//! whose prefix it begins with. Finding them takes one lookup for each distinct prefix length,
//! regardless of the number of patterns. Patterns that begin with a wildcard share the empty prefix
//! and are tested against every topic.

use std::collections::BTreeMap;

use super::glob;
use crate::collections::blob::Blob;
use crate::collections::segmented_map::SegmentedMap;

/// Values keyed by pattern.
#[derive(Debug)]
pub(crate) struct PatternMap<V> {
    seed: u64,
    /// Keyed by prefix length, then prefix, then pattern. No inner map is empty.
    by_length: BTreeMap<usize, SegmentedMap<SegmentedMap<V>>>,
}

impl<V> PatternMap<V> {
    /// Creates an empty map that hashes with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            by_length: BTreeMap::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_length.is_empty()
    }

    pub(crate) fn get(&self, pattern: &[u8]) -> Option<&V> {
        let prefix = glob::literal_prefix(pattern);
        self.by_length.get(&prefix.len())?.get(prefix)?.get(pattern)
    }

    pub(crate) fn get_mut(&mut self, pattern: &[u8]) -> Option<&mut V> {
        let prefix = glob::literal_prefix(pattern);
        self.by_length
            .get_mut(&prefix.len())?
            .get_mut(prefix)?
            .get_mut(pattern)
    }

    /// Returns the value for a pattern, inserting the result of `make` if there is none.
    pub(crate) fn get_or_insert_with(
        &mut self,
        pattern: &[u8],
        make: impl FnOnce() -> V,
    ) -> &mut V {
        let (prefix, seed) = (glob::literal_prefix(pattern), self.seed);
        let prefixes = self
            .by_length
            .entry(prefix.len())
            .or_insert_with(|| SegmentedMap::new(seed));
        prefixes
            .get_or_insert_with(prefix, || SegmentedMap::new(seed))
            .get_or_insert_with(pattern, make)
    }

    pub(crate) fn remove(&mut self, pattern: &[u8]) {
        let prefix = glob::literal_prefix(pattern);
        let Some(prefixes) = self.by_length.get_mut(&prefix.len()) else {
            return;
        };
        let Some(group) = prefixes.get_mut(prefix) else {
            return;
        };
        group.remove(pattern);
        if group.is_empty() {
            prefixes.remove(prefix);
        }
        if prefixes.is_empty() {
            self.by_length.remove(&prefix.len());
        }
    }

    /// Retains the values for which `keep` returns true.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&mut V) -> bool) {
        self.by_length.retain(|_, prefixes| {
            prefixes.retain(|_, group| {
                group.retain(|_, value| keep(value));
                !group.is_empty()
            });
            !prefixes.is_empty()
        });
    }

    /// All patterns and their values, in an order determined by the seed and the history of
    /// changes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Blob, &V)> {
        self.by_length
            .values()
            .flat_map(SegmentedMap::values)
            .flat_map(SegmentedMap::iter)
    }

    /// The values of the patterns that match a topic.
    pub(crate) fn matching<'a>(&'a self, topic: &'a [u8]) -> impl Iterator<Item = &'a V> {
        let lengths = self.by_length.range(..=topic.len());
        let group = lengths.filter_map(|(length, prefixes)| prefixes.get(&topic[..*length]));
        group
            .flat_map(SegmentedMap::iter)
            .filter(|(pattern, _)| glob::matches(pattern, topic))
            .map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Uses a small alphabet, so that many patterns share a prefix and many topics match.
    fn pattern() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(&b"aaabb:**?[]^-\\"[..]), 0..7)
    }

    fn topic() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(&b"aaabb:*[\\"[..]), 0..7)
    }

    #[derive(Debug, Clone)]
    enum Step {
        Put(Vec<u8>),
        Remove(Vec<u8>),
        RetainOdd,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            20 => pattern().prop_map(Step::Put),
            10 => pattern().prop_map(Step::Remove),
            1 => Just(Step::RetainOdd),
        ]
    }

    proptest! {
        #[test]
        fn matching_finds_the_same_patterns_as_a_linear_search(
            steps in prop::collection::vec(step(), 0..200), topics in prop::collection::vec(topic(), 50),
        ) {
            let (mut patterns, mut model) = (PatternMap::new(1), BTreeMap::new());
            for (n, step) in steps.iter().enumerate() {
                match step {
                    Step::Put(pattern) => {
                        let made = *patterns.get_or_insert_with(pattern, || n);
                        prop_assert_eq!(made, *model.entry(pattern.clone()).or_insert(n));
                    }
                    Step::Remove(pattern) => {
                        patterns.remove(pattern);
                        model.remove(pattern);
                    }
                    Step::RetainOdd => {
                        patterns.retain(|n| *n % 2 == 1);
                        model.retain(|_, n| *n % 2 == 1);
                    }
                }
                prop_assert_eq!(patterns.is_empty(), model.is_empty());
            }
            let all: BTreeMap<Vec<u8>, usize> = patterns.iter().map(|(pattern, n)| (pattern.to_vec(), *n)).collect();
            prop_assert_eq!(&all, &model);
            prop_assert!(model.iter().all(|(pattern, n)| patterns.get(pattern) == Some(n)));
            for topic in &topics {
                let mut found: Vec<usize> = patterns.matching(topic).copied().collect();
                found.sort_unstable();
                let tried = model.iter().filter(|(pattern, _)| glob::matches(pattern, topic)).map(|(_, n)| *n);
                let mut tried: Vec<usize> = tried.collect();
                tried.sort_unstable();
                prop_assert_eq!(found, tried, "{:?}", topic.escape_ascii().to_string());
            }
        }
    }
}
