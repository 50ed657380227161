//! A node's live guards by player.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use foldhash::fast::FixedState;
use headcount_presence::DisconnectReason;
use headcount_presence::api::track::Ending;
use headcount_presence::internal::{Eviction, StoredRef};
use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::guard::Connection;

/// In the order of their login times.
type Connections = SmallVec<Arc<Connection>, 1>;

#[derive(Default)]
pub(super) struct Guards {
    /// By a hash of roster and player. It is only looked up, so its order cannot affect a simulation.
    connections: Mutex<HashMap<u64, Connections, FixedState>>,
}

impl Guards {
    pub(super) fn insert(&self, connection: Arc<Connection>) {
        let mut all = self.connections.lock();
        let of_player = all.entry(connection.hash()).or_default();
        let index = of_player.partition_point(|it| it.time < connection.time);
        of_player.insert(index, connection);
    }

    pub(super) fn remove(&self, connection: &Connection) {
        if let Entry::Occupied(mut entry) = self.connections.lock().entry(connection.hash()) {
            let of_player = entry.get_mut();
            if let Ok(index) = of_player.binary_search_by_key(&connection.time, |it| it.time) {
                of_player.remove(index);
            }
            if of_player.is_empty() {
                entry.remove();
            }
        }
    }

    pub(super) fn of_player(&self, roster: &[u8], player: &[u8]) -> Connections {
        let all = self.connections.lock();
        let found = all.get(&hash(roster, player)).into_iter().flatten();
        let is_match =
            |it: &&Arc<Connection>| it.roster.as_bytes() == roster && *it.player == *player;
        found.filter(is_match).cloned().collect()
    }

    pub(super) fn get(
        &self,
        roster: &[u8],
        player: &[u8],
        reference: StoredRef,
    ) -> Option<Arc<Connection>> {
        let (all, time) = (self.connections.lock(), reference.login()?.time);
        let of_player = all.get(&hash(roster, player))?;
        let index = of_player.binary_search_by_key(&time, |it| it.time).ok()?;
        // Another node's login can have the same time.
        (of_player[index].reference() == reference).then(|| Arc::clone(&of_player[index]))
    }

    /// Ends a session for a kick, a later login, a resume or a lost seat, and then notifies its guard.
    pub(super) fn evict(&self, connection: &Connection, eviction: impl Into<Eviction>) {
        let eviction = eviction.into();
        connection.tracked.finish(match eviction.reason {
            DisconnectReason::Replaced | DisconnectReason::Resumed => Ending::Replaced,
            _ => Ending::Kicked,
        });
        self.remove(connection);
        // The first reason stands.
        _ = connection.ended.set(eviction);
    }
}

impl Connection {
    pub(super) fn reference(&self) -> StoredRef {
        self.tracked.reference().stored()
    }

    /// Its roster and its player.
    pub(super) fn names(&self) -> (&[u8], &[u8]) {
        (self.roster.as_bytes(), &self.player)
    }

    /// Whether a session whose node has not seen this one can replace it.
    pub(super) fn can_be_replaced(&self) -> bool {
        self.is_exclusive || self.resumed.is_some()
    }

    fn hash(&self) -> u64 {
        hash(self.roster.as_bytes(), &self.player)
    }
}

fn hash(roster: &[u8], player: &[u8]) -> u64 {
    FixedState::default().hash_one((roster, player))
}
