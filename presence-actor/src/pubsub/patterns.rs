//! Pattern index: a map keyed by glob pattern that finds the patterns matching a topic.
//!
//! A matching topic must begin with the pattern's literal prefix, the part before its first
//! wildcard, and end with its literal suffix, the part after its last. Patterns are grouped by both,
//! and a topic is tested only against the groups that fit it. Finding them takes one lookup for each
//! distinct prefix length, and one for each suffix length of a prefix that fits, regardless of the
//! number of patterns. Patterns that begin and end with a wildcard are tested against every topic.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::glob;
use crate::collections::blob::Blob;
use crate::collections::segmented_map::SegmentedMap;

/// Values keyed by pattern. No inner collection is empty.
#[derive(Debug)]
pub(crate) struct PatternMap<V> {
    seed: u64,
    /// Keyed by [`group_name`], then pattern.
    groups: SegmentedMap<SegmentedMap<V>>,
    /// Keyed by prefix length, then prefix.
    prefixes: BTreeMap<usize, SegmentedMap<SmallVec<Suffixes, 1>>>,
}

/// How many groups of a prefix have a suffix of one length.
#[derive(Debug)]
struct Suffixes {
    length: usize,
    groups: usize,
}

impl<V> PatternMap<V> {
    /// Creates an empty map that hashes with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            groups: SegmentedMap::new(seed),
            prefixes: BTreeMap::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.prefixes.is_empty()
    }

    pub(crate) fn get(&self, pattern: &[u8]) -> Option<&V> {
        self.groups.get(&group_of(pattern))?.get(pattern)
    }

    pub(crate) fn get_mut(&mut self, pattern: &[u8]) -> Option<&mut V> {
        self.groups.get_mut(&group_of(pattern))?.get_mut(pattern)
    }

    /// Returns the value for a pattern, inserting the result of `make` if there is none.
    pub(crate) fn get_or_insert_with(
        &mut self,
        pattern: &[u8],
        make: impl FnOnce() -> V,
    ) -> &mut V {
        let group = self.groups.get_or_insert_with(&group_of(pattern), || {
            let (prefix, length) = (
                glob::literal_prefix(pattern),
                glob::literal_suffix(pattern).len(),
            );
            let of_length = self.prefixes.entry(prefix.len());
            let of_length = of_length.or_insert_with(|| SegmentedMap::new(self.seed));
            let suffixes = of_length.get_or_insert_with(prefix, SmallVec::new);
            match suffixes.iter_mut().find(|it| it.length == length) {
                Some(known) => known.groups += 1,
                None => suffixes.push(Suffixes { length, groups: 1 }),
            }
            SegmentedMap::new(self.seed)
        });
        group.get_or_insert_with(pattern, make)
    }

    pub(crate) fn remove(&mut self, pattern: &[u8]) {
        let name = group_of(pattern);
        let Some(group) = self.groups.get_mut(&name) else {
            return;
        };
        group.remove(pattern);
        if group.is_empty() {
            self.groups.remove(&name);
            self.unlist_group(glob::literal_prefix(pattern), glob::literal_suffix(pattern));
        }
    }

    fn unlist_group(&mut self, prefix: &[u8], suffix: &[u8]) {
        let of_length = self.prefixes.get_mut(&prefix.len());
        let of_length = of_length.expect("a group's prefix length is listed");
        let suffixes = of_length
            .get_mut(prefix)
            .expect("a group's prefix is listed");
        suffixes.retain_mut(|it| {
            it.groups -= usize::from(it.length == suffix.len());
            it.groups > 0
        });
        if suffixes.is_empty() {
            of_length.remove(prefix);
        }
        if of_length.is_empty() {
            self.prefixes.remove(&prefix.len());
        }
    }

    /// All patterns and their values, in an order determined by the seed and the history of
    /// changes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Blob, &V)> {
        self.groups.values().flat_map(SegmentedMap::iter)
    }

    /// Like [`SegmentedMap::segment_entries`].
    pub(crate) fn segment_entries(&self, from: u32) -> (impl Iterator<Item = (&Blob, &V)>, u32) {
        let (groups, next) = self.groups.segment_entries(from);
        (groups.iter().flat_map(|(_, group)| group.iter()), next)
    }

    /// The values of the patterns that match a topic.
    pub(crate) fn matching<'a>(&'a self, topic: &'a [u8]) -> impl Iterator<Item = &'a V> {
        let lengths = self.prefixes.range(..=topic.len());
        let groups = lengths.flat_map(move |(length, prefixes)| {
            let (prefix, rest) = topic.split_at(*length);
            prefixes
                .get(prefix)
                .into_iter()
                .flatten()
                .filter_map(move |suffixes| {
                    let suffix = &rest[rest.len().checked_sub(suffixes.length)?..];
                    self.groups.get(&group_name(prefix, suffix))
                })
        });
        groups
            .flat_map(SegmentedMap::iter)
            .filter(|(pattern, _)| glob::matches(pattern, topic))
            .map(|(_, value)| value)
    }
}

fn group_of(pattern: &[u8]) -> SmallVec<u8, 64> {
    group_name(glob::literal_prefix(pattern), glob::literal_suffix(pattern))
}

/// It is unambiguous, because a literal prefix has no `*`.
fn group_name(prefix: &[u8], suffix: &[u8]) -> SmallVec<u8, 64> {
    let mut name = SmallVec::from(prefix);
    name.push(b'*');
    name.extend_from_slice_copy(suffix);
    name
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
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            20 => pattern().prop_map(Step::Put),
            10 => pattern().prop_map(Step::Remove),
        ]
    }

    #[cfg(debug_assertions)]
    #[test]
    fn patterns_that_differ_only_at_their_end_are_not_all_tested() {
        use crate::collections::work::visited_entries;
        let mut patterns = PatternMap::new(1);
        for user in 0..10_000 {
            patterns.get_or_insert_with(format!("user:*:{user}").as_bytes(), || user);
        }
        let before = visited_entries();
        assert!(patterns.matching(b"user:chat:42").eq([&42]));
        assert!(visited_entries() - before < 20);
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
