//! Invalidations for the readers of presence topics: the index, followers, and the streams of
//! diffs and counts.
//!
//! These readers need no before-image. They are told which entries may have changed, and read those
//! again. An invalidation may therefore be late or redundant, which lets a node that goes Down with
//! many sessions be reported in slices, by a *sweep* over its entries. Invariant: every change to
//! what is visible in a topic is followed by an invalidation, or by a pending sweep that covers it.

use std::collections::BTreeMap;
use std::sync::Arc;

use smallvec::SmallVec;

use super::followers::Followers;
use crate::collections::blob::Blob;
use crate::collections::segmented_map::SegmentedMap;
use crate::format::dot::{OriginIx, Owner};
use crate::pubsub::{Mailbox, MailboxEvent};
use crate::replica::presences::keys::KEY_PREFIX;
use crate::replica::store::accounting::index_memory::IndexMemory;
use crate::replica::store::accounting::owner_index::PresenceLocation;
use crate::types::reserved_keys::{RESERVED_PREFIX, ROSTER_INFO_KEY};

const MAX_IDLE_STALE_ENTRIES: usize = 16;

/// What a stream follows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PresenceSelector {
    /// The fields of the topic with this hash key.
    Sessions(Blob),
    /// The same, for a roster's streams of players.
    Players(Blob),
    /// The counts of the topics with this prefix.
    Counts(Blob),
}

/// What a stream must read again.
#[derive(Debug)]
pub(crate) enum Invalidation {
    /// One field, or one topic's counts.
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

/// What the index must read again.
#[derive(Debug)]
pub(crate) struct StaleEntry {
    pub(crate) hash_key: Blob,
    /// `None` for all.
    pub(crate) field: Option<Blob>,
    /// Who had written the visible entry that a write replaces. If that stays the same, so does the index.
    pub(crate) writer: Option<Writer>,
}

pub(crate) type Writer = (OriginIx, Owner);

pub(crate) type Undispatched = SmallVec<Arc<Followers>, 1>;

/// The streams of one topic.
#[derive(Debug, Default)]
struct TopicReaders {
    sessions: Option<Invalidations>,
    players: Option<Invalidations>,
    /// These and the groups need the index.
    followers: Option<Arc<Followers>>,
    follower_count: usize,
    groups: Vec<Invalidations>,
}

#[derive(Debug)]
pub(crate) struct PresenceWatches {
    /// By hash key.
    topics: SegmentedMap<TopicReaders>,
    /// By the length of the prefix, so that a topic is looked up once for each length.
    counts: BTreeMap<usize, BTreeMap<Blob, Invalidations>>,
    undispatched: Undispatched,
    len: usize,
    /// The queues of rosters' own tasks, by hash key. They do not count as watches.
    observers: BTreeMap<Blob, Vec<Invalidations>>,
    /// `None` while there is no index.
    stale: Option<Vec<StaleEntry>>,
    /// The origins whose entries have been hidden or shown, and the last that has been reported.
    pub(crate) sweeps: BTreeMap<OriginIx, Option<PresenceLocation>>,
    /// How many invalidations have been dropped from full queues.
    pub(crate) missed: u64,
}

impl PresenceWatches {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            topics: SegmentedMap::new(seed),
            counts: BTreeMap::new(),
            undispatched: Undispatched::new(),
            len: 0,
            observers: BTreeMap::new(),
            stale: None,
            sweeps: BTreeMap::new(),
            missed: 0,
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
            PresenceSelector::Sessions(key) => self.readers_mut(key).sessions.replace(queue),
            PresenceSelector::Players(key) => self.readers_mut(key).players.replace(queue),
            PresenceSelector::Counts(prefix) => {
                let of_length = self.counts.entry(prefix.len()).or_default();
                of_length.insert(prefix.clone(), queue)
            }
        };
        self.len += usize::from(replaced.is_none());
    }

    /// Removes a queue, unless it has been replaced.
    pub(crate) fn remove(&mut self, selector: &PresenceSelector, queue: &Invalidations) {
        let take =
            |it: &mut Option<Invalidations>| it.take_if(|it| Arc::ptr_eq(it, queue)).is_some();
        match selector {
            PresenceSelector::Sessions(key) => self.remove_reader(key, |it| take(&mut it.sessions)),
            PresenceSelector::Players(key) => self.remove_reader(key, |it| take(&mut it.players)),
            PresenceSelector::Counts(prefix) => {
                if (self.count_queue(prefix)).is_some_and(|it| Arc::ptr_eq(it, queue)) {
                    self.len -= 1;
                    self.counts.retain(|_, of_length| {
                        of_length.remove(prefix);
                        !of_length.is_empty()
                    });
                }
            }
        }
    }

    /// The first follower's `memory` accounts for all.
    pub(crate) fn add_follower(&mut self, hash_key: &[u8], memory: IndexMemory) -> Arc<Followers> {
        self.len += 1;
        let readers = self.readers_mut(hash_key);
        readers.follower_count += 1;
        let create = || Arc::new(Followers::new(memory));
        Arc::clone(readers.followers.get_or_insert_with(create))
    }

    pub(crate) fn remove_follower(&mut self, hash_key: &[u8]) {
        self.remove_reader(hash_key, |readers| {
            readers.follower_count -= 1;
            if readers.follower_count == 0 {
                readers.followers = None;
            }
            true
        });
    }

    pub(crate) fn add_group(&mut self, hash_key: &[u8], queue: Invalidations) {
        self.len += 1;
        self.readers_mut(hash_key).groups.push(queue);
    }

    pub(crate) fn remove_group(&mut self, hash_key: &[u8], queue: &Invalidations) {
        self.remove_reader(hash_key, |readers| {
            readers.groups.retain(|it| !Arc::ptr_eq(it, queue));
            true
        });
    }

    fn readers_mut(&mut self, hash_key: &[u8]) -> &mut TopicReaders {
        (self.topics).get_or_insert_with(hash_key, TopicReaders::default)
    }

    /// `remove` returns whether it has found the reader. A node that stops has removed all.
    fn remove_reader(&mut self, hash_key: &[u8], remove: impl FnOnce(&mut TopicReaders) -> bool) {
        if let Some(readers) = self.topics.get_mut(hash_key) {
            self.len -= usize::from(remove(readers));
            if readers.followers.is_none() && readers.queues().next().is_none() {
                self.topics.remove(hash_key);
            }
        }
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
        let topics = self.topics.values().flat_map(TopicReaders::queues);
        let observers = self.observers.values().flatten();
        (topics.chain(counts).chain(observers)).for_each(|queue| queue.close());
        let followers = self.topics.values().filter_map(|it| it.followers.as_ref());
        followers.for_each(|it| it.close());
    }

    pub(crate) fn is_indexing(&self, key: &[u8]) -> bool {
        self.stale.is_some() && key.starts_with(KEY_PREFIX)
    }

    pub(crate) fn start_indexing(&mut self) {
        self.stale.get_or_insert_default();
    }

    /// Whether changes to a key must be reported.
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        key.starts_with(KEY_PREFIX) && (self.stale.is_some() || self.topics.get(key).is_some())
            || key.starts_with(RESERVED_PREFIX) && self.observers.contains_key(key)
            || key == ROSTER_INFO_KEY && !self.counts.is_empty()
    }

    /// Reports that a field, or with `None` the whole key, is about to change. A stream that is
    /// woken cannot read it before the state is unlocked.
    pub(crate) fn invalidate(&mut self, key: &[u8], field: Option<&Blob>) {
        self.invalidate_entry(key, field, None);
    }

    /// The same, with the `writer` of the visible entry that is about to be overwritten.
    pub(crate) fn invalidate_entry(
        &mut self,
        key: &[u8],
        field: Option<&Blob>,
        writer: Option<Writer>,
    ) {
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
        if let Some(readers) = self.topics.get(key) {
            self.missed += readers.queues().map(|it| it.push(event())).sum::<usize>() as u64;
            let due = readers.followers.iter().filter(|it| it.queue(field));
            self.undispatched.extend(due.cloned());
        }
        if let Some(stale) = &mut self.stale {
            stale.push(StaleEntry {
                hash_key: key.into(),
                field: field.cloned(),
                writer,
            });
        }
    }

    /// The followers that need a [dispatch](Followers::dispatch) when the state has been unlocked.
    #[inline]
    pub(crate) fn take_undispatched(&mut self) -> Option<Undispatched> {
        (!self.undispatched.is_empty()).then(|| std::mem::take(&mut self.undispatched))
    }

    pub(crate) fn take_stale(&mut self) -> Vec<StaleEntry> {
        self.stale.as_mut().map_or_default(std::mem::take)
    }

    /// Keeps the memory of a short list that [`take_stale`](Self::take_stale) has returned.
    pub(crate) fn recycle_stale(&mut self, emptied: Vec<StaleEntry>) {
        if let Some(stale) = &mut self.stale
            && emptied.capacity() <= MAX_IDLE_STALE_ENTRIES
        {
            *stale = emptied;
        }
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

impl TopicReaders {
    fn queues(&self) -> impl Iterator<Item = &Invalidations> {
        self.sessions
            .iter()
            .chain(&self.players)
            .chain(&self.groups)
    }
}
