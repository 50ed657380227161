//! The changes to a topic by player, so that a reader need not fold joins and leaves.

use bytes::Bytes;

use crate::replica::presences::Presences;

/// The bytes behind a roster's `Update`, which documents the fields.
#[derive(Debug, Default)]
#[allow(missing_docs)]
pub struct PlayerChanges {
    pub is_snapshot: bool,
    pub players: Presences,
    pub arrived: Vec<Bytes>,
    pub gone: Vec<Bytes>,
    pub count: usize,
}

impl PlayerChanges {
    /// Whether a stream yields this item: it has a change, or it is the first.
    pub(super) fn is_reported(&self) -> bool {
        self.is_snapshot || !self.players.is_empty() || !self.gone.is_empty()
    }

    /// Applies this item to its stream's number of players, and stores the result in it.
    pub(super) fn counted(mut self, count: &mut usize) -> Self {
        *count = *count + self.arrived.len() - self.gone.len();
        self.count = *count;
        self
    }
}
