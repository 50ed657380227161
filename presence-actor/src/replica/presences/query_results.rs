//! Public types for counts and pages.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::index::Occupancy;
use super::json;
use super::types::Presences;
use crate::types::error::{Error, Result};
use crate::types::limits::MAX_PAGE_PLAYERS;

/// How many are present in a topic. In JSON: `{"topic":"room:1","players":2,"sessions":3}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PresenceCount {
    /// The topic's name.
    #[serde(with = "json::text")]
    pub topic: Bytes,
    /// The number of different tracking keys.
    pub players: usize,
    /// The number of sessions. A player has one for each call of [`track`](crate::Tracking::track).
    pub sessions: usize,
}

impl PresenceCount {
    pub(crate) fn new(topic: Bytes, occupancy: Occupancy) -> Self {
        Self {
            topic,
            players: occupancy.players,
            sessions: occupancy.sessions,
        }
    }

    /// Without a listing, the topic is empty.
    #[doc(hidden)]
    pub fn of_listing(topic: Bytes, listing: Option<&TopicListing>) -> Self {
        Self {
            topic,
            players: listing.map_or(0, |it| it.players),
            sessions: listing.map_or(0, |it| it.sessions),
        }
    }

    /// Counts a whole list, for a backend without an index.
    #[doc(hidden)]
    pub fn of_list(topic: Bytes, list: &Presences) -> Self {
        Self {
            topic,
            players: list.len(),
            sessions: list.values().map(Vec::len).sum(),
        }
    }
}

/// An occupied topic's counts, and the info of its roster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct TopicListing {
    pub players: usize,
    pub sessions: usize,
    pub info: Option<Bytes>,
}

/// An item of [`CountUpdates`](crate::CountUpdates). In JSON: `{"counts":[..],"snapshot":false}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CountUpdate {
    /// The topics whose counts have changed, in byte order. A count of zero means that the topic has
    /// become empty.
    pub counts: Vec<PresenceCount>,
    /// Whether this is a stream's first update, which lists all occupied topics.
    #[serde(rename = "snapshot")]
    pub is_snapshot: bool,
}

/// Some of a topic's players, in the byte order of their keys. In JSON:
/// `{"presences":{"alice":[{"meta":"..","reference":".."}]},"next":"alice"}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PresencePage {
    /// The players of this page, each with all of their sessions.
    #[serde(with = "json::presences")]
    pub presences: Presences,
    /// The cursor for the next page, which is the last key of this one. `None` on the last page.
    #[serde(with = "json::optional_text")]
    pub next: Option<Bytes>,
}

impl PresencePage {
    /// Checks the number of players that a caller has asked for.
    #[doc(hidden)]
    pub fn check_size(size: usize) -> Result<()> {
        let is_valid = (1..=MAX_PAGE_PLAYERS).contains(&size);
        is_valid.then_some(()).ok_or(Error::InvalidPageSize {
            limit: MAX_PAGE_PLAYERS,
        })
    }

    /// Takes a page from sessions that are sorted by key.
    #[doc(hidden)]
    pub fn collect(
        sessions: impl Iterator<Item = (Bytes, super::Present)>,
        after: Option<&[u8]>,
        size: usize,
    ) -> Self {
        let mut page = Self::default();
        for (key, session) in sessions.skip_while(|(key, _)| Some(&key[..]) <= after) {
            if page.presences.len() == size && !page.presences.contains_key(&key) {
                page.next = page.presences.keys().next_back().cloned();
                break;
            }
            page.presences.entry(key).or_default().push(session);
        }
        for sessions in page.presences.values_mut() {
            sessions.sort_by_key(super::Present::rank);
        }
        page
    }
}
