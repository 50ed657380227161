//! A map keyed by topic or pattern, used for local subscribers and for peer interest.

use super::listener::SHARD_PREFIX;
use super::patterns::PatternMap;
use crate::collections::blob::Blob;
use crate::collections::segmented_map::SegmentedMap;
use crate::format::subscription_kind::SubscriptionKind;

/// Values keyed by topic or pattern.
#[derive(Debug)]
pub(crate) struct TopicMap<V> {
    topics: SegmentedMap<V>,
    patterns: PatternMap<V>,
}

/// The next segment of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScanCursor {
    Topics(u32),
    Patterns(u32),
}

/// The first segment.
impl Default for ScanCursor {
    fn default() -> Self {
        Self::Topics(0)
    }
}

impl<V> TopicMap<V> {
    /// Creates an empty map that hashes names with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            topics: SegmentedMap::new(seed),
            patterns: PatternMap::new(seed),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.patterns.is_empty()
    }

    pub(crate) fn has_patterns(&self) -> bool {
        !self.patterns.is_empty()
    }

    #[inline]
    pub(crate) fn get(&self, kind: SubscriptionKind, name: &[u8]) -> Option<&V> {
        match kind {
            SubscriptionKind::Topic => self.topics.get(name),
            SubscriptionKind::Pattern => self.patterns.get(name),
        }
    }

    pub(crate) fn get_mut(&mut self, kind: SubscriptionKind, name: &[u8]) -> Option<&mut V> {
        match kind {
            SubscriptionKind::Topic => self.topics.get_mut(name),
            SubscriptionKind::Pattern => self.patterns.get_mut(name),
        }
    }

    /// Returns the value for a name, inserting the result of `make` if there is none.
    pub(crate) fn get_or_insert_with(
        &mut self,
        kind: SubscriptionKind,
        name: &[u8],
        make: impl FnOnce() -> V,
    ) -> &mut V {
        match kind {
            SubscriptionKind::Topic => self.topics.get_or_insert_with(name, make),
            SubscriptionKind::Pattern => self.patterns.get_or_insert_with(name, make),
        }
    }

    pub(crate) fn remove(&mut self, kind: SubscriptionKind, name: &[u8]) {
        match kind {
            SubscriptionKind::Topic => drop(self.topics.remove(name)),
            SubscriptionKind::Pattern => self.patterns.remove(name),
        }
    }

    /// Visits the names of one segment, and returns the next unless that was the last. A scan
    /// reaches every name that stays, and may repeat some.
    pub(crate) fn scan(
        &self,
        cursor: ScanCursor,
        mut visit: impl FnMut(SubscriptionKind, &Blob, &V),
    ) -> Option<ScanCursor> {
        match cursor {
            ScanCursor::Topics(from) => {
                let (topics, next) = self.topics.segment_entries(from);
                for (name, value) in topics {
                    visit(SubscriptionKind::Topic, name, value);
                }
                if next == 0 {
                    Some(ScanCursor::Patterns(0))
                } else {
                    Some(ScanCursor::Topics(next))
                }
            }
            ScanCursor::Patterns(from) => {
                let (patterns, next) = self.patterns.segment_entries(from);
                patterns.for_each(|(name, value)| visit(SubscriptionKind::Pattern, name, value));
                (next != 0).then_some(ScanCursor::Patterns(next))
            }
        }
    }

    /// All names and their values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (SubscriptionKind, &Blob, &V)> {
        let topics = self
            .topics
            .iter()
            .map(|(name, value)| (SubscriptionKind::Topic, name, value));
        topics.chain(
            self.patterns
                .iter()
                .map(|(name, value)| (SubscriptionKind::Pattern, name, value)),
        )
    }

    /// The values of the patterns that match a topic.
    pub(crate) fn matching<'a>(&'a self, topic: &'a [u8]) -> impl Iterator<Item = &'a V> {
        self.patterns
            .matching(topic)
            .filter(|_| !topic.starts_with(SHARD_PREFIX))
    }
}
