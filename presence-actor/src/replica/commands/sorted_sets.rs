//! The stored type of sorted sets.
//!
//! A sorted set is a hash of scores whose key is a member of the set [`SORTED_SETS_KEY`]. A
//! sorted-set command adds this *mark* after its write. Creating a hash removes a mark that a deleted
//! key has left, and a background sweep removes the others.
//!
//! Release 0.1.3 stored no marks, and its primary mode took any hash of numbers for a sorted set.
//! Job queues delete jobs that they find in no `zset`, so that rule still applies to the entries
//! that are older than [`MARKED_SINCE_KEY`].

use headcount_cluster::{Hlc, WallMs};

use crate::collections::blob::Blob;
use crate::format::dot::Owner;
use crate::replica::Replica;
use crate::replica::store::containers::set::Members;
use crate::replica::store::key_state::{Fields, KeyState};
use crate::types::reserved_keys::{MARKED_SINCE_KEY, SORTED_SETS_KEY};
use crate::types::score::Score;

/// How many values of an unmarked hash are examined, so that `TYPE` takes constant time.
const SAMPLED_VALUES: usize = 64;

impl Replica {
    /// Records that a hash is a sorted set. No limit applies to this write.
    #[inline]
    pub fn mark_sorted_set(&mut self, key: &[u8], now: WallMs) {
        if !self.is_marked(key) && !self.closed && self.stored_hash(key).is_some() {
            self.add_all_members(SORTED_SETS_KEY, &[key], now);
        }
    }

    /// Whether a hash is a sorted set.
    pub(super) fn is_sorted_set(&self, key: &[u8]) -> bool {
        self.is_marked(key)
            || self
                .stored_hash(key)
                .is_some_and(|it| self.is_legacy_sorted_set(it))
    }

    /// Must be called before a command writes a field.
    #[inline]
    pub(crate) fn remove_stale_mark(&mut self, key: &[u8], now: WallMs) {
        if self.is_marked(key) && self.lookup(key, now).is_none() {
            // This fails only on a closed replica.
            drop(self.drop_members(SORTED_SETS_KEY, &[key], now));
        }
    }

    /// Scans one segment of the marks. Returns those without a key, and the next cursor.
    pub(crate) fn stale_marks(&self, cursor: u32) -> (Vec<Blob>, u32) {
        let Some(marks) = self.marks() else {
            return (Vec::new(), 0);
        };
        let (segment, next) = marks.entries.segment_entries(cursor);
        let keys = segment.iter().map(|(key, _)| key);
        (
            keys.filter(|key| self.stored_hash(key).is_none())
                .cloned()
                .collect(),
            next,
        )
    }

    /// Ends the rule of release 0.1.3 for later writes. The node must be ready.
    pub fn end_legacy_sorted_sets(&mut self, now: WallMs) {
        if self.limits.may_have_unmarked_sorted_sets
            && !self.closed
            && self.marked_since().is_none()
        {
            self.write_value(Owner::SHARED, MARKED_SINCE_KEY, b"", None, None, now);
        }
    }

    fn is_legacy_sorted_set(&self, fields: &Fields) -> bool {
        let until = match self.marked_since() {
            Some(since) => since,
            None if !self.limits.may_have_unmarked_sorted_sets => return false,
            None => Hlc(u64::MAX),
        };
        fields
            .registers
            .values()
            .take(SAMPLED_VALUES)
            .all(|register| {
                register
                    .tags()
                    .all(|tag| tag.stamp < until && tag.owner.is_shared())
                    && register
                        .view(&self.origins)
                        .is_none_or(|it| Score::parse(&it.as_bytes()).is_ok())
            })
    }

    fn marked_since(&self) -> Option<Hlc> {
        self.keyspace
            .keys
            .get(MARKED_SINCE_KEY)?
            .tags()
            .map(|tag| tag.stamp)
            .min()
    }

    #[inline]
    fn is_marked(&self, key: &[u8]) -> bool {
        self.marks()
            .is_some_and(|marks| marks.entries.get(key).is_some())
    }

    #[inline]
    fn marks(&self) -> Option<&Members> {
        if !self.keyspace.may_have_sorted_sets {
            return None;
        }
        self.keyspace.keys.get(SORTED_SETS_KEY)?.set()
    }

    fn stored_hash(&self, key: &[u8]) -> Option<&Fields> {
        self.keyspace.keys.get(key).and_then(KeyState::hash)
    }
}
