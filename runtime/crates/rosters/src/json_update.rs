//! An update that is forwarded without decoding. A node encodes each changed player once, for all its followers
//! or all its watches.

use std::borrow::Cow;
use std::fmt;

use headcount_presence::api::track::{Player, PlayerChanges};
use headcount_presence::internal::Blob;
use serde::ser::SerializeStruct as _;
use serde::{Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};

use super::results::Decoding;

/// An [`Update`](super::Update) as JSON, from `recv_json`. `to_string` returns its text, and `serde_json`
/// writes that as part of a larger message. No other format can serialize it.
///
/// Each `meta` is the text that was stored, or `null` if that is not valid JSON. So it also has any fields
/// that the roster's type lacks: to hide some from players, use `recv`.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
/// let mut friends = node.roster::<u32>("online").follow(["alice"]).await?;
/// let update = friends.recv_json().await.expect("the node runs");
/// assert_eq!(
///     format!(r#"{{"friends":{update}}}"#),
///     r#"{"friends":{"snapshot":true,"players":{},"arrived":[],"gone":[],"count":0}}"#
/// );
/// # node.leave().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct JsonUpdate(PlayerChanges);

/// The players of an update. Their JSON has already been encoded.
struct Players<'a>(&'a PlayerChanges);

impl<M> Decoding<M> {
    pub(crate) fn json_update(&self, changes: PlayerChanges) -> JsonUpdate {
        self.record_update(&changes);
        for change in &changes.players {
            self.sessions_json(&change.player);
        }
        JsonUpdate(changes)
    }

    pub(crate) fn sessions_json<'a>(&self, player: &'a Player) -> &'a RawValue {
        player.json.get_or_init(|| {
            let sessions = self.sessions::<Box<RawValue>>(&player.sessions);
            to_raw_value(&sessions).expect("sessions are JSON")
        })
    }
}

impl Serialize for JsonUpdate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let changes = &self.0;
        let mut update = serializer.serialize_struct("Update", 5)?;
        update.serialize_field("snapshot", &changes.is_snapshot)?;
        update.serialize_field("players", &Players(changes))?;
        update.serialize_field("arrived", &texts(changes.arrived()))?;
        update.serialize_field("gone", &texts(changes.gone.iter()))?;
        update.serialize_field("count", &changes.count)?;
        update.end()
    }
}

impl Serialize for Players<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let players = self.0.players.iter().map(|it| &it.player);
        serializer.collect_map(players.map(|it| (String::from_utf8_lossy(&it.key), it.json.get())))
    }
}

impl fmt::Display for JsonUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Debug for JsonUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JsonUpdate({self})")
    }
}

fn texts<'a>(keys: impl Iterator<Item = &'a Blob>) -> Vec<Cow<'a, str>> {
    keys.map(|key| String::from_utf8_lossy(key)).collect()
}
