//! The search for the sessions that have replaced a missing one.
//!
//! A copy reads a field some time after its notification. After a reload, it can therefore find that
//! the session that went away is gone, while the notification of the new one is still on its way. So a
//! copy keeps a missing session until it has read its player's other changed fields. By then, the
//! subscribers also have the messages that were published before the session ended.

use std::collections::BTreeSet;

use bytes::Bytes;
use headcount_presence::internal::{parse_field, topic_key};

/// A successor can be gone too. A client that reconnects in a loop must not stall the copy.
const MAX_ROUNDS: usize = 4;

#[derive(Default)]
pub(super) struct Successors {
    /// The players of this round, each after the key of their topic.
    players: BTreeSet<(Bytes, Bytes)>,
    /// The fields that were missing in any round, each after its key.
    missing: BTreeSet<(Bytes, Bytes)>,
    rounds: usize,
}

impl Successors {
    /// Begins a round for the fields that the last read has found missing. Returns whether one is needed.
    pub(super) fn expect_for<'a>(
        &mut self,
        missing: impl Iterator<Item = (&'a Bytes, &'a Bytes)>,
    ) -> bool {
        let topics = topic_key(b"");
        self.players.clear();
        for (key, field) in missing {
            // Offline marks have the same layout.
            if let Some((_, player)) = parse_field(field).filter(|_| key.starts_with(&topics)) {
                self.players.insert((key.clone(), field.slice_ref(player)));
                self.missing.insert((key.clone(), field.clone()));
            }
        }
        self.rounds += 1;
        !self.players.is_empty() && self.rounds <= MAX_ROUNDS
    }

    /// Whether a changed field must be read in this round.
    pub(super) fn may_include(&self, key: &Bytes, field: &Bytes) -> bool {
        parse_field(field).is_some_and(|(_, player)| {
            (self.players).contains(&(key.clone(), field.slice_ref(player)))
                && !self.missing.contains(&(key.clone(), field.clone()))
        })
    }
}
