//! The changes to a topic by player, so that a reader need not fold joins and leaves.

use bytes::Bytes;
use tokio::time::Instant;

use super::leave_delay::{Delayable, Held};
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

impl Delayable for PlayerChanges {
    type Key = Bytes;
    type Leave = ();
    /// The number of players who have been reported, and not yet as gone.
    type State = usize;

    fn unchanged() -> Self {
        Self::default()
    }

    fn is_reported(&self) -> bool {
        self.is_snapshot || !self.players.is_empty() || !self.gone.is_empty()
    }

    fn hold(&mut self, held: &mut Held<Self>, _: &mut usize, now: Instant) {
        self.arrived.retain(|key| held.cancel(key).is_none());
        if held.has_delay() {
            for key in self.gone.drain(..) {
                held.hold(key, (), now);
            }
        }
    }

    fn release(&mut self, due: impl Iterator<Item = (Bytes, ())>, count: &mut usize) {
        self.gone.extend(due.map(|(key, ())| key));
        self.gone.sort();
        *count = *count + self.arrived.len() - self.gone.len();
        self.count = *count;
    }
}
