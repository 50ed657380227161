//! What a roster returns, and its conversion from stored bytes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

use headcount_presence::api::json::Codec;
use headcount_presence::api::track::PlayerChanges;
use headcount_presence::{PresenceRef, Presences, Present};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// One session of a player. In JSON: `{"reference":"..","meta":{"level":7}}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Session<M> {
    /// The session's identifier. It reveals neither the session's server nor the time of its login.
    pub reference: PresenceRef,
    /// `None` if the stored value is not the JSON of an `M`, for example during a deploy. The player
    /// is listed and counted all the same.
    ///
    /// An empty stored value reads as `null`. The node logs at most one warning a minute about
    /// values that it cannot decode.
    pub meta: Option<M>,
    /// Whether it has lost its connection or its server, and is kept for the roster's
    /// [`reconnect_window`](super::Roster::reconnect_window). Messages to its player do not
    /// reach it. JSON has this field only if it is `true`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub away: bool,
}

/// Players by key, each with at least one session: the connected ones, and then those that are away, each
/// with the latest login first. Sessions that another interface has tracked have no login time, and follow
/// the others. If it has tracked a key that is not valid UTF-8, its invalid bytes become U+FFFD.
pub type List<M> = BTreeMap<String, Vec<Session<M>>>;

/// Some of a roster's players.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Page<M> {
    /// The players of this page.
    pub players: List<M>,
    /// The cursor for the next page. `None` on the last page.
    pub next: Option<String>,
}

/// The changes since a stream's previous update. It can be sent to a browser as it is.
///
/// To keep a list, clear it if `snapshot` is set, then insert `players`, and remove `gone`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Update<M> {
    /// Whether this is a stream's first update, which lists everyone who is there.
    pub snapshot: bool,
    /// The players who have arrived or changed, each with all of their current sessions.
    pub players: List<M>,
    /// The keys in `players` that were not there before.
    pub arrived: Vec<String>,
    /// The players who have no session any more, or are no longer followed.
    pub gone: Vec<String>,
    /// The number of players in the list after this update. For a follower, that is how many of its
    /// players are there.
    pub count: usize,
}

/// A roster's name and the type of its metadata.
pub(crate) struct Decoding<M> {
    pub(crate) codec: Arc<Codec>,
    pub(crate) name: Arc<str>,
    pub(crate) is_simulated: bool,
    pub(crate) meta: PhantomData<fn(M) -> M>,
}

impl<M: DeserializeOwned> Decoding<M> {
    pub(crate) fn update(&self, changes: &PlayerChanges) -> Update<M> {
        self.record_update(changes);
        let players = changes.players.iter().map(|it| &it.player);
        Update {
            snapshot: changes.is_snapshot,
            players: self.collect(players.map(|it| (&it.key[..], &it.sessions[..]))),
            arrived: changes.arrived().map(|key| text(key)).collect(),
            gone: changes.gone.iter().map(|key| text(key)).collect(),
            count: changes.count,
        }
    }

    pub(crate) fn list(&self, presences: &Presences) -> List<M> {
        self.collect(presences.iter().map(|(key, it)| (&key[..], &it[..])))
    }

    fn collect<'a>(&self, players: impl Iterator<Item = (&'a [u8], &'a [Present])>) -> List<M> {
        let decode = |(key, sessions)| (text(key), self.sessions(sessions));
        let mut players: Vec<(String, Vec<Session<M>>)> = players.map(decode).collect();
        // Two keys that are not valid UTF-8 can become equal. Otherwise they are sorted already, and
        // the map is built without a search.
        players.sort_by(|a, b| a.0.cmp(&b.0));
        players.dedup_by(|later, kept| {
            let is_same = later.0 == kept.0;
            if is_same {
                kept.1.append(&mut later.1);
            }
            is_same
        });
        players.into_iter().collect()
    }
}

impl<M> Decoding<M> {
    pub(crate) fn sessions<T: DeserializeOwned>(&self, sessions: &[Present]) -> Vec<Session<T>> {
        let decode = |session: &Present| Session {
            reference: session.reference,
            meta: self.codec.decode(&self.name, &session.meta),
            away: session.is_away,
        };
        let mut decoded: Vec<_> = sessions.iter().map(decode).collect();
        decoded.sort_by_key(|it| {
            (
                it.away,
                Reverse(it.reference.stored().login().map(|it| it.time)),
            )
        });
        decoded
    }
}

impl<M> Clone for Decoding<M> {
    fn clone(&self) -> Self {
        Self {
            codec: Arc::clone(&self.codec),
            name: Arc::clone(&self.name),
            is_simulated: self.is_simulated,
            meta: PhantomData,
        }
    }
}

pub(crate) fn text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}
