//! Watches on a key or prefix, and change notifications.

use std::sync::Arc;

use headcount_cluster::knobs::Knob;
use headcount_cluster::{Origin, WallMs};

use super::Replica;
use crate::blob::Blob;
use crate::dot::OriginIx;
use crate::error::{Error, Result};
use crate::limits::MAX_WATCHED_ENTRIES;
use crate::pubsub::Mailbox;
use crate::store::authors::Standing;
use crate::store::before::Before;
use crate::store::change::{Author, Change, WatchEvent};
use crate::store::watches::{Selector, WatchId};

impl Replica {
    /// Adds a watcher. Returns its id and its queue.
    pub(crate) fn watch(&mut self, selector: &Selector, now: WallMs) -> Result<(WatchId, Arc<Mailbox<WatchEvent>>)> {
        self.watch_with_queue(selector, self.limits.watcher_queue, now)
    }

    pub(crate) fn watch_with_queue(
        &mut self,
        selector: &Selector,
        queue: usize,
        now: WallMs,
    ) -> Result<(WatchId, Arc<Mailbox<WatchEvent>>)> {
        self.check_open()?;
        self.limits.check_key(selector.bytes())?;
        let (count, limit) = (self.keyspace.watches.count() + 1, self.limits.max_watches);
        if count > limit {
            return Err(Error::TooMany { what: "watches", count, limit, name: "max_watches" });
        }
        self.tell_expired(now);
        let mailbox = Arc::new(Mailbox::new(queue));
        let id = self.keyspace.watches.add(selector, Arc::clone(&mailbox));
        // The new watcher gets no events for keys that have already expired.
        self.keyspace.watches.advance_expired(now);
        let past = self.keyspace.deadlines.past(now).filter(|key| selector.covers(key));
        let hidden = |key: &&Blob| self.keyspace.keys.get(key).is_some_and(|entry| self.is_expired(entry, now));
        for key in past.filter(hidden).cloned().collect::<Vec<_>>() {
            self.keyspace.watches.set_expired(&key, true);
        }
        Ok((id, mailbox))
    }

    /// Ends a watch.
    pub(crate) fn unwatch(&mut self, selector: &Selector, id: WatchId) {
        self.keyspace.watches.remove(selector, id);
    }

    /// Clears a watcher's queue, so that its next event is the first change to what readers see now.
    pub(crate) fn restart_watch(&mut self, mailbox: &Mailbox<WatchEvent>, now: WallMs) -> Result<()> {
        self.check_open()?;
        self.tell_expired(now);
        mailbox.clear();
        Ok(())
    }

    /// Clears a watcher's queue and returns the current state as a list of changes from an empty one.
    pub(crate) fn watched_now(
        &mut self,
        selector: &Selector,
        mailbox: &Mailbox<WatchEvent>,
        now: WallMs,
    ) -> Result<Vec<Change>> {
        self.restart_watch(mailbox, now)?;
        let rows = &self.keyspace.keys;
        let mut keys: Vec<_> = match selector {
            Selector::Key(name) => rows.get_key_value(name).into_iter().collect(),
            Selector::Prefix(_) => rows.iter().filter(|(key, _)| selector.covers(key)).collect(),
        };
        keys.retain(|(key, _)| self.live(key, now).is_some());
        keys.sort_by_key(|(key, _)| *key);
        let appear = |(key, entry)| Before::hidden().changes(key, Some(entry), false, None, &self.origins);
        Ok(keys.into_iter().flat_map(appear).collect())
    }

    /// Notifies watchers of the visible changes since the last call, and attributes them to `author`.
    pub(crate) fn tell_watchers(&mut self, author: Option<Origin>, now: WallMs) {
        if self.keyspace.watches.is_empty() {
            return;
        }
        let author = author.map(|origin| self.author(origin));
        for (key, mut before) in self.keyspace.watches.take_touched() {
            let entry = self.keyspace.keys.get(&key);
            let expired = entry.is_some_and(|entry| self.is_expired(entry, now));
            let missed = if let Some(entries) = before.skipped() {
                self.keyspace.watches.deliver_gap(&key, entries)
            } else {
                if expired {
                    before.note_all(entry, &self.origins);
                }
                let seen = entry.filter(|_| !expired);
                let changes = before.changes(&key, seen, expired, author.as_ref().filter(|_| !expired), &self.origins);
                self.keyspace.watches.deliver(&key, &changes)
            };
            self.changes_missed += missed as u64;
            self.keyspace.watches.set_expired(&key, expired);
        }
    }

    /// Runs a command that changes `entries` entries of a key in several operations. Above [`MAX_WATCHED_ENTRIES`],
    /// watchers get a single gap instead of individual changes.
    pub(crate) fn in_bulk<T>(
        &mut self,
        key: &[u8],
        entries: usize,
        now: WallMs,
        command: impl FnOnce(&mut Self) -> T,
    ) -> T {
        if entries <= Knob::WatchedEntries.cap(MAX_WATCHED_ENTRIES) || !self.keyspace.watches.covers(key) {
            return command(self);
        }
        self.keyspace.watches.mute(key);
        let result = command(self);
        self.keyspace.watches.unmute(entries);
        self.tell_watchers(None, now);
        result
    }

    /// Notifies watchers of expired keys. This runs before any other notification, so that an expiry is not attributed
    /// to the author of the next operation.
    #[inline]
    pub(crate) fn tell_expired(&mut self, now: WallMs) {
        if !self.keyspace.watches.is_empty() {
            self.tell_watchers_of_expired(now);
        }
    }

    fn tell_watchers_of_expired(&mut self, now: WallMs) {
        let from = self.keyspace.watches.advance_expired(now);
        for key in self.keyspace.deadlines.between(from, now) {
            self.keyspace.watches.touch_all(&self.keyspace.keys, key, &self.origins);
        }
        self.tell_watchers(None, now);
    }

    /// Changes whether an origin's ephemeral entries are visible, and notifies watchers.
    pub(crate) fn change_standing(&mut self, ix: OriginIx, standing: Standing, now: WallMs) {
        self.tell_expired(now);
        if !self.keyspace.watches.is_empty() {
            for place in self.keyspace.ledger.places_of(ix) {
                self.keyspace.watches.touch_place(&self.keyspace.keys, place, &self.origins);
            }
        }
        self.origins.set_standing(ix, standing);
        self.tell_watchers(None, now);
    }

    /// The next time at which a key expires.
    pub(crate) fn next_deadline(&self) -> Option<WallMs> {
        self.keyspace.deadlines.next()
    }

    pub(crate) fn author(&self, origin: Origin) -> Author {
        let node = if origin == self.origin() { self.node.as_ref() } else { self.others.get(&origin) };
        Author { origin, node: node.cloned() }
    }
}
