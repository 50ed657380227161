//! Presence inspection for operators: pages of a topic, and a search for players.
//!
//! Unlike an application's queries, each result is bounded in sessions and in bytes, however many
//! sessions one player has and however long their names and metadata are.

use bytes::Bytes;
use headcount_cluster::{NodeId, WallMs};

use super::inspect::InspectLimits;
use super::presence_queries::{PresenceQueries, concat};
use crate::collections::blob::Blob;
use crate::replica::Replica;
use crate::replica::presences::StoredRef;
use crate::replica::presences::index::PresenceIndex;
use crate::replica::presences::keys::{parse_field, session_field};
use crate::replica::presences::visit::VisitId;

/// A result ends early once its keys are this long in total, because a lookup hashes a whole key.
const MAX_KEY_BYTES_PER_RESULT: usize = 1024 * 1024;

/// How many sessions are searched for the one that a cursor with a truncated key refers to.
const MAX_CURSOR_CANDIDATES: usize = 4096;

/// A tracked session. Its key and metadata are truncated to the requested limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionInfo {
    /// The topic's whole name.
    pub topic: Bytes,
    /// The tracking key.
    pub key: Bytes,
    /// The full length of the key.
    pub key_bytes: usize,
    /// The metadata.
    pub meta: Bytes,
    /// The full length of the metadata.
    pub meta_bytes: usize,
    /// The node on which it was tracked, also if a Redis client owns it.
    pub node: Option<NodeId>,
    /// Whether it has lost its connection or its node.
    pub is_away: bool,
}

/// Sessions in the order of their keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionList {
    /// At most as many as were requested.
    pub sessions: Vec<SessionInfo>,
    /// A cursor for the first session that was left out: its field, with the key truncated.
    pub next: Option<Bytes>,
}

/// A replica whose index has been built.
#[derive(Debug)]
pub struct PresenceInspector<'a> {
    queries: PresenceQueries<'a>,
    limits: InspectLimits,
}

impl Replica {
    /// `None` until a query has built the index, and after the node has stopped.
    pub fn presence_inspector(
        &self,
        limits: InspectLimits,
        now: WallMs,
    ) -> Option<PresenceInspector<'_>> {
        let queries = self.presence_queries(now).ok()??;
        Some(PresenceInspector { queries, limits })
    }

    /// Whether the index has been started, or is expected to fit into `max_memory_bytes`.
    pub fn has_room_for_presence_index(&self) -> bool {
        let counts = self.keyspace.ledger.sessions();
        let needed =
            PresenceIndex::estimate_bytes(counts.topics(), counts.entries().values().sum());
        self.presence_indexer.is_some()
            || self.memory_bytes() + needed <= self.limits.max_memory_bytes
    }
}

impl PresenceInspector<'_> {
    /// A topic's numbers of players and of sessions.
    pub fn count(&self, topic: &[u8]) -> (usize, usize) {
        let occupancy = self.queries.occupancy(topic);
        (occupancy.players, occupancy.sessions)
    }

    /// A topic's first page, or the one at a [cursor](SessionList::next). `None` if the cursor is
    /// malformed, or if its key is truncated and its session cannot be found.
    pub fn page(&self, topic: &[u8], cursor: Option<&[u8]>) -> Option<SessionList> {
        let index = self.queries.index;
        let (reference, key) = cursor.map_or(Some((StoredRef::MIN, &[][..])), parse_field)?;
        let first = if key.len() <= self.limits.bytes {
            (Blob::from(key), reference)
        } else {
            let candidates = index.sessions_from(topic, key).take(MAX_CURSOR_CANDIDATES);
            let mut candidates = candidates.take_while(|(known, _)| known.starts_with(key));
            candidates.find(|(_, known)| *known == reference)?.clone()
        };
        let listed = index.sessions_at(topic, &first);
        Some(self.list(listed.map(|session| (topic, session))))
    }

    /// The first sessions of the players whose keys begin with `prefix`, in all topics.
    pub fn find(&self, prefix: &[u8]) -> SessionList {
        let index = self.queries.index;
        self.list(index.players_with_prefix(prefix).flat_map(|(key, topic)| {
            let sessions = index.sessions_from(topic, key);
            let sessions = sessions.take_while(move |(known, _)| known == key);
            sessions.map(move |session| (&topic[..], session))
        }))
    }

    fn list<'b>(
        &self,
        listed: impl Iterator<Item = (&'b [u8], &'b (Blob, StoredRef))>,
    ) -> SessionList {
        let mut list = SessionList::default();
        let mut key_bytes = 0;
        for (visited, (topic, (key, reference))) in listed.enumerate() {
            if visited == self.limits.items || key_bytes > MAX_KEY_BYTES_PER_RESULT {
                // The additional byte tells `page` that the key may be truncated.
                let start = &key[..key.len().min(self.limits.bytes + 1)];
                list.next = Some(session_field(*reference, start));
                break;
            }
            key_bytes += key.len();
            list.sessions.extend(self.describe(topic, key, *reference));
        }
        list
    }

    /// `None` for a session whose node is Down, until the sweep unlists it.
    fn describe(&self, topic: &[u8], key: &[u8], reference: StoredRef) -> Option<SessionInfo> {
        let replica = self.queries.replica;
        let authors = &*replica.origins;
        let fields = self.queries.fields_of(topic)?;
        let register = fields.registers.get(&concat(&reference.digits(), key))?;
        let (tag, meta, _) = register.winner(authors, |tag| authors.is_visible(tag))?;
        let (_, meta) = VisitId::split(reference, meta);
        let truncate =
            |bytes: &[u8]| Bytes::copy_from_slice(&bytes[..bytes.len().min(self.limits.bytes)]);
        Some(SessionInfo {
            topic: Bytes::copy_from_slice(topic),
            key: truncate(key),
            key_bytes: key.len(),
            meta: truncate(meta),
            meta_bytes: meta.len(),
            node: replica.author(authors.name(tag.origin)).node,
            is_away: authors.is_away(tag.origin, tag.owner),
        })
    }
}
