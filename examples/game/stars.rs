//! The game: one star shines in each room, and the first player to take it gets a point.
//!
//! The star is a number, from which each browser derives its position. A player takes it with a
//! compare-and-set to the next number. That command is atomic, because it runs on the
//! leader, so a star never awards two points. Points are counters that any server can increment.

use headcount::{ClusterPresence, Error, Node, Presence as _};
use serde_json::{Value, json};

/// The star and the points of an idle room expire after this many seconds.
const TTL_SECONDS: i64 = 3600;

/// The key prefix for a room's game.
pub(crate) fn prefix(room: &str) -> String {
    format!("stars:{room}:")
}

/// Reads the star and the points from this server's replica.
pub(crate) async fn game_state(node: &Node, room: &str) -> Result<Value, Error> {
    let star = node.counter(prefix(room) + "star").get().await?;
    let points = node.hash::<String, i64>(prefix(room) + "points");
    Ok(json!({ "star": star, "points": points.entries().await? }))
}

/// Awards a player the point for a star, unless another was faster. This can take a few seconds
/// during failover.
pub(crate) async fn take(
    presence: ClusterPresence,
    room: String,
    player: String,
    star: u32,
) -> Result<(), Error> {
    let (current, next) = (star.to_string(), (i64::from(star) + 1).to_string());
    let current = (star > 0).then_some(current.as_bytes()); // the first star has no key yet
    if presence
        .compare_and_set_ex(prefix(&room) + "star", current, next, TTL_SECONDS)
        .await?
    {
        presence
            .hincrbyex(prefix(&room) + "points", player, 1, TTL_SECONDS)
            .await?;
    }
    Ok(())
}
