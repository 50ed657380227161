//! Indexes of sorted sets. A sorted set is a [leaderboard](crate::Leaderboard): a hash with integer values.
//!
//! A small set is sorted for each command. A large one is sorted once, outside the state lock, and its index then
//! tracks the hash until it has been unused for ten minutes. This table is locked after the state. Creating or dropping
//! a follower takes the state lock, so neither may happen while the table is locked.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::ClusterPresence;
use headcount_presence::core::State;
use headcount_presence::integer::integer;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::error::Outcome;
use crate::game::leaderboard::{Follower, Order};

/// Sets with at most this many members are not indexed.
const SMALL: usize = 64;

const UNUSED: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(super) struct Orders(Mutex<BTreeMap<Bytes, (Follower, Instant)>>);

impl Orders {
    /// Maintains an index for the key if the set is large. Beyond `max_watches`, each command sorts the set instead.
    pub(super) fn keep(&self, presence: &ClusterPresence, key: &[u8]) {
        if let Some((_, used)) = self.0.lock().get_mut(key) {
            *used = Instant::now();
            return;
        }
        if presence.shared().read(|state, now| state.hlen(key, now)).is_ok_and(|members| members > SMALL)
            && let Ok(follower) = Follower::start(presence, key)
        {
            let of_another_thread = self.0.lock().insert(Bytes::copy_from_slice(key), (follower, Instant::now()));
            drop(of_another_thread);
        }
    }

    /// Reads a key's sorted order while the state lock is held.
    pub(super) fn read<T>(&self, state: &State, key: &[u8], now: WallMs, read: impl Fn(&Order) -> T) -> Outcome<T> {
        let hash = state.hash(key, now)?;
        // A key can expire before its follower is notified.
        let if_whole = |order: &Order| (order.len() == hash.len()).then(|| read(order));
        if let Some(Some(kept)) = self.0.lock().get(key).and_then(|(follower, _)| follower.read_at_once(if_whole)) {
            return Ok(kept);
        }
        let scored = hash.iter().map(|(member, value)| Ok((score_of(&value)?, member.into())));
        Ok(read(&scored.collect::<Outcome<Order>>()?))
    }

    pub(super) async fn drop_unused(&self) {
        loop {
            sleep(UNUSED / 10).await;
            let unused: Vec<_> = self.0.lock().extract_if(.., |_, (_, used)| used.elapsed() > UNUSED).collect();
            drop(unused);
        }
    }
}

/// Parses a field's value as a score.
pub(super) fn score_of(value: &[u8]) -> Outcome<i64> {
    let wrong = "WRONGTYPE Operation against a key holding the wrong kind of value: a sorted set is a hash of \
        integers, and this hash has a non-integer value";
    integer(value).map_err(|_| wrong.into())
}
