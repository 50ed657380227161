//! The game: one star shines in each room, and the first player to take it gets a point.
//!
//! The star is a number, from which each page knows where it shines. A player takes it by putting the next number in
//! its place, which happens at the key's home: one server decides for all, so that a star never gives two points.
//! Points add up on any server.

use std::collections::BTreeMap;

use headcount::{Bytes, ClusterPresence, Error, Presence as _};
use serde_json::{Value, json};

/// The star and the points of a room that nobody plays in are forgotten after this.
const HOUR: i64 = 3600;

/// What the keys of a room's game begin with.
pub(crate) fn prefix(room: &str) -> String {
    format!("stars:{room}:")
}

/// The star and the points, as this server knows them.
pub(crate) async fn sky(presence: &ClusterPresence, room: &str) -> Result<Value, Error> {
    let star = presence.get(prefix(room) + "star").await?;
    let points = presence.hgetall(prefix(room) + "points").await?;
    let points: BTreeMap<String, i64> = points.iter().map(|(player, points)| (text(player), number(points))).collect();
    Ok(json!({ "star": star.as_ref().map_or(0, number), "points": points }))
}

/// Gives a player the point for a star, unless another was faster. This takes some seconds while a server dies.
pub(crate) async fn take(presence: ClusterPresence, room: String, player: String, star: u32) -> Result<(), Error> {
    let (shining, next) = (star.to_string(), (i64::from(star) + 1).to_string());
    let shining = (star > 0).then_some(shining.as_bytes()); // the first star has no key yet
    if presence.compare_and_set_ex(prefix(&room) + "star", shining, next, HOUR).await? {
        presence.hincrbyex(prefix(&room) + "points", player, 1, HOUR).await?;
    }
    Ok(())
}

pub(crate) fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn number(bytes: &Bytes) -> i64 {
    text(bytes).parse().unwrap_or_default()
}
