//! Sorted index over the fields of a hash, maintained from a watch.
//!
//! A background task applies the watch's changes. Each reader first applies any pending changes, so
//! it sees its own writes.

use std::cmp::Reverse;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures::StreamExt as _;
use headcount_presence::integer::parse_integer;
use headcount_presence::internal::{Blob, IndexMemory, Table};
use headcount_presence::{Change, ClusterPresence, Error, Watch, WatchEvent};
use indexset::BTreeSet;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::LeaderboardEntry;

/// Capacity of the watch queue. It must hold all changes that arrive while a large index is being
/// built.
const MAX_QUEUED_CHANGES: usize = 1 << 20;

/// How many changes the task applies before it yields.
const MAX_CHANGES_PER_POLL: usize = 256;

/// The accounted size of an index without entries: its first tree node, its watch and its task.
const INDEX_BYTES: usize = 8192;

/// The accounted size of an entry. The tree's nodes are between half full and full.
const ENTRY_BYTES: usize = 2 * size_of::<ScoreEntry>();

pub(crate) struct LiveIndex {
    index: Arc<Mutex<IndexState>>,
    _task: AbortOnDropHandle<()>,
}

struct IndexState {
    key: Blob,
    watch: Watch,
    scores: SortedScores,
    memory: IndexMemory,
    /// Whether changes were lost, so that the index must be rebuilt.
    has_gap: bool,
    /// The background task's waker. Readers poll the watch with it so that they do not replace its
    /// registration.
    waker: Waker,
}

type ScoreEntry = (Reverse<i64>, Blob);

/// The entries, and the heap bytes of their names.
pub(crate) struct SortedScores(BTreeSet<ScoreEntry>, usize);

impl LiveIndex {
    pub(crate) fn start(presence: &ClusterPresence, key: &[u8]) -> Result<Self, Error> {
        let mut watch = presence.watch_with_queue(key, MAX_QUEUED_CHANGES)?;
        let scores = SortedScores::from_watch(&mut watch, key);
        let mut memory = presence.shared().read(|state, _| state.index_memory());
        memory.set(scores.bytes());
        let index = Arc::new(Mutex::new(IndexState {
            key: key.into(),
            scores,
            memory,
            watch,
            has_gap: false,
            waker: Waker::noop().clone(),
        }));
        let shared = Arc::clone(&index);
        let task = tokio::spawn(poll_fn(move |context| {
            let mut index = shared.lock();
            index.waker.clone_from(context.waker());
            index.catch_up(MAX_CHANGES_PER_POLL);
            Poll::Pending
        }));
        Ok(Self {
            index,
            _task: AbortOnDropHandle::new(task),
        })
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&SortedScores) -> T) -> T {
        let mut index = self.index.lock();
        index.catch_up(MAX_QUEUED_CHANGES);
        read(&index.scores)
    }

    /// Reads the index while the caller holds the state lock. Returns `None` if the index must be
    /// rebuilt, which needs that lock, or if the index stays locked for 50 ms.
    #[cfg(feature = "resp")]
    pub(crate) fn try_read<T>(&self, read: impl FnOnce(&SortedScores) -> T) -> Option<T> {
        let mut index = self
            .index
            .try_lock_for(std::time::Duration::from_millis(50))?;
        index.apply_changes(usize::MAX);
        (!index.has_gap).then(|| read(&index.scores))
    }
}

impl IndexState {
    fn catch_up(&mut self, max: usize) {
        self.apply_changes(max);
        if std::mem::take(&mut self.has_gap) {
            self.scores = SortedScores::from_watch(&mut self.watch, &self.key);
            self.memory.set(self.scores.bytes());
        }
    }

    /// Applies up to `max` changes, stopping at a gap. Wakes the task if work may remain.
    fn apply_changes(&mut self, max: usize) {
        for _ in 0..max {
            if self.has_gap {
                break;
            }
            match self
                .watch
                .poll_next_unpin(&mut Context::from_waker(&self.waker))
            {
                Poll::Ready(Some(WatchEvent::Change(change))) => {
                    self.scores.apply(&change);
                    self.memory.set(self.scores.bytes());
                }
                Poll::Ready(Some(_)) => self.has_gap = true,
                Poll::Ready(None) | Poll::Pending => return self.watch.shrink_queue(),
            }
        }
        self.waker.wake_by_ref();
    }
}

impl SortedScores {
    /// Copies the hash under the state lock, and sorts it after the lock is released.
    fn from_watch(watch: &mut Watch, key: &[u8]) -> Self {
        let players = watch.current_with(|state, now| {
            let fields = state.hash(key, now).into_iter().flat_map(Table::iter);
            fields
                .filter_map(|(player, value)| Some((parse_integer(&value).ok()?, player.into())))
                .collect::<Vec<_>>()
        });
        players.unwrap_or_default().into_iter().collect()
    }

    /// The accounted size, in bytes.
    fn bytes(&self) -> usize {
        INDEX_BYTES + self.len() * ENTRY_BYTES + self.1
    }

    fn apply(&mut self, change: &Change) {
        if let Some(old) = score_entry(change, change.old.as_ref())
            && self.0.remove(&old)
        {
            self.1 -= Blob::heap_bytes(old.1.len());
        }
        if let Some(new) = score_entry(change, change.new.as_ref()) {
            let name_bytes = Blob::heap_bytes(new.1.len());
            if self.0.insert(new) {
                self.1 += name_bytes;
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn rank_of(&self, points: i64) -> usize {
        self.0.rank(&(Reverse(points), Blob::default())) + 1
    }

    pub(super) fn position_of(&self, points: i64, player: &[u8]) -> Option<usize> {
        let entry = (Reverse(points), player.into());
        self.0.contains(&entry).then(|| self.0.rank(&entry))
    }

    pub(super) fn range(&self, from: usize, count: usize) -> Vec<LeaderboardEntry> {
        let entries = (from..self.len())
            .take(count)
            .filter_map(|at| self.0.get_index(at));
        let ranked = |(Reverse(points), player): &ScoreEntry| LeaderboardEntry {
            place: self.rank_of(*points),
            player: String::from_utf8_lossy(player).into_owned(),
            points: *points,
        };
        entries.map(ranked).collect()
    }
}

/// Access in the order of a Redis sorted set: ascending by score, with ties still ascending by
/// name.
#[cfg(feature = "resp")]
impl SortedScores {
    pub(crate) fn count_below(&self, points: i128) -> usize {
        match i64::try_from(points.saturating_sub(1)) {
            Ok(max) => self.len() + 1 - self.rank_of(max),
            Err(_) if points < 0 => 0,
            Err(_) => self.len(),
        }
    }

    pub(crate) fn get_ascending(&self, rank: usize) -> Option<(i64, Bytes)> {
        let (Reverse(points), _) = *self.0.get_index(self.len().checked_sub(rank + 1)?)?;
        let (_, player) = self
            .0
            .get_index(self.rank_of(points) - 1 + rank - self.count_below(points.into()))?;
        Some((points, Bytes::copy_from_slice(player)))
    }

    pub(crate) fn rank_ascending(&self, points: i64, player: &[u8]) -> usize {
        let position = self.0.rank(&(Reverse(points), player.into()));
        self.count_below(points.into()) + position + 1 - self.rank_of(points)
    }
}

impl FromIterator<(i64, Blob)> for SortedScores {
    fn from_iter<I: IntoIterator<Item = (i64, Blob)>>(players: I) -> Self {
        let mut entries: Vec<ScoreEntry> = players
            .into_iter()
            .map(|(points, player)| (Reverse(points), player))
            .collect();
        entries.sort_unstable();
        let name_bytes = entries
            .iter()
            .map(|(_, player)| Blob::heap_bytes(player.len()))
            .sum();
        Self(entries.into_iter().collect(), name_bytes)
    }
}

fn score_entry(change: &Change, value: Option<&Bytes>) -> Option<ScoreEntry> {
    Some((
        Reverse(parse_integer(value?).ok()?),
        change.field.as_deref()?.into(),
    ))
}
