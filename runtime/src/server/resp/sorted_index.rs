//! Indexes of sorted sets. A sorted set is a [leaderboard](crate::Leaderboard): a hash with numeric
//! values.
//!
//! A small set is sorted for each command. A large one is sorted once, in steps, while its readers
//! wait. Its index then tracks the hash until it has been unused for ten minutes.
//!
//! Lock order: take the state lock before the lock on the table of indexes. Creating or dropping an
//! index takes the state lock, so neither may happen while the table is locked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::ClusterPresence;
use headcount_presence::core::State;
use headcount_presence::internal::Score;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::error::RespResult;
use crate::game::leaderboard::{LiveIndex, SortedScores};

/// Sets with at most this many members are not indexed.
const MAX_UNINDEXED_MEMBERS: usize = 64;

const IDLE_TIMEOUT: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(super) struct SortedIndexes(Mutex<BTreeMap<Bytes, (Arc<LiveIndex>, Instant)>>);

impl SortedIndexes {
    /// Maintains an index for the key if the set is large, and returns it if it is still being
    /// built. Beyond `max_watches`, each command sorts the set instead.
    pub(super) fn prepare(&self, presence: &ClusterPresence, key: &[u8]) -> Option<Arc<LiveIndex>> {
        let known = self.0.lock().get_mut(key).map(|(index, last_used)| {
            *last_used = Instant::now();
            Arc::clone(index)
        });
        let index = known.or_else(|| self.start(presence, key))?;
        (!index.advance()).then_some(index)
    }

    /// Like [`prepare`](Self::prepare), and waits until the index is built.
    pub(super) async fn wait_until_built(&self, presence: &ClusterPresence, key: &[u8]) {
        if let Some(index) = self.prepare(presence, key) {
            index.wait_until_built().await;
        }
    }

    fn start(&self, presence: &ClusterPresence, key: &[u8]) -> Option<Arc<LiveIndex>> {
        let members = presence.shared().read(|state, now| state.hlen(key, now));
        members
            .ok()
            .filter(|members| *members > MAX_UNINDEXED_MEMBERS)?;
        let new = Arc::new(LiveIndex::start(presence, key).ok()?);
        let mut indexes = self.0.lock();
        // Another thread may have started an index too. This one is then dropped after the lock.
        let (index, _) = indexes
            .entry(Bytes::copy_from_slice(key))
            .or_insert_with(|| (Arc::clone(&new), Instant::now()));
        Some(Arc::clone(index))
    }

    /// Reads a key's sorted order while the state lock is held.
    pub(super) fn read<T>(
        &self,
        state: &State,
        key: &[u8],
        now: WallMs,
        mut read: impl FnMut(&SortedScores) -> T,
    ) -> RespResult<T> {
        let hash = state.hash(key, now)?;
        // A key can expire before its index is notified.
        let if_current = |index: &SortedScores| (index.len() == hash.len()).then(|| read(index));
        if let Some(Some(result)) = self
            .0
            .lock()
            .get(key)
            .and_then(|(index, _)| index.try_read(if_current))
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
                .extract_if(.., |_, (index, last_used)| {
                    last_used.elapsed() > IDLE_TIMEOUT
                        || index.try_read(SortedScores::len) == Some(0)
                })
                .collect();
            drop(unused);
        }
    }
}

/// Parses a field's value as a score.
pub(super) fn parse_score(value: &[u8]) -> RespResult<Score> {
    let message = "WRONGTYPE Operation against a key holding the wrong kind of value: a sorted \
                   set is a hash of numbers, and this hash has a value that is not a number";
    Score::parse(value).map_err(|_| message.into())
}
