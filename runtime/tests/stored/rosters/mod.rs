//! Rosters: sessions, seats, kicks and offline marks.

mod admission;
mod lingering;
mod results;
mod visits;

use std::time::Duration;

use headcount::Roster;
use headcount::roster::OfflineEvents;
use serde::{Deserialize, Serialize};

use crate::nodes::in_time;

const MAX_WINDOW: Duration = Duration::from_mins(10);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Player {
    level: u32,
}

/// The level in each session of a player.
async fn levels(roster: &Roster<Player>, player: &str) -> Vec<u32> {
    let sessions = roster.get(player).await.unwrap().into_iter();
    sessions.map(|it| it.meta.unwrap().level).collect()
}

/// Acknowledges an event and returns its player.
async fn handle(events: &mut OfflineEvents) -> String {
    let event = in_time(events.recv()).await.unwrap();
    let player = event.key().to_owned();
    event.ack().await.unwrap();
    player
}
