//! Ordered indexes of the present sessions: by topic, and by tracking key.
//!
//! They hold names only; metadata stays in the replica. Invariant: a topic is listed while it has a
//! session, and a pair of key and topic while the key has a session there.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{self, Unbounded};

use super::reference::StoredRef;
use super::reservations::Reservations;
use crate::collections::blob::Blob;
use crate::collections::small_map::SmallMap;
use crate::collections::work;

/// The accounted bytes of a topic, of a player in a topic and of a session, without long names.
const TOPIC_BYTES: usize = 144;
const PLAYER_BYTES: usize = 56;
const SESSION_BYTES: usize = 48;
const ABANDONED_BYTES: usize = 72;

#[derive(Debug, Default)]
pub(crate) struct PresenceIndex {
    topics: BTreeMap<Blob, Topic>,
    /// Pairs of a key and a topic.
    by_key: BTreeSet<(Blob, Blob)>,
    /// The sessions that a login ends, by topic. It visits only these, however many its player has.
    abandoned: BTreeSet<(Blob, Session)>,
    /// Only the leader has any. They last for a round trip, and are not accounted.
    reservations: Reservations,
    bytes: usize,
}

/// A tracking key, and one of its sessions.
type Session = (Blob, StoredRef);

#[derive(Debug, Default)]
pub(crate) struct Topic {
    sessions: SmallMap<Session, ()>,
    players: usize,
}

/// The numbers of players and of sessions in a topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Occupancy {
    pub(crate) players: usize,
    pub(crate) sessions: usize,
}

impl PresenceIndex {
    /// Adds a session. Returns whether it is new.
    pub(crate) fn insert(&mut self, topic: &[u8], key: &[u8], reference: StoredRef) -> bool {
        // Short blobs compare faster than slices.
        let entry = self.topics.entry(topic.into());
        let name = entry.key().clone();
        let entry = entry.or_insert_with(|| {
            self.bytes += TOPIC_BYTES + Blob::heap_bytes(topic.len());
            Topic::default()
        });
        let key = entry.stored_key(key).cloned().unwrap_or_else(|| {
            let key = Blob::from(key);
            entry.players += 1;
            self.reservations.set_listed(topic, &key, true);
            self.bytes += PLAYER_BYTES + Blob::heap_bytes(key.len());
            self.by_key.insert((key.clone(), name));
            key
        });
        let is_new = entry.sessions.insert_new((key, reference), ());
        self.bytes += usize::from(is_new) * SESSION_BYTES;
        is_new
    }

    /// Removes a session. Returns whether it was listed.
    pub(crate) fn remove(&mut self, topic: &[u8], key: &[u8], reference: StoredRef) -> bool {
        let session = (Blob::from(key), reference);
        let name = Blob::from(topic);
        let Some(entry) = self.topics.get_mut(&name) else {
            return false;
        };
        if entry.sessions.remove(&session).is_none() {
            return false;
        }
        self.bytes -= SESSION_BYTES;
        if entry.stored_key(key).is_none() {
            entry.players -= 1;
            self.reservations.set_listed(topic, key, false);
            self.bytes -= PLAYER_BYTES + Blob::heap_bytes(key.len());
            self.by_key.remove(&(session.0, name.clone()));
        }
        if entry.sessions.is_empty() {
            self.bytes -= TOPIC_BYTES + Blob::heap_bytes(topic.len());
            self.topics.remove(&name);
        }
        true
    }

    /// Records whether a session is listed although its guard is gone.
    pub(crate) fn set_abandoned(
        &mut self,
        topic: &[u8],
        (key, reference): (&[u8], StoredRef),
        is_abandoned: bool,
    ) {
        let session = || (topic.into(), (key.into(), reference));
        if is_abandoned {
            self.abandoned.insert(session());
        } else if !self.abandoned.is_empty() {
            self.abandoned.remove(&session());
        }
    }

    pub(crate) fn abandoned_sessions(&self, topic: &[u8], key: &[u8]) -> Vec<StoredRef> {
        let bound = |reference| (Blob::from(topic), (Blob::from(key), reference));
        let range = bound(StoredRef::MIN)..=bound(StoredRef::MAX);
        let sessions = work::counted(self.abandoned.range(range));
        sessions.map(|(_, (_, reference))| *reference).collect()
    }

    /// Counts a player in a topic, with or without a session, until the reservation ends.
    pub(crate) fn reserve(&mut self, topic: &Blob, key: &Blob) {
        self.reservations.add(topic, key, self.lists(topic, key));
    }

    pub(crate) fn end_reservation(&mut self, topic: &[u8], key: &[u8]) {
        self.reservations.remove(topic, key, self.lists(topic, key));
    }

    pub(crate) fn clear_reservations(&mut self) {
        self.reservations = Reservations::default();
    }

    pub(crate) fn is_reserved(&self, topic: &[u8], key: &[u8]) -> bool {
        self.reservations.contains(topic, key)
    }

    pub(crate) fn reserved_players(&self, topic: &[u8]) -> impl Iterator<Item = &Blob> + use<'_> {
        self.reservations.players(topic)
    }

    /// How many players other than this one have a session or a reservation in a topic.
    pub(crate) fn other_players(&self, topic: &[u8], key: &[u8]) -> usize {
        let is_counted = self.lists(topic, key) || self.is_reserved(topic, key);
        self.occupancy(topic).players + self.reservations.unlisted(topic) - usize::from(is_counted)
    }

    fn lists(&self, topic: &[u8], key: &[u8]) -> bool {
        (self.topic(topic)).is_some_and(|it| it.stored_key(key).is_some())
    }

    /// The accounted memory.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.abandoned.len() * ABANDONED_BYTES
    }

    /// The memory of an index in which each session is a different player, and no name is long.
    pub(crate) fn estimate_bytes(topics: usize, sessions: usize) -> usize {
        topics * TOPIC_BYTES + sessions * (PLAYER_BYTES + SESSION_BYTES)
    }

    pub(crate) fn occupancy(&self, topic: &[u8]) -> Occupancy {
        let entry = self.topics.get(topic);
        entry.map_or_default(Topic::occupancy)
    }

    pub(crate) fn topic(&self, topic: &[u8]) -> Option<&Topic> {
        self.topics.get(topic)
    }

    /// A topic's sessions in the order of their keys, beginning with those of `first_key`.
    pub(crate) fn sessions_from(
        &self,
        topic: &[u8],
        first_key: &[u8],
    ) -> impl Iterator<Item = &Session> + use<'_> {
        self.sessions_at(topic, &(first_key.into(), StoredRef::MIN))
    }

    /// A topic's sessions in the order of their keys and references, beginning at `first`.
    pub(crate) fn sessions_at(
        &self,
        topic: &[u8],
        first: &Session,
    ) -> impl Iterator<Item = &Session> + use<'_> {
        let entries = (self.topics.get(topic)).map(|entry| entry.sessions.starting_at(first));
        entries.into_iter().flatten().map(|(session, ())| session)
    }

    /// The keys that begin with `prefix`, each with each of its topics, in order.
    pub(crate) fn players_with_prefix<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = &'a (Blob, Blob)> {
        work::counted(self.by_key.range((prefix.into(), Blob::default())..))
            .take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// The topics in which a key has a session, in order.
    pub(crate) fn topics_of<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a Blob> {
        work::counted(self.by_key.range((key.into(), Blob::default())..))
            .take_while(move |(known, _)| known.equals(key))
            .map(|(_, topic)| topic)
    }

    /// The occupied topics in order, beginning at `start`.
    pub(crate) fn topics_from(
        &self,
        start: Bound<&[u8]>,
    ) -> impl Iterator<Item = (&Blob, Occupancy)> + use<'_> {
        work::counted(self.topics.range::<[u8], _>((start, Unbounded)))
            .map(|(name, entry)| (name, entry.occupancy()))
    }
}

impl Topic {
    fn occupancy(&self) -> Occupancy {
        Occupancy {
            players: self.players,
            sessions: self.sessions.len(),
        }
    }

    pub(crate) fn sessions_from(
        &self,
        first_key: &[u8],
    ) -> impl Iterator<Item = &Session> + use<'_> {
        let entries = (self.sessions).starting_at(&(first_key.into(), StoredRef::MIN));
        entries.map(|(session, ())| session)
    }

    /// The copy of a key that its sessions share, if it has any.
    fn stored_key(&self, key: &[u8]) -> Option<&Blob> {
        let (first, _) = self.sessions_from(key).next()?;
        first.equals(key).then_some(first)
    }
}
