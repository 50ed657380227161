//! A node's live guards by player, and the clock of their logins.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::fast::FixedState;
use headcount_cluster::WallMs;
use headcount_presence::api::track::Ending;
use headcount_presence::internal::{Blob, LoginTime};
use headcount_presence::{DisconnectReason, PresenceRef, Tracked};
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::SetOnce;

/// A time that is further ahead comes from a broken clock. Following it would move all later logins.
const MAX_LEAD_MS: u64 = 3_600_000;

/// In the order of their login times.
type Connections = SmallVec<Arc<Connection>, 1>;

#[derive(Default)]
pub(super) struct Logins {
    last_time: AtomicU64,
    /// By a hash of roster and player. It is only looked up, so its order cannot affect a simulation.
    connections: Mutex<HashMap<u64, Connections, FixedState>>,
}

/// The session behind a guard.
pub(super) struct Connection {
    pub(super) tracked: Tracked,
    pub(super) roster: Arc<str>,
    pub(super) player: Blob,
    pub(super) time: LoginTime,
    pub(super) is_exclusive: bool,
    pub(super) has_simulated_outages: bool,
    /// Set if something other than its guard has ended it.
    pub(super) ended: SetOnce<DisconnectReason>,
}

impl Logins {
    /// A time that is later than `floor`, and than every earlier one of this process.
    pub(super) fn next_time(&self, now: WallMs, floor: Option<LoginTime>) -> LoginTime {
        let floor = floor.filter(|it| it.wall() < now.plus_ms(MAX_LEAD_MS));
        let earliest = LoginTime::at(now).0.max(floor.map_or(0, |it| it.0 + 1));
        let next = |last: u64| earliest.max(last + 1);
        let update = (self.last_time).try_update(Ordering::Relaxed, Ordering::Relaxed, |last| {
            Some(next(last))
        });
        LoginTime(next(update.unwrap_or_else(|last| last)))
    }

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
        reference: PresenceRef,
    ) -> Option<Arc<Connection>> {
        let (all, time) = (self.connections.lock(), reference.login()?.time);
        let of_player = all.get(&hash(roster, player))?;
        let index = of_player.binary_search_by_key(&time, |it| it.time).ok()?;
        Some(Arc::clone(&of_player[index]))
    }

    /// Ends a session for a kick, a later login or a lost seat, and then notifies its guard.
    pub(super) fn evict(&self, connection: &Connection, reason: DisconnectReason) {
        connection.tracked.finish(match reason {
            DisconnectReason::Replaced => Ending::Replaced,
            _ => Ending::Kicked,
        });
        self.remove(connection);
        // The first reason stands.
        _ = connection.ended.set(reason);
    }
}

impl Connection {
    /// Its position among its player's logins on all servers.
    pub(super) fn order(&self) -> (LoginTime, PresenceRef) {
        (self.time, self.tracked.reference())
    }

    fn hash(&self) -> u64 {
        hash(self.roster.as_bytes(), &self.player)
    }
}

fn hash(roster: &[u8], player: &[u8]) -> u64 {
    FixedState::default().hash_one((roster, player))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_times_increase_and_follow_a_floor_unless_it_is_absurd() {
        let (logins, now) = (Logins::default(), WallMs(1_000));
        let first = logins.next_time(now, None);
        assert!(logins.next_time(WallMs(0), None) > first);
        let [near, far] = [MAX_LEAD_MS - 1, MAX_LEAD_MS].map(|it| LoginTime::at(now.plus_ms(it)));
        assert_eq!(logins.next_time(now, Some(far)).wall(), now);
        assert_eq!(logins.next_time(now, Some(LoginTime(u64::MAX))).wall(), now);
        assert!(logins.next_time(now, Some(near)) > near);
    }
}
