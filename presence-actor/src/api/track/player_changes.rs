//! The changes to a topic by player, so that a reader need not fold joins and leaves.

use std::sync::Arc;

use crate::collections::blob::Blob;
use crate::replica::presences::Player;

/// The bytes behind a roster's `Update`, which documents the fields. Its lists are sorted by key.
#[derive(Debug, Clone, Default)]
#[allow(missing_docs)]
pub struct PlayerChanges {
    pub is_snapshot: bool,
    pub players: Vec<PlayerChange>,
    pub gone: Vec<Blob>,
    pub count: usize,
}

/// A player who has arrived, or whose sessions have changed.
#[derive(Debug, Clone)]
#[allow(missing_docs)]
pub struct PlayerChange {
    pub player: Arc<Player>,
    pub has_arrived: bool,
}

impl PlayerChanges {
    /// The keys of the players who were not there before.
    pub fn arrived(&self) -> impl Iterator<Item = &Blob> {
        let arrivals = self.players.iter().filter(|it| it.has_arrived);
        arrivals.map(|it| &it.player.key)
    }

    /// Adds a player who differs from what the stream has last reported. `None` if they are gone.
    pub(super) fn push(&mut self, key: &Blob, was_listed: bool, player: Option<&Arc<Player>>) {
        match player {
            Some(player) => self.players.push(PlayerChange {
                player: Arc::clone(player),
                has_arrived: !was_listed,
            }),
            None => self.gone.push(key.clone()),
        }
    }

    /// Whether a stream yields this item: it has a change, or it is the first.
    pub(super) fn is_reported(&self) -> bool {
        self.is_snapshot || !self.players.is_empty() || !self.gone.is_empty()
    }

    /// Applies this item to its stream's number of players, and stores the result in it.
    pub(super) fn counted(mut self, count: &mut usize) -> Self {
        *count = *count + self.arrived().count() - self.gone.len();
        self.count = *count;
        self
    }
}
