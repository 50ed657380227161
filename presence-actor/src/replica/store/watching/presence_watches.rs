//! Invalidations for the readers of presence topics: the index, followers, and the streams of
//! diffs and counts.
//!
//! These readers need no before-image. They are told which entries may have changed, and read those
//! again. An invalidation may therefore be late or redundant, which lets a node that goes Down with
//! many sessions be reported in slices, by a *sweep* over its entries. Invariant: every change to
//! what is visible in a topic is followed by an invalidation, or by a pending sweep that covers it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::followers::{FollowerId, Followers};
use crate::collections::blob::Blob;
use crate::collections::segmented_map::SegmentedMap;
use crate::format::dot::OriginIx;
use crate::pubsub::{Mailbox, MailboxEvent};
use crate::replica::presences::keys::KEY_PREFIX;
use crate::replica::store::accounting::owner_index::PresenceLocation;
use crate::types::reserved_keys::{RESERVED_PREFIX, ROSTER_INFO_KEY};

/// What a stream follows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PresenceSelector {
    /// The fields of the topic with this hash key.
    Sessions(Blob),
    /// The counts of the topics with this prefix.
    Counts(Blob),
}

/// What a stream must read again.
#[derive(Debug)]
pub(crate) enum Invalidation {
    /// One field, one followed player, or one topic's counts.
    One(Blob),
    All,
}

impl MailboxEvent for Invalidation {
    fn gap(_: u64) -> Self {
        Self::All
    }

    fn bytes(&self) -> usize {
        match self {
            Self::One(name) => name.len(),
            Self::All => 0,
        }
    }
}

pub(crate) type Invalidations = Arc<Mailbox<Invalidation>>;

/// A topic's hash key and one of its fields, or `None` for all.
pub(crate) type StaleEntry = (Blob, Option<Blob>);

#[derive(Debug)]
pub(crate) struct PresenceWatches {
    seed: u64,
    sessions: SegmentedMap<Invalidations>,
    /// By the length of the prefix, so that a topic is looked up once for each length.
    counts: BTreeMap<usize, BTreeMap<Blob, Invalidations>>,
    /// By hash key. They need the index.
    followers: SegmentedMap<Followers>,
    len: usize,
    /// The queues of rosters' own tasks, by hash key. They do not count as watches.
    observers: BTreeMap<Blob, Vec<Invalidations>>,
    /// What the index must read again. `None` while there is no index.
    stale: Option<Vec<StaleEntry>>,
    /// The origins whose entries have been hidden or shown, and the last that has been reported.
    pub(crate) sweeps: BTreeMap<OriginIx, Option<PresenceLocation>>,
    /// How many invalidations have been dropped from full queues.
    pub(crate) missed: u64,
    notified_followers: usize,
}

impl PresenceWatches {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            sessions: SegmentedMap::new(seed),
            counts: BTreeMap::new(),
            followers: SegmentedMap::new(seed),
            len: 0,
            observers: BTreeMap::new(),
            stale: None,
            sweeps: BTreeMap::new(),
            missed: 0,
            notified_followers: 0,
        }
    }

    /// The number of selectors and followers.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Whether there is neither a stream nor an index.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0 && self.stale.is_none() && self.observers.is_empty()
    }

    /// A selector has one queue, which its streams share. This replaces one that is being dropped.
    pub(crate) fn add(&mut self, selector: &PresenceSelector, queue: Invalidations) {
        let replaced = match selector {
            PresenceSelector::Sessions(key) => self.sessions.insert(key, queue),
            PresenceSelector::Counts(prefix) => {
                let of_length = self.counts.entry(prefix.len()).or_default();
                of_length.insert(prefix.clone(), queue)
            }
        };
        self.len += usize::from(replaced.is_none());
    }

    /// Removes a queue, unless it has been replaced.
    pub(crate) fn remove(&mut self, selector: &PresenceSelector, queue: &Invalidations) {
        let is_current = |it: Option<&Invalidations>| it.is_some_and(|it| Arc::ptr_eq(it, queue));
        match selector {
            PresenceSelector::Sessions(key) if is_current(self.sessions.get(key)) => {
                self.sessions.remove(key);
            }
            PresenceSelector::Counts(prefix) if is_current(self.count_queue(prefix)) => {
                self.counts.retain(|_, of_length| {
                    of_length.remove(prefix);
                    !of_length.is_empty()
                });
            }
            PresenceSelector::Sessions(_) | PresenceSelector::Counts(_) => return,
        }
        self.len -= 1;
    }

    pub(crate) fn add_follower(&mut self, hash_key: &[u8], queue: Invalidations) -> FollowerId {
        self.len += 1;
        self.followers_mut(hash_key).add(queue)
    }

    pub(crate) fn followers_mut(&mut self, hash_key: &[u8]) -> &mut Followers {
        (self.followers).get_or_insert_with(hash_key, || Followers::new(self.seed))
    }

    /// The follower must have stopped following its keys.
    pub(crate) fn remove_follower(&mut self, hash_key: &[u8], id: FollowerId) {
        let followers = self.followers_mut(hash_key);
        // A node that stops removes all followers.
        let was_listed = followers.remove(id);
        if followers.is_empty() {
            self.followers.remove(hash_key);
        }
        self.len -= usize::from(was_listed);
    }

    pub(crate) fn add_observer(&mut self, hash_key: &[u8], queue: Invalidations) {
        let queues = self.observers.entry(hash_key.into()).or_default();
        queues.push(queue);
    }

    pub(crate) fn remove_observer(&mut self, hash_key: &[u8], queue: &Invalidations) {
        if let Some(queues) = self.observers.get_mut(hash_key) {
            queues.retain(|it| !Arc::ptr_eq(it, queue));
            if queues.is_empty() {
                self.observers.remove(hash_key);
            }
        }
    }

    fn count_queue(&self, prefix: &[u8]) -> Option<&Invalidations> {
        self.counts.get(&prefix.len())?.get(prefix)
    }

    /// Ends all streams.
    pub(crate) fn close(&self) {
        let counts = self.counts.values().flat_map(BTreeMap::values);
        let followers = self.followers.values().flat_map(Followers::queues);
        (self
            .sessions
            .values()
            .chain(counts)
            .chain(followers)
            .chain(self.observers.values().flatten()))
        .for_each(|queue| queue.close());
    }

    pub(crate) fn start_indexing(&mut self) {
        self.stale.get_or_insert_default();
    }

    /// Whether changes to a key must be reported.
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        key.starts_with(KEY_PREFIX) && (self.stale.is_some() || self.sessions.get(key).is_some())
            || key.starts_with(RESERVED_PREFIX) && self.observers.contains_key(key)
            || key == ROSTER_INFO_KEY && !self.counts.is_empty()
    }

    /// Reports that a field, or with `None` the whole key, is about to change. A stream that is
    /// woken cannot read it before the state is unlocked.
    pub(crate) fn invalidate(&mut self, key: &[u8], field: Option<&Blob>) {
        if !key.starts_with(RESERVED_PREFIX) {
            return;
        }
        let event = || field.cloned().map_or(Invalidation::All, Invalidation::One);
        for queue in self.observers.get(key).into_iter().flatten() {
            queue.push(event());
        }
        if key == ROSTER_INFO_KEY {
            return self.invalidate_info(field);
        }
        if !key.starts_with(KEY_PREFIX) {
            return;
        }
        if let Some(queue) = self.sessions.get(key) {
            self.missed += queue.push(event()) as u64;
        }
        if let Some(followers) = self.followers.get(key) {
            let (notified, dropped) = followers.invalidate(field);
            self.notified_followers += notified;
            self.missed += dropped as u64;
        }
        if let Some(stale) = &mut self.stale {
            stale.push((key.into(), field.cloned()));
        }
    }

    /// How many followers have been notified since the last call. Sliced work counts them towards its
    /// budget, because one change can have many.
    pub(crate) fn take_notified_followers(&mut self) -> usize {
        std::mem::take(&mut self.notified_followers)
    }

    pub(crate) fn take_stale(&mut self) -> Vec<StaleEntry> {
        self.stale.as_mut().map_or_default(std::mem::take)
    }

    fn invalidate_info(&mut self, topic: Option<&Blob>) {
        if let Some(topic) = topic {
            return self.invalidate_counts(topic);
        }
        for queue in self.counts.values().flat_map(BTreeMap::values) {
            self.missed += queue.push(Invalidation::All) as u64;
        }
    }

    /// Reports that a topic's counts have changed.
    pub(crate) fn invalidate_counts(&mut self, topic: &[u8]) {
        for (length, of_length) in self.counts.range(..=topic.len()) {
            if let Some(queue) = of_length.get(&topic[..*length]) {
                self.missed += queue.push(Invalidation::One(topic.into())) as u64;
            }
        }
    }
}
