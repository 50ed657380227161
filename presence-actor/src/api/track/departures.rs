//! How a session stops being connected in a cluster, and what it then writes.
//!
//! An end mark precedes the change of its session, so no node sees the absence without its cause.

use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;

use crate::api::handle::ClusterPresence;
use crate::format::dot::Owner;
use crate::protocol::State;
use crate::replica::presences::keys::{
    KEY_PREFIX, join_names, marks_key, parse_field, session_field, split_names, topic_key,
};
use crate::replica::presences::login::SessionOptions;
use crate::replica::presences::mark::{Cause, Departure, Mark};
use crate::replica::presences::{PresenceRef, StoredRef};
use crate::types::error::Result;
use crate::types::reserved_keys::DEADLINES_KEY;

/// Why a guard gives up its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// The session is away for its reconnect window.
    Dropped,
    /// The same, because its node leaves.
    NodeLeft,
    /// It ends at once. If it would linger, so do its player's sessions that are away.
    Ended,
    /// It ends at once.
    Kicked,
    /// It ends at once, and its player stays connected through a later login or a resume.
    Replaced,
}

impl Ending {
    /// The cause in its end mark, if it writes one.
    pub fn cause(self) -> Option<Cause> {
        match self {
            Self::Dropped => Some(Cause::Dropped),
            Self::NodeLeft => Some(Cause::ServerGone),
            Self::Ended | Self::Kicked => Some(Cause::Ended),
            Self::Replaced => None,
        }
    }

    /// Whether the session is away afterwards, if it has a reconnect window.
    pub fn lingers(self) -> bool {
        matches!(self, Self::Dropped | Self::NodeLeft)
    }
}

/// Where a session is stored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location {
    pub(super) hash_key: Box<[u8]>,
    pub(super) field: Box<[u8]>,
}

/// What has become of a session that is no longer connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Away,
    Removed,
    /// Something else had removed it.
    Missing,
}

impl Location {
    pub(super) fn new(topic: &[u8], player: &[u8], reference: StoredRef) -> Self {
        Self {
            hash_key: Vec::from(topic_key(topic)).into(),
            field: Vec::from(session_field(reference, player)).into(),
        }
    }

    /// The key under which the session is tracked.
    pub(super) fn player(&self) -> &[u8] {
        self.field.get(StoredRef::DIGITS..).unwrap_or_default()
    }

    pub(super) fn topic(&self) -> &[u8] {
        self.hash_key.strip_prefix(KEY_PREFIX).unwrap_or_default()
    }

    fn reference(&self) -> StoredRef {
        parse_field(&self.field).map_or(StoredRef::MIN, |(reference, _)| reference)
    }

    /// Makes a connected session away for `linger`, or removes it.
    pub(super) fn depart(
        &self,
        state: &mut State,
        ending: Ending,
        linger: Duration,
        now: WallMs,
    ) -> Result<Outcome> {
        let reference = self.reference();
        let options = SessionOptions::of(reference);
        if ending == Ending::Replaced {
            // No node may see the removal before the login that has replaced the session.
            state.replica.fence_on_applied();
        }
        if !options.is_marked && linger.is_zero() {
            return self.remove_connected(state, now);
        }
        let Some(meta) = state.hget(&self.hash_key, &self.field, now)? else {
            return Ok(Outcome::Missing);
        };
        let stays = ending.lingers() && !linger.is_zero();
        let end = now.plus_ms(if stays { linger.as_millis() as u64 } else { 0 });
        if let Some(cause) = ending.cause().filter(|_| options.is_marked) {
            let departure = Departure {
                reference,
                since: now,
                end,
                cause,
                meta: Some(meta.clone()),
            };
            self.write_end_mark(state, departure, now)?;
        }
        if !stays {
            return self.remove_connected(state, now);
        }
        self.share(state, &meta, end, now)?;
        Ok(Outcome::Away)
    }

    fn remove_connected(&self, state: &mut State, now: WallMs) -> Result<Outcome> {
        Ok(
            match state.replica.hdel(&self.hash_key, &[&self.field], now)? {
                0 => Outcome::Missing,
                _ => Outcome::Removed,
            },
        )
    }

    /// Leaves the mark of another connected session, which will write its own end.
    fn write_end_mark(&self, state: &mut State, departure: Departure, now: WallMs) -> Result<()> {
        let (replica, player) = (&mut state.replica, self.player());
        let mark = replica.read_mark(&marks_key(self.topic()), player, now);
        let connected =
            mark.and_then(|it| replica.marked_session(&self.hash_key, player, &it, now));
        if connected.is_some_and(|it| it != departure.reference) {
            return Ok(());
        }
        replica.write_departure(&self.hash_key, player, departure, now)
    }

    /// Makes the session a shared entry with a deadline. That is allowed at the memory limit, because it
    /// adds little, and only for a while.
    fn share(&self, state: &mut State, meta: &Bytes, end: WallMs, now: WallMs) -> Result<()> {
        let (replica, deadline) = (&mut state.replica, end.0.to_string());
        let record: [&[u8]; 2] = [&self.record(), deadline.as_bytes()];
        replica.write_fields(Owner::SHARED, DEADLINES_KEY, &record, now)?;
        replica.write_fields(Owner::SHARED, &self.hash_key, &[&self.field, meta], now)?;
        Ok(())
    }

    /// The sessions of this one's player that are away for good. The presence index must be built.
    pub(super) fn abandoned_of_player(&self, state: &State, now: WallMs) -> Vec<Self> {
        let (topic, player) = (self.topic(), self.player());
        let queries = state.presence_queries(now).ok().flatten();
        let sessions = queries.map(|it| it.abandoned_sessions(topic, player));
        let locate = |reference| Self::new(topic, player, reference);
        sessions.into_iter().flatten().map(locate).collect()
    }

    /// Removes a session with its deadline. It fails only if the node has stopped, or if the key no longer
    /// is a topic.
    pub(super) fn remove(&self, state: &mut State, now: WallMs) {
        drop(state.replica.hdel(&self.hash_key, &[&self.field], now));
        drop(state.replica.hdel(DEADLINES_KEY, &[&self.record()], now));
        state.release_seat(self.reference());
    }

    /// Ends a session that is away. Its player has been absent since it was last connected.
    fn end_away(&self, state: &mut State, now: WallMs) -> Result<()> {
        let (reference, player) = (self.reference(), self.player());
        let mark = state.read_mark(&marks_key(self.topic()), player, now);
        let earlier = match mark.as_ref().map(Mark::parse) {
            Some(Mark::End(departure)) => Some(departure),
            Some(Mark::Login(session)) if session == reference => {
                Some(state.departure_of_vanished(&self.hash_key, player, Some(session), now))
            }
            Some(Mark::Login(_)) | None => None,
        };
        if let Some(earlier) = earlier {
            let departure = Departure {
                end: now,
                cause: Cause::Ended,
                ..earlier
            };
            (state.replica).write_departure(&self.hash_key, player, departure, now)?;
        }
        self.remove(state, now);
        Ok(())
    }

    /// Its field in [`DEADLINES_KEY`].
    fn record(&self) -> Vec<u8> {
        join_names(&self.hash_key, &self.field)
    }

    /// A client may have written the record, so it can name only a session.
    pub(super) fn from_record(record: &[u8]) -> Option<Self> {
        let (hash_key, field) = split_names(record)?;
        hash_key.starts_with(KEY_PREFIX).then(|| Self {
            hash_key: hash_key.into(),
            field: field.into(),
        })
    }
}

/// Ends sessions of any node at once, whether they are connected or away.
pub(super) fn end_sessions(
    state: &mut State,
    sessions: impl IntoIterator<Item = Location>,
    now: WallMs,
) -> Result<()> {
    for session in sessions {
        match state.visible_entry(&session.hash_key, &session.field, now) {
            Some(entry) if state.origins.is_away(entry.origin, entry.owner) => {
                session.end_away(state, now)?;
            }
            Some(_) => _ = session.depart(state, Ending::Kicked, Duration::ZERO, now)?,
            None => {}
        }
    }
    Ok(())
}

impl ClusterPresence {
    /// Does what [`Ending::Ended`] would have done for a session that was dropped, if it is still away.
    ///
    /// # Errors
    /// [`Error::Closed`](crate::Error::Closed).
    #[doc(hidden)] // for the npm package
    pub fn end_dropped_session(
        &self,
        topic: &[u8],
        player: &[u8],
        reference: PresenceRef,
    ) -> Result<()> {
        let dropped = Location::new(topic, player, reference.stored());
        self.write(|state, _, now| {
            let mut sessions = dropped.abandoned_of_player(state, now);
            if !sessions.contains(&dropped) {
                sessions.clear();
            }
            end_sessions(state, sessions, now)
        })
    }
}
