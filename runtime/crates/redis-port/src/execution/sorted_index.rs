//! Indexes of sorted sets. A sorted set is a leaderboard: a hash with numeric
//! values.
//!
//! A small set is sorted for each command. A large one is sorted once, in steps, while its readers
//! wait. Its index then tracks the hash until it has been unused for ten minutes.
//!
//! A script cannot wait, because it holds the state lock. Its commands sort a large set themselves
//! and request an index, which is then built in the background.
//!
//! Lock order: take the state lock before the lock on the table of indexes. Creating or dropping an
//! index takes the state lock, so neither may happen while the table is locked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::protocol::error::RespResult;
use crate::store::{ClusterPresence, Isolation, LiveIndex, Reader, Score, SortedScores, Store};

/// Sets with at most this many members are not indexed.
const MAX_UNINDEXED_MEMBERS: usize = 64;

const IDLE_TIMEOUT: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(crate) struct SortedIndexes {
    /// Each index, and when it was last used.
    table: Mutex<BTreeMap<Bytes, (Arc<LiveIndex>, Instant)>>,
    /// Large sets that were read without an index.
    requested: Mutex<BTreeSet<Bytes>>,
    has_requests: Notify,
}

impl SortedIndexes {
    /// Maintains an index for the key if the set is large, and returns it if it is still being
    /// built. Beyond `max_watches`, each command sorts the set instead.
    pub(crate) fn prepare(&self, presence: &ClusterPresence, key: &[u8]) -> Option<Arc<LiveIndex>> {
        let known = self.table.lock().get_mut(key).map(|(index, last_used)| {
            *last_used = Instant::now();
            Arc::clone(index)
        });
        let index = known.or_else(|| self.start(presence, key))?;
        (!index.advance()).then_some(index)
    }

    /// Like [`prepare`](Self::prepare), and waits until the index is built.
    pub(crate) async fn wait_until_built(&self, presence: &ClusterPresence, key: &[u8]) {
        if let Some(index) = self.prepare(presence, key) {
            index.wait_until_built().await;
        }
    }

    fn start(&self, presence: &ClusterPresence, key: &[u8]) -> Option<Arc<LiveIndex>> {
        let members = Store::new(presence).read(|store| store.hlen(key));
        members
            .ok()
            .filter(|members| *members > MAX_UNINDEXED_MEMBERS)?;
        let new = Arc::new(LiveIndex::start(presence, key, Isolation::Staged).ok()?);
        let mut indexes = self.table.lock();
        // Another thread may have started an index too. This one is then dropped after the lock.
        let (index, _) = indexes
            .entry(Bytes::copy_from_slice(key))
            .or_insert_with(|| (Arc::clone(&new), Instant::now()));
        Some(Arc::clone(index))
    }

    /// Whether [`read`](Self::read) would be fast without [`prepare`](Self::prepare).
    pub(crate) fn is_ready(&self, store: Reader<'_>, key: &[u8]) -> bool {
        let is_built = |(index, _): &(Arc<LiveIndex>, Instant)| index.try_read(|_| ()).is_some();
        store.hlen(key).unwrap_or(0) <= MAX_UNINDEXED_MEMBERS
            || self.table.lock().get(key).is_some_and(is_built)
    }

    /// Reads a key's sorted order while the state lock is held.
    pub(crate) fn read<T>(
        &self,
        store: Reader<'_>,
        key: &[u8],
        mut read: impl FnMut(&SortedScores) -> T,
    ) -> RespResult<T> {
        let hash = store.hash(key)?;
        // A key can expire before its index is notified.
        let if_current = |index: &SortedScores| (index.len() == hash.len()).then(|| read(index));
        let mut has_index = false;
        if let Some((index, last_used)) = self.table.lock().get_mut(key) {
            *last_used = Instant::now();
            has_index = true;
            if let Some(Some(result)) = index.try_read(if_current) {
                return Ok(result);
            }
        }
        let scored = hash
            .iter()
            .map(|(member, value)| Ok((parse_score(&value)?, member.into())));
        let sorted = scored.collect::<RespResult<SortedScores>>()?;
        if !has_index && sorted.len() > MAX_UNINDEXED_MEMBERS {
            self.requested.lock().insert(Bytes::copy_from_slice(key));
            self.has_requests.notify_one();
        }
        Ok(read(&sorted))
    }

    /// Starts the indexes that [`read`](Self::read) requests, and drops unused ones.
    pub(crate) async fn maintain(&self, presence: &ClusterPresence) {
        tokio::join!(self.start_requested(presence), self.evict_idle());
    }

    async fn start_requested(&self, presence: &ClusterPresence) {
        loop {
            self.has_requests.notified().await;
            let requested = std::mem::take(&mut *self.requested.lock());
            for key in requested {
                self.start(presence, &key);
                tokio::task::yield_now().await;
            }
        }
    }

    async fn evict_idle(&self) {
        loop {
            sleep(IDLE_TIMEOUT / 10).await;
            let unused: Vec<_> = self
                .table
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
pub(crate) fn parse_score(value: &[u8]) -> RespResult<Score> {
    let message = "WRONGTYPE Operation against a key holding the wrong kind of value: a sorted \
                   set is a hash of numbers, and this hash has a value that is not a number";
    Score::parse(value).map_err(|_| message.into())
}

#[cfg(test)]
mod tests {
    use headcount_presence::api::handle::HasHandle as _;
    use headcount_presence::{LocalPresence, Presence as _};

    use super::*;

    #[tokio::test]
    async fn a_read_under_the_state_lock_gets_a_large_set_an_index_and_keeps_it_in_use() {
        let local = LocalPresence::new();
        for member in 0..=MAX_UNINDEXED_MEMBERS {
            local.hset("large", member, member).await.unwrap();
        }
        local.hset("small", "a", 1).await.unwrap();
        let presence = local.handle();
        let indexes = SortedIndexes::default();
        // The address of the sorted scores shows whether they came from the index.
        let address = |scores: &SortedScores| std::ptr::from_ref(scores);
        let read = |key: &[u8]| {
            Store::new(presence).read(|store| indexes.read(store, key, address).unwrap())
        };
        let find_index = || {
            let table = indexes.table.lock();
            let (index, last_used) = table.get(&b"large"[..])?;
            Some((index.try_read(address)?, *last_used))
        };
        read(b"small");
        read(b"large");
        let built = async {
            while find_index().is_none() {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            () = indexes.maintain(presence) => unreachable!(),
            result = tokio::time::timeout(Duration::from_mins(2), built) => result.unwrap(),
        }
        let before = Instant::now();
        let used = read(b"large");
        let (index, last_used) = find_index().unwrap();
        assert_eq!(used, index);
        assert!(last_used >= before);
        assert_eq!(indexes.table.lock().len(), 1);
    }
}
