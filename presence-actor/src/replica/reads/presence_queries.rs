//! Presence queries, and the maintenance of the index that answers them.
//!
//! The first query builds the index, by a scan in slices. From its start, every write to a topic
//! updates the index under the same lock, so callers see their own writes. Both read an entry from
//! the replica and then list or unlist it, which is why their order does not matter.

use std::ops::Bound;

use bytes::Bytes;
use headcount_cluster::WallMs;
use smallvec::SmallVec;

use crate::collections::blob::Blob;
use crate::replica::Replica;
use crate::replica::presences::index::{Occupancy, PresenceIndex};
use crate::replica::presences::keys::{KEY_PREFIX, parse_field, session_field};
use crate::replica::presences::{PresencePage, Present, StoredRef, TopicListing};
use crate::replica::store::accounting::index_memory::IndexMemory;
use crate::replica::store::authors::OriginStatus;
use crate::replica::store::key_state::Fields;
use crate::replica::store::watching::presence_watches::{StaleEntry, Writer};
use crate::types::error::Result;
use crate::types::reserved_keys::ROSTER_INFO_KEY;

/// A topic up to this size is scanned for a player, which misses the cache less often than the index.
/// It is small in tests, so that they exercise both.
const MAX_SCANNED_SESSIONS: usize = if cfg!(test) { 2 } else { 16 };

/// The index, and how far it has been built.
#[derive(Debug)]
pub(crate) struct Indexer {
    index: PresenceIndex,
    memory: IndexMemory,
    /// The next segment of the keyspace to scan. `None` after the last.
    key_cursor: Option<u32>,
    /// The topics that the scan has found, each with the next segment of its fields.
    unscanned: Vec<(Blob, u32)>,
}

impl Indexer {
    fn is_built(&self) -> bool {
        self.key_cursor.is_none() && self.unscanned.is_empty()
    }
}

/// A replica whose index has been built.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PresenceQueries<'a> {
    pub(super) replica: &'a Replica,
    pub(super) index: &'a PresenceIndex,
    now: WallMs,
}

impl Replica {
    /// `None` until [`build_presence_index`](Self::build_presence_index) has finished.
    pub(crate) fn presence_queries(&self, now: WallMs) -> Result<Option<PresenceQueries<'_>>> {
        self.check_open()?;
        let indexer = self.presence_indexer.as_ref().filter(|it| it.is_built());
        Ok(indexer.map(|indexer| PresenceQueries {
            replica: self,
            index: &indexer.index,
            now,
        }))
    }

    /// The index, once it is built.
    pub(crate) fn presence_index(&self) -> Option<&PresenceIndex> {
        let indexer = self.presence_indexer.as_ref().filter(|it| it.is_built());
        indexer.map(|it| &it.index)
    }

    /// The same, for its reservations.
    pub(crate) fn presence_index_mut(&mut self) -> Option<&mut PresenceIndex> {
        let indexer = self.presence_indexer.as_mut().filter(|it| it.is_built());
        indexer.map(|it| &mut it.index)
    }

    /// Starts or continues the build, and visits about `budget` keys and fields.
    pub(crate) fn build_presence_index(&mut self, mut budget: usize, now: WallMs) {
        self.keyspace.watches.presences.start_indexing();
        let mut indexer = self.presence_indexer.take().unwrap_or_else(|| {
            Box::new(Indexer {
                index: PresenceIndex::default(),
                memory: self.index_memory(),
                key_cursor: Some(0),
                unscanned: Vec::new(),
            })
        });
        while budget > 0 && !indexer.is_built() {
            budget = budget.saturating_sub(self.scan_segment(&mut indexer, now).max(1));
        }
        indexer.memory.set(indexer.index.bytes());
        self.presence_indexer = Some(indexer);
    }

    /// Scans a segment of a topic, or else of the keyspace. Returns its length.
    fn scan_segment(&self, indexer: &mut Indexer, now: WallMs) -> usize {
        let Some((hash_key, cursor)) = indexer.unscanned.pop() else {
            let cursor = indexer.key_cursor.unwrap_or_default();
            let (keys, next) = self.keyspace.keys.segment_entries(cursor);
            let found = keys.iter().filter(|(key, _)| key.starts_with(KEY_PREFIX));
            (indexer.unscanned).extend(found.map(|(key, _)| (key.clone(), 0)));
            indexer.key_cursor = (next != 0).then_some(next);
            return keys.len();
        };
        let Ok(Some(hash)) = self.fields(&hash_key, now) else {
            return 0;
        };
        let (fields, next) = hash.registers.segment_entries(cursor);
        for (field, _) in fields {
            self.index_entry(&mut indexer.index, &hash_key, field, None, now);
        }
        if next != 0 {
            indexer.unscanned.push((hash_key, next));
        }
        fields.len()
    }

    /// Reads the entries that have been invalidated, and notifies the streams of counts.
    pub(super) fn update_presence_index(&mut self, now: WallMs) {
        let Some(mut indexer) = self.presence_indexer.take() else {
            return;
        };
        let index = &mut indexer.index;
        let mut stale = self.keyspace.watches.presences.take_stale();
        for StaleEntry {
            hash_key,
            field,
            writer,
        } in stale.drain(..)
        {
            let has_changed = match field {
                Some(field) => self.index_entry(index, &hash_key, &field, writer, now),
                None => self.index_topic(index, &hash_key, now),
            };
            if has_changed {
                let topic = &hash_key[KEY_PREFIX.len()..];
                self.keyspace.watches.presences.invalidate_counts(topic);
            }
        }
        self.keyspace.watches.presences.recycle_stale(stale);
        indexer.memory.set(index.bytes());
        self.presence_indexer = Some(indexer);
    }

    /// Lists or unlists one session. Returns whether that changed the index.
    fn index_entry(
        &self,
        index: &mut PresenceIndex,
        hash_key: &[u8],
        field: &[u8],
        earlier_writer: Option<Writer>,
        now: WallMs,
    ) -> bool {
        let entry = self.visible_entry(hash_key, field, now);
        // Only its metadata has changed. A pending sweep of that writer still covers it.
        if entry.is_some_and(|tag| earlier_writer == Some((tag.origin, tag.owner))) {
            return false;
        }
        let Some((reference, key)) = parse_field(field) else {
            return false;
        };
        let topic = &hash_key[KEY_PREFIX.len()..];
        // The guard of a session whose node is only Down may still live.
        let is_abandoned = entry.is_some_and(|tag| {
            tag.owner.is_shared()
                || tag.owner.window().is_some()
                    && self.origins.status(tag.origin) == OriginStatus::Gone
        });
        index.set_abandoned(topic, (key, reference), is_abandoned);
        if entry.is_some() {
            index.insert(topic, key, reference)
        } else {
            index.remove(topic, key, reference)
        }
    }

    /// Like [`index_entry`](Self::index_entry), for all sessions that are listed or stored.
    fn index_topic(&self, index: &mut PresenceIndex, hash_key: &[u8], now: WallMs) -> bool {
        let listed = index.sessions_from(&hash_key[KEY_PREFIX.len()..], b"");
        let listed: Vec<Bytes> = listed.map(|(key, it)| session_field(*it, key)).collect();
        let hash = self.fields(hash_key, now).ok().flatten();
        let stored = hash.into_iter().flat_map(|hash| hash.registers.iter());
        let mut has_changed = false;
        for field in (listed.iter().map(|it| &it[..])).chain(stored.map(|(it, _)| &it[..])) {
            has_changed |= self.index_entry(index, hash_key, field, None, now);
        }
        has_changed
    }
}

impl<'a> PresenceQueries<'a> {
    pub(crate) fn occupancy(self, topic: &[u8]) -> Occupancy {
        self.index.occupancy(topic)
    }

    pub(crate) fn sessions_of(self, topic: &[u8], key: &[u8]) -> Vec<Present> {
        self.player_reader(topic)(key)
    }

    /// Looks up a topic once, and returns a function that reads a player's sessions in it.
    pub(crate) fn player_reader(self, topic: &[u8]) -> impl Fn(&[u8]) -> Vec<Present> {
        let fields = self.fields_of(topic);
        let is_large = fields.is_some_and(|it| it.registers.len() > MAX_SCANNED_SESSIONS);
        let listed = is_large.then(|| self.index.topic(topic)).flatten();
        move |key| {
            let mut sessions = match (fields, listed) {
                (Some(fields), Some(listed)) => (listed.sessions_from(key))
                    .take_while(|(known, _)| known.equals(key))
                    .filter_map(|(_, reference)| self.read(fields, key, *reference))
                    .collect(),
                (Some(fields), None) if !is_large => self.scan_for(fields, key),
                _ => Vec::new(),
            };
            sessions.sort_by_key(Present::rank);
            sessions
        }
    }

    /// Reads a player's sessions one at a time, in the order of their references.
    pub(crate) fn each_session_of(
        self,
        topic: &[u8],
        key: &'a [u8],
    ) -> impl Iterator<Item = Present> + use<'a> {
        let fields = self.fields_of(topic);
        (self.index.sessions_from(topic, key))
            .take_while(move |(known, _)| known.equals(key))
            .filter_map(move |(_, reference)| self.read(fields?, key, *reference))
    }

    /// A player's sessions that are away, and whose guards are gone.
    pub(crate) fn abandoned_sessions(self, topic: &[u8], key: &[u8]) -> Vec<StoredRef> {
        self.index.abandoned_sessions(topic, key)
    }

    fn scan_for(self, fields: &Fields, key: &[u8]) -> Vec<Present> {
        let stored = fields.registers.iter();
        stored
            .filter(|(field, _)| field.get(StoredRef::DIGITS..) == Some(key))
            .filter_map(|(field, it)| self.replica.read_session(parse_field(field)?.0, it))
            .collect()
    }

    pub(crate) fn page(self, topic: &[u8], after: Option<&[u8]>, size: usize) -> PresencePage {
        let fields = self.fields_of(topic);
        let listed = self.index.sessions_from(topic, after.unwrap_or_default());
        let sessions = listed.filter_map(|(key, reference)| {
            Some((key.to_bytes(), self.read(fields?, key, *reference)?))
        });
        PresencePage::collect(sessions, after, size)
    }

    pub(super) fn fields_of(self, topic: &[u8]) -> Option<&'a Fields> {
        let hash_key = concat(KEY_PREFIX, topic);
        self.replica.fields(&hash_key, self.now).ok()?
    }

    /// `None` for a session whose node is Down, until the sweep unlists it.
    fn read(self, fields: &Fields, key: &[u8], reference: StoredRef) -> Option<Present> {
        let register = fields.registers.get(&concat(&reference.digits(), key))?;
        self.replica.read_session(reference, register)
    }

    pub(crate) fn topics_of(self, key: &[u8]) -> Vec<Bytes> {
        self.index.topics_of(key).map(Blob::to_bytes).collect()
    }

    /// Up to `limit` occupied topics that have a prefix, in order.
    pub(crate) fn occupied(
        self,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Vec<(Bytes, TopicListing)> {
        let start =
            (after.filter(|it| *it >= prefix)).map_or(Bound::Included(prefix), Bound::Excluded);
        let found = self.index.topics_from(start).take(limit);
        found
            .take_while(|(topic, _)| topic.starts_with(prefix))
            .map(|(topic, occupancy)| (topic.to_bytes(), self.with_info(topic, occupancy)))
            .collect()
    }

    /// `None` for an empty topic.
    pub(crate) fn listing(self, topic: &[u8]) -> Option<TopicListing> {
        let occupancy = self.occupancy(topic);
        (occupancy.sessions > 0).then(|| self.with_info(topic, occupancy))
    }

    fn with_info(self, topic: &[u8], occupancy: Occupancy) -> TopicListing {
        TopicListing {
            players: occupancy.players,
            sessions: occupancy.sessions,
            info: self
                .replica
                .hget(ROSTER_INFO_KEY, topic, self.now)
                .ok()
                .flatten(),
        }
    }
}

/// A name for a lookup, on the stack if it has a usual length.
pub(crate) fn concat(prefix: &[u8], rest: &[u8]) -> SmallVec<u8, 96> {
    let mut name = SmallVec::from(prefix);
    name.extend_from_slice_copy(rest);
    name
}
