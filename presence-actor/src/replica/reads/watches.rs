//! Watches on a key or prefix, and change notifications.

use std::sync::Arc;

use headcount_cluster::primitives::knobs::Knob;
use headcount_cluster::{Origin, WallMs};

use crate::collections::blob::Blob;
use crate::format::dot::{OriginIx, Owner};
use crate::pubsub::Mailbox;
use crate::replica::Replica;
use crate::replica::checks::check_count;
use crate::replica::presences::StoredRef;
use crate::replica::store::authors::OriginStatus;
use crate::replica::store::keyspace::Keyspace;
use crate::replica::store::watching::before_image::BeforeImage;
use crate::replica::store::watching::change::{Author, Change, WatchEvent};
use crate::replica::store::watching::followers::Followers;
use crate::replica::store::watching::presence_watches::{Invalidations, PresenceSelector};
use crate::replica::store::watching::watches::{Isolation, Notification, Selector, WatchId};
use crate::types::error::Result;
use crate::types::limits::{MAX_WATCHED_ENTRIES, SLICE_ENTRIES};

/// Topics that are queued for the streams of a prefix's counts. Beyond it they read all its topics.
const MAX_QUEUED_TOPICS: usize = 65_536;

/// After an overflow a group of followers reads all its players again, which a burst of logins must not cause.
/// A full queue takes about 8 MB.
const MIN_GROUP_QUEUE: usize = 1 << 18;

impl Replica {
    /// Adds a watcher. Returns its id and its queue.
    pub(crate) fn watch(
        &mut self,
        selector: &Selector,
        now: WallMs,
    ) -> Result<(WatchId, Arc<Mailbox<WatchEvent>>)> {
        self.watch_with_queue(
            selector,
            self.limits.watcher_queue,
            Isolation::Committed,
            now,
        )
    }

    pub(crate) fn watch_with_queue(
        &mut self,
        selector: &Selector,
        queue: usize,
        isolation: Isolation,
        now: WallMs,
    ) -> Result<(WatchId, Arc<Mailbox<WatchEvent>>)> {
        self.check_new_watch(selector.bytes())?;
        self.notify_expired(now);
        let mailbox = Arc::new(Mailbox::new(queue));
        let id = self
            .keyspace
            .watches
            .add(selector, Arc::clone(&mailbox), isolation);
        // The new watcher gets no events for keys that have already expired.
        self.keyspace.watches.advance_expired(now);
        let past = self
            .keyspace
            .deadlines
            .expired(now)
            .filter(|key| selector.covers(key));
        let hidden = |key: &&Blob| {
            self.keyspace
                .keys
                .get(key)
                .is_some_and(|key_state| self.is_expired(key_state, now))
        };
        for key in past.filter(hidden).cloned().collect::<Vec<_>>() {
            self.keyspace.watches.set_expired(&key, true);
        }
        Ok((id, mailbox))
    }

    fn check_new_watch(&self, name: &[u8]) -> Result<()> {
        self.check_open()?;
        self.limits.check_key(name)?;
        let count = self.keyspace.watches.count() + 1;
        check_count("watches", count, self.limits.max_watches, "max_watches")
    }

    /// Adds the queue of a topic's or a prefix's streams.
    pub(crate) fn watch_presences(&mut self, selector: &PresenceSelector) -> Result<Invalidations> {
        let (name, capacity) = match selector {
            PresenceSelector::Sessions(key) | PresenceSelector::Players(key) => {
                self.limits.check_topic_key(key)?;
                (key, self.limits.watcher_queue)
            }
            PresenceSelector::Counts(prefix) => {
                (prefix, Knob::WatchedEntries.cap(MAX_QUEUED_TOPICS))
            }
        };
        self.check_new_watch(name)?;
        let queue = Arc::new(Mailbox::new(capacity));
        (self.keyspace.watches.presences).add(selector, Arc::clone(&queue));
        Ok(queue)
    }

    pub(crate) fn unwatch_presences(&mut self, selector: &PresenceSelector, queue: &Invalidations) {
        self.keyspace.watches.presences.remove(selector, queue);
    }

    /// Counts one more follower of a topic. Returns what they share.
    pub(crate) fn add_follower(&mut self, hash_key: &[u8]) -> Result<Arc<Followers>> {
        self.limits.check_topic_key(hash_key)?;
        self.check_new_watch(hash_key)?;
        let memory = self.index_memory();
        Ok((self.keyspace.watches.presences).add_follower(hash_key, memory))
    }

    pub(crate) fn remove_follower(&mut self, hash_key: &[u8]) {
        self.keyspace.watches.presences.remove_follower(hash_key);
    }

    /// Adds the queue of a group of followers, which gets every changed field of a topic.
    pub(crate) fn add_follower_group(&mut self, hash_key: &[u8]) -> Result<Invalidations> {
        self.limits.check_topic_key(hash_key)?;
        self.check_new_watch(hash_key)?;
        let queue = Arc::new(Mailbox::new(self.limits.watcher_queue.max(MIN_GROUP_QUEUE)));
        (self.keyspace.watches.presences).add_group(hash_key, Arc::clone(&queue));
        Ok(queue)
    }

    pub(crate) fn remove_follower_group(&mut self, hash_key: &[u8], queue: &Invalidations) {
        (self.keyspace.watches.presences).remove_group(hash_key, queue);
    }

    /// Whether these keys may be followed. Every key that can be tracked may.
    pub(crate) fn check_follows(&self, keys: &[Blob]) -> Result<()> {
        self.check_open()?;
        for key in keys
            .iter()
            .filter(|key| self.limits.check_key(key).is_err())
        {
            (self.limits).check_value_bytes(StoredRef::DIGITS + key.len())?;
        }
        self.check_memory_limit()
    }

    /// Ends a watch.
    pub(crate) fn unwatch(&mut self, selector: &Selector, id: WatchId) {
        self.keyspace.watches.remove(selector, id);
    }

    /// Clears a watcher's queue, so that its next event is the first change to what readers see
    /// now.
    pub(crate) fn restart_watch(
        &mut self,
        mailbox: &Mailbox<WatchEvent>,
        now: WallMs,
    ) -> Result<()> {
        self.check_open()?;
        self.notify_expired(now);
        mailbox.clear();
        Ok(())
    }

    /// Clears a watcher's queue and returns the current state as a list of changes from an empty
    /// one.
    pub(crate) fn reset_watch(
        &mut self,
        selector: &Selector,
        mailbox: &Mailbox<WatchEvent>,
        now: WallMs,
    ) -> Result<Vec<Change>> {
        self.restart_watch(mailbox, now)?;
        let all_keys = &self.keyspace.keys;
        let mut keys: Vec<_> = match selector {
            Selector::Key(name) => all_keys.get_key_value(name).into_iter().collect(),
            Selector::Prefix(_) => all_keys
                .iter()
                .filter(|(key, _)| selector.covers(key))
                .collect(),
        };
        keys.retain(|(key, _)| self.lookup(key, now).is_some());
        keys.sort_by_key(|(key, _)| *key);
        let appear = |(key, key_state)| {
            BeforeImage::hidden().changes(key, Some(key_state), false, None, &self.origins)
        };
        Ok(keys.into_iter().flat_map(appear).collect())
    }

    /// Notifies watchers of the visible changes since the last call, and attributes them to
    /// `author`.
    pub(crate) fn notify_watchers(&mut self, author: Option<Origin>, now: WallMs) {
        if self.keyspace.watches.is_empty() {
            return;
        }
        self.update_presence_index(now);
        self.changes_missed += std::mem::take(&mut self.keyspace.watches.presences.missed);
        if !self.keyspace.watches.has_key_watchers() {
            return;
        }
        let author = author.map(|origin| self.author(origin));
        for (key, mut before) in self.keyspace.watches.take_touched() {
            let key_state = self.keyspace.keys.get(&key);
            let expired = key_state.is_some_and(|key_state| self.is_expired(key_state, now));
            let notification = if let Some(entries) = before.skipped() {
                Notification::Gap(entries)
            } else {
                if expired {
                    before.record_all(key_state, &self.origins);
                }
                let seen = key_state.filter(|_| !expired);
                let changes = before.changes(
                    &key,
                    seen,
                    expired,
                    author.as_ref().filter(|_| !expired),
                    &self.origins,
                );
                Notification::Changes(changes)
            };
            self.changes_missed += self.keyspace.watches.deliver(&key, notification) as u64;
            self.keyspace.watches.set_expired(&key, expired);
        }
    }

    /// Runs a command that changes `entries` entries of a key in several operations. Above
    /// [`MAX_WATCHED_ENTRIES`], watchers get a single gap instead of individual changes.
    pub(crate) fn in_bulk<T>(
        &mut self,
        key: &[u8],
        entries: usize,
        now: WallMs,
        command: impl FnOnce(&mut Self) -> T,
    ) -> T {
        if entries <= Knob::WatchedEntries.cap(MAX_WATCHED_ENTRIES)
            || !self.keyspace.watches.covers(key)
        {
            return command(self);
        }
        self.keyspace.watches.mute(key);
        let result = command(self);
        self.keyspace.watches.unmute(entries);
        self.notify_watchers(None, now);
        result
    }

    /// Notifies watchers of expired keys. This runs before any other notification, so that an
    /// expiry is not attributed to the author of the next operation.
    #[inline]
    pub(crate) fn notify_expired(&mut self, now: WallMs) {
        if !self.keyspace.watches.is_empty() {
            self.notify_expired_slow(now);
        }
    }

    fn notify_expired_slow(&mut self, now: WallMs) {
        let from = self.keyspace.watches.advance_expired(now);
        for key in self.keyspace.deadlines.between(from, now) {
            self.keyspace
                .watches
                .touch_all(&self.keyspace.keys, key, &self.origins);
        }
        self.notify_watchers(None, now);
    }

    /// Changes whether an origin's ephemeral entries are visible, and notifies watchers.
    pub(crate) fn change_status(&mut self, ix: OriginIx, status: OriginStatus, now: WallMs) {
        // Clients' entries that are visible stay so, because their grace period begins or continues.
        let keeps_clients =
            self.origins.status(ix) == OriginStatus::Up || self.origins.is_in_client_grace(ix);
        self.touch_owned_entries(ix, |owner| !(keeps_clients && owner.is_client()), now);
        self.update_client_grace(ix, status);
        self.origins.set_status(ix, status);
        self.notify_watchers(None, now);
    }

    /// Records for watchers that an origin's ephemeral entries may be about to be hidden or shown.
    pub(in crate::replica) fn touch_owned_entries(
        &mut self,
        ix: OriginIx,
        is_affected: impl Fn(Owner) -> bool,
        now: WallMs,
    ) {
        self.notify_expired(now);
        let Keyspace {
            keys,
            ledger,
            watches,
            ..
        } = &mut self.keyspace;
        if watches.has_key_watchers() {
            let includes_swept = watches.has_swept_key_watchers();
            for slot in (ledger.owned()).locations_of(ix, is_affected, includes_swept) {
                watches.touch_location(keys, &slot, &self.origins);
            }
        }
        if !watches.presences.is_empty() {
            watches.presences.sweeps.insert(ix, None);
            self.sweep_presences(Knob::SliceEntries.cap(SLICE_ENTRIES));
        }
    }

    /// Invalidates up to `budget` sessions of an origin whose entries have been hidden or shown.
    pub(crate) fn sweep_presences(&mut self, mut budget: usize) {
        let presences = &mut self.keyspace.watches.presences;
        let Some((origin, last)) = presences.sweeps.pop_first() else {
            return;
        };
        let locations = (self.keyspace.ledger.owned()).presences_after(origin, last.as_ref());
        for location in locations {
            presences.invalidate(&location.hash_key, Some(&location.field));
            budget = budget.saturating_sub(1);
            if budget == 0 {
                presences.sweeps.insert(origin, Some(location));
                return;
            }
        }
    }

    /// The next time at which a key expires.
    pub(crate) fn next_deadline(&self) -> Option<WallMs> {
        self.keyspace.deadlines.earliest()
    }

    pub(crate) fn author(&self, origin: Origin) -> Author {
        let node = if origin == self.origin() {
            self.node.as_ref()
        } else {
            let leader = self.leader.as_ref().filter(|(term, _)| *term == origin);
            leader.map(|(_, node)| node).or(self.others.get(&origin))
        };
        Author {
            origin,
            node: node.cloned(),
        }
    }
}
