//! What the handler of offline events reads and writes.

use bytes::Bytes;
use headcount_cluster::WallMs;

use super::field_watch::{FieldWatch, LocalHash};
use super::player_stream::LocalTopic;
use super::queries::query;
use crate::api::handle::ClusterPresence;
use crate::replica::presences::StoredRef;
use crate::replica::presences::keys::{mark_field, marks_key, topic_key};
use crate::replica::presences::mark::{Departure, Mark};
use crate::types::error::{Error, Result};

/// It keeps the changes of a player with thousands of sessions from taking quadratic time.
const MAX_SEARCHED_SESSIONS: usize = 16;

/// A roster's sessions and its offline marks, in one replica.
#[derive(Debug, Clone)]
pub struct MarkedRoster {
    sessions: LocalTopic,
    topic_key: Bytes,
    marks: LocalHash,
}

/// What is stored of a player.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MarkedPlayer {
    /// Whether the player has a session.
    pub is_listed: bool,
    /// The value of their mark.
    pub mark: Option<Bytes>,
    /// Whether that is the login mark of a connected session.
    pub is_mark_current: bool,
}

#[allow(clippy::missing_errors_doc)] // only `Error::Closed`
impl MarkedRoster {
    /// It may wait for the presence index.
    pub async fn open(sessions: LocalTopic, marks: LocalHash) -> Result<Self> {
        query(sessions.presence.shared(), |_| ()).await?;
        Ok(Self {
            topic_key: topic_key(&sessions.topic),
            sessions,
            marks,
        })
    }

    /// Watches both hashes. Their fields have the same form.
    pub fn watch(&self) -> Result<FieldWatch> {
        FieldWatch::open(vec![self.marks.clone(), self.sessions.clone().into()])
    }

    /// Reads a player, in a time that does not depend on their number of sessions.
    pub fn read(&self, player: &[u8]) -> Result<MarkedPlayer> {
        self.sessions.presence.read(|state, now| {
            let queries = state.presence_queries(now)?.ok_or(Error::Closed)?;
            let mark = state.read_mark(&self.marks.key, player, now);
            let is_current = |mark| state.marked_session(&self.topic_key, player, mark, now);
            let is_mark_current = mark.as_ref().and_then(is_current).is_some();
            let first_session = || queries.each_session_of(&self.sessions.topic, player).next();
            Ok(MarkedPlayer {
                is_listed: is_mark_current || first_session().is_some(),
                mark,
                is_mark_current,
            })
        })
    }

    /// One of a player's connected sessions, or if `may_be_away` of any.
    pub fn find_session(&self, player: &[u8], may_be_away: bool) -> Option<StoredRef> {
        self.sessions.presence.read(|state, now| {
            let queries = state.presence_queries(now).ok()??;
            let sessions = || queries.each_session_of(&self.sessions.topic, player);
            let session = sessions().find(|it| !it.is_away);
            let session = session.or_else(|| sessions().next().filter(|_| may_be_away))?;
            Some(session.reference.stored())
        })
    }

    /// One of a player's first few sessions that is connected, and is not this one.
    pub fn other_connected_session(&self, player: &[u8], than: StoredRef) -> Option<StoredRef> {
        self.sessions.presence.read(|state, now| {
            let queries = state.presence_queries(now).ok()??;
            let sessions = queries.each_session_of(&self.sessions.topic, player);
            let mut first = sessions.take(MAX_SEARCHED_SESSIONS);
            Some(
                first
                    .find(|it| !it.is_away && it.reference.stored() != than)?
                    .reference
                    .stored(),
            )
        })
    }

    /// What is known of the session of a login mark, which was first missed at `seen_at`.
    pub fn departure(
        &self,
        player: &[u8],
        session: Option<StoredRef>,
        seen_at: WallMs,
    ) -> Departure {
        (self.sessions.presence)
            .read(|state, _| state.departure_of_vanished(&self.topic_key, player, session, seen_at))
    }
}

#[doc(hidden)] // for rosters
#[allow(clippy::missing_errors_doc)]
impl ClusterPresence {
    /// Writes or removes a player's mark, unless it no longer has the value `old`.
    pub fn replace_mark(
        &self,
        topic: &[u8],
        player: &[u8],
        old: Option<&Bytes>,
        new: Option<Mark>,
    ) -> Result<()> {
        let (topic_key, marks_key) = (topic_key(topic), marks_key(topic));
        self.write(|state, _, now| {
            let replica = &mut state.replica;
            replica.check_open()?;
            match new {
                _ if replica.read_mark(&marks_key, player, now).as_ref() != old => Ok(()),
                Some(Mark::End(it)) => replica.write_departure(&topic_key, player, it, now),
                Some(mark @ Mark::Login(_)) => replica.write_mark(&topic_key, player, &mark, now),
                None => (replica.hdel(&marks_key, &[&mark_field(player)], now)).map(drop),
            }
        })
    }

    /// Whether a player that this node does not list is probably offline.
    pub fn can_judge_absence(&self) -> bool {
        self.read(|state, _| {
            state.ready().is_some()
                && !state.peers.is_outnumbered()
                && !state.is_outnumbered_by_files()
        })
    }

    /// Whether this node is about to list sessions that it does not list yet.
    pub fn is_catching_up(&self) -> bool {
        self.read(|state, _| {
            state.is_incomplete()
                || state.has_returning_nodes()
                || !state.keyspace.watches.presences.sweeps.is_empty()
        })
    }
}
