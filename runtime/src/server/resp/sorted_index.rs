//! Indexes of sorted sets. A sorted set is a [leaderboard](crate::Leaderboard): a hash with integer
//! values.
//!
//! A small set is sorted for each command. A large one is sorted once, outside the state lock, and
//! its index then tracks the hash until it has been unused for ten minutes.
//!
//! Lock order: take the state lock before the lock on the table of indexes. Creating or dropping an
//! index takes the state lock, so neither may happen while the table is locked.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::ClusterPresence;
use headcount_presence::core::State;
use headcount_presence::integer::parse_integer;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::error::RespResult;
use crate::game::leaderboard::{LiveIndex, SortedScores};

/// Sets with at most this many members are not indexed.
const MAX_UNINDEXED_MEMBERS: usize = 64;

const IDLE_TIMEOUT: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(super) struct SortedIndexes(Mutex<BTreeMap<Bytes, (LiveIndex, Instant)>>);

impl SortedIndexes {
    /// Maintains an index for the key if the set is large. Beyond `max_watches`, each command sorts
    /// the set instead.
    pub(super) fn ensure_indexed(&self, presence: &ClusterPresence, key: &[u8]) {
        if let Some((_, last_used)) = self.0.lock().get_mut(key) {
            *last_used = Instant::now();
            return;
        }
        if presence
            .shared()
            .read(|state, now| state.hlen(key, now))
            .is_ok_and(|members| members > MAX_UNINDEXED_MEMBERS)
            && let Ok(follower) = LiveIndex::start(presence, key)
        {
            let replaced = self
                .0
                .lock()
                .insert(Bytes::copy_from_slice(key), (follower, Instant::now()));
            drop(replaced);
        }
    }

    /// Reads a key's sorted order while the state lock is held.
    pub(super) fn read<T>(
        &self,
        state: &State,
        key: &[u8],
        now: WallMs,
        read: impl Fn(&SortedScores) -> T,
    ) -> RespResult<T> {
        let hash = state.hash(key, now)?;
        // A key can expire before its follower is notified.
        let if_current = |index: &SortedScores| (index.len() == hash.len()).then(|| read(index));
        if let Some(Some(result)) = self
            .0
            .lock()
            .get(key)
            .and_then(|(follower, _)| follower.try_read(if_current))
        {
            return Ok(result);
        }
        let scored = hash
            .iter()
            .map(|(member, value)| Ok((parse_score(&value)?, member.into())));
        Ok(read(&scored.collect::<RespResult<SortedScores>>()?))
    }

    pub(super) async fn evict_idle(&self) {
        loop {
            sleep(IDLE_TIMEOUT / 10).await;
            let unused: Vec<_> = self
                .0
                .lock()
                .extract_if(.., |_, (_, last_used)| last_used.elapsed() > IDLE_TIMEOUT)
                .collect();
            drop(unused);
        }
    }
}

/// Parses a field's value as a score.
pub(super) fn parse_score(value: &[u8]) -> RespResult<i64> {
    let message = "WRONGTYPE Operation against a key holding the wrong kind of value: a sorted \
                   set is a hash of integers, and this hash has a non-integer value";
    parse_integer(value).map_err(|_| message.into())
}
