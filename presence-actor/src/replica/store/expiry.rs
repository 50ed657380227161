//! Key expiry: the queue of [deadlines](crate::crdts::deadline).
//!
//! Every node hides a key at its deadline by its own clock, but does not remove it locally. One node
//! removes the key with an ordinary operation (`protocol/maintenance/expiry.rs`), so a concurrent write survives on
//! every node alike. Deadlines are absolute.

use std::collections::BTreeSet;

use headcount_cluster::WallMs;

use crate::collections::blob::Blob;
use crate::collections::segmented_map::SegmentedMap;
use crate::types::database::{Database, KeyCounts};

/// Keys by deadline.
#[derive(Debug)]
pub(crate) struct DeadlineQueue {
    by_time: BTreeSet<(WallMs, Blob)>,
    by_key: SegmentedMap<WallMs>,
    counts: KeyCounts,
    /// Keys past their deadline that another origin has to remove.
    overdue: BTreeSet<Blob>,
    /// Keys past their deadline that this node removes once its peers have confirmed the deadline.
    unconfirmed: BTreeSet<Blob>,
    /// Keys past their deadline to check again.
    recheck: BTreeSet<Blob>,
}

impl DeadlineQueue {
    /// Creates an empty queue that hashes keys with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            by_time: BTreeSet::new(),
            by_key: SegmentedMap::new(seed),
            counts: KeyCounts::default(),
            overdue: BTreeSet::new(),
            unconfirmed: BTreeSet::new(),
            recheck: BTreeSet::new(),
        }
    }

    /// Records a key's deadline, or that it has none.
    pub(crate) fn set(&mut self, key: &[u8], at: Option<WallMs>) {
        if at.is_none() && self.is_empty() {
            return;
        }
        // This also covers a key recreated without a deadline, which would otherwise stay overdue
        // permanently.
        self.overdue.remove(key);
        self.unconfirmed.remove(key);
        self.recheck.remove(key);
        if self.by_key.get(key).copied() == at {
            return;
        }
        if let Some((key, old)) = self.by_key.remove(key) {
            self.counts.remove(&key);
            self.by_time.remove(&(old, key));
        }
        if let Some(at) = at {
            self.by_key.insert(key, at);
            self.counts.add(key);
            // Both indexes share the allocation of a long key.
            let stored = (key.len() > Blob::INLINE)
                .then(|| self.by_key.get_key_value(key))
                .flatten();
            self.by_time.insert((
                at,
                stored.map_or_else(|| key.into(), |(key, _)| key.clone()),
            ));
        }
    }

    /// A key that may have to be removed at `now`, taken off the queue.
    pub(crate) fn pop_due(&mut self, now: WallMs) -> Option<Blob> {
        if let Some(key) = self.recheck.pop_first() {
            return Some(key);
        }
        if self.by_time.first()?.0 > now {
            return None;
        }
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        self.counts.remove(&key);
        Some(key)
    }

    /// How many deadlines of a database's keys are on the queue.
    pub(crate) fn len_in(&self, database: Database) -> usize {
        self.counts.get(database)
    }

    /// The first deadline.
    pub(crate) fn earliest(&self) -> Option<WallMs> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// The keys on the queue whose deadlines are from `from` to `now`.
    pub(crate) fn between(&self, from: WallMs, now: WallMs) -> impl Iterator<Item = &Blob> {
        self.by_time
            .range((from, Blob::default())..)
            .take_while(move |(at, _)| *at <= now)
            .map(|(_, key)| key)
    }

    /// All keys whose deadline has passed at `now` and that are not removed yet.
    pub(crate) fn expired(&self, now: WallMs) -> impl Iterator<Item = &Blob> {
        self.between(WallMs(0), now)
            .chain(&self.overdue)
            .chain(&self.unconfirmed)
            .chain(&self.recheck)
    }

    /// Remembers a due key that another origin has to remove.
    pub(crate) fn mark_overdue(&mut self, key: Blob) {
        self.overdue.insert(key);
    }

    /// The membership or the view has changed, so another node may have the task of removing
    /// overdue keys.
    pub(crate) fn recheck_overdue(&mut self) {
        self.recheck.append(&mut self.overdue);
    }

    /// Remembers a due key whose deadline may be stale.
    pub(crate) fn mark_unconfirmed(&mut self, key: Blob) {
        self.unconfirmed.insert(key);
    }

    pub(crate) fn has_unconfirmed(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    /// Peers have confirmed more deadlines.
    pub(crate) fn recheck_unconfirmed(&mut self) {
        self.recheck.append(&mut self.unconfirmed);
    }

    /// Whether [`pop_due`](Self::pop_due) has something at `now`.
    pub(crate) fn is_due(&self, now: WallMs) -> bool {
        !self.recheck.is_empty() || self.by_time.first().is_some_and(|(at, _)| *at <= now)
    }

    /// Whether no key has a deadline, future or past.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_time.is_empty()
            && self.overdue.is_empty()
            && self.unconfirmed.is_empty()
            && self.recheck.is_empty()
    }
}
