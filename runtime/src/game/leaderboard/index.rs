//! Sorted index over the fields of a hash, maintained from a watch.
//!
//! A background task applies the watch's changes. Each reader first applies any pending changes, so it sees its own
//! writes.

use std::cmp::Reverse;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures::StreamExt as _;
use headcount_presence::door::{Blob, IndexMemory, Table};
use headcount_presence::integer::integer;
use headcount_presence::{Change, ClusterPresence, Error, Watch, WatchEvent};
use indexset::BTreeSet;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::LeaderboardEntry;

/// Capacity of the watch queue. It must hold all changes that arrive while a large index is being built.
const QUEUE: usize = 1 << 20;

/// How many changes the task applies before it yields.
const SLICE: usize = 256;

/// The accounted size of an index without entries: its first tree node, its watch and its task.
const INDEX_BYTES: usize = 8192;

/// The accounted size of an entry. The tree's nodes are between half full and full.
const ENTRY_BYTES: usize = 2 * size_of::<Entry>();

pub(crate) struct Follower {
    index: Arc<Mutex<Index>>,
    _task: AbortOnDropHandle<()>,
}

struct Index {
    key: Blob,
    watch: Watch,
    order: Order,
    memory: IndexMemory,
    /// Whether changes were lost, so that the index must be rebuilt.
    has_gap: bool,
    /// The background task's waker. Readers poll the watch with it so that they do not replace its registration.
    waker: Waker,
}

type Entry = (Reverse<i64>, Blob);

/// The entries, and the heap bytes of their names.
pub(crate) struct Order(BTreeSet<Entry>, usize);

impl Follower {
    pub(crate) fn start(presence: &ClusterPresence, key: &[u8]) -> Result<Self, Error> {
        let mut watch = presence.watch_with_queue(key, QUEUE)?;
        let order = Order::of(&mut watch, key);
        let mut memory = presence.shared().read(|state, _| state.index_memory());
        memory.set(order.bytes());
        let index = Arc::new(Mutex::new(Index {
            key: key.into(),
            order,
            memory,
            watch,
            has_gap: false,
            waker: Waker::noop().clone(),
        }));
        let followed = Arc::clone(&index);
        let task = tokio::spawn(poll_fn(move |context| {
            let mut index = followed.lock();
            index.waker.clone_from(context.waker());
            index.catch_up(SLICE);
            Poll::Pending
        }));
        Ok(Self { index, _task: AbortOnDropHandle::new(task) })
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Order) -> T) -> T {
        let mut index = self.index.lock();
        index.catch_up(QUEUE);
        read(&index.order)
    }

    /// Reads the index while the caller holds the state lock. Returns `None` if the index must be rebuilt, which needs
    /// that lock, or if the index stays locked for 50 ms.
    #[cfg(feature = "resp")]
    pub(crate) fn read_at_once<T>(&self, read: impl FnOnce(&Order) -> T) -> Option<T> {
        let mut index = self.index.try_lock_for(std::time::Duration::from_millis(50))?;
        index.follow(usize::MAX);
        (!index.has_gap).then(|| read(&index.order))
    }
}

impl Index {
    fn catch_up(&mut self, most: usize) {
        self.follow(most);
        if std::mem::take(&mut self.has_gap) {
            self.order = Order::of(&mut self.watch, &self.key);
            self.memory.set(self.order.bytes());
        }
    }

    /// Applies up to `max` changes, stopping at a gap. Wakes the task if work may remain.
    fn follow(&mut self, most: usize) {
        for _ in 0..most {
            if self.has_gap {
                break;
            }
            match self.watch.poll_next_unpin(&mut Context::from_waker(&self.waker)) {
                Poll::Ready(Some(WatchEvent::Change(change))) => {
                    self.order.apply(&change);
                    self.memory.set(self.order.bytes());
                }
                Poll::Ready(Some(_)) => self.has_gap = true,
                Poll::Ready(None) | Poll::Pending => return self.watch.shrink_queue(),
            }
        }
        self.waker.wake_by_ref();
    }
}

impl Order {
    /// Copies the hash under the state lock, and sorts it after the lock is released.
    fn of(watch: &mut Watch, key: &[u8]) -> Self {
        let players = watch.current_with(|state, now| {
            let fields = state.hash(key, now).into_iter().flat_map(Table::iter);
            fields.filter_map(|(player, value)| Some((integer(&value).ok()?, player.into()))).collect::<Vec<_>>()
        });
        players.unwrap_or_default().into_iter().collect()
    }

    /// The accounted size, in bytes.
    fn bytes(&self) -> usize {
        INDEX_BYTES + self.len() * ENTRY_BYTES + self.1
    }

    fn apply(&mut self, change: &Change) {
        if let Some(old) = entry(change, change.old.as_ref())
            && self.0.remove(&old)
        {
            self.1 -= Blob::heap_bytes(old.1.len());
        }
        if let Some(new) = entry(change, change.new.as_ref()) {
            let name_bytes = Blob::heap_bytes(new.1.len());
            if self.0.insert(new) {
                self.1 += name_bytes;
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn place_of(&self, points: i64) -> usize {
        self.0.rank(&(Reverse(points), Blob::default())) + 1
    }

    pub(super) fn position_of(&self, points: i64, player: &[u8]) -> Option<usize> {
        let entry = (Reverse(points), player.into());
        self.0.contains(&entry).then(|| self.0.rank(&entry))
    }

    pub(super) fn stretch(&self, from: usize, count: usize) -> Vec<LeaderboardEntry> {
        let entries = (from..self.len()).take(count).filter_map(|at| self.0.get_index(at));
        let ranked = |(Reverse(points), player): &Entry| LeaderboardEntry {
            place: self.place_of(*points),
            player: String::from_utf8_lossy(player).into_owned(),
            points: *points,
        };
        entries.map(ranked).collect()
    }
}

/// Access in the order of a Redis sorted set: ascending by score, with ties still ascending by name.
#[cfg(feature = "resp")]
impl Order {
    pub(crate) fn count_below(&self, points: i128) -> usize {
        match i64::try_from(points.saturating_sub(1)) {
            Ok(most) => self.len() + 1 - self.place_of(most),
            Err(_) if points < 0 => 0,
            Err(_) => self.len(),
        }
    }

    pub(crate) fn upwards(&self, rank: usize) -> Option<(i64, Bytes)> {
        let (Reverse(points), _) = *self.0.get_index(self.len().checked_sub(rank + 1)?)?;
        let (_, player) = self.0.get_index(self.place_of(points) - 1 + rank - self.count_below(points.into()))?;
        Some((points, Bytes::copy_from_slice(player)))
    }

    pub(crate) fn rank_upwards(&self, points: i64, player: &[u8]) -> usize {
        let position = self.0.rank(&(Reverse(points), player.into()));
        self.count_below(points.into()) + position + 1 - self.place_of(points)
    }
}

impl FromIterator<(i64, Blob)> for Order {
    fn from_iter<I: IntoIterator<Item = (i64, Blob)>>(players: I) -> Self {
        let mut entries: Vec<Entry> = players.into_iter().map(|(points, player)| (Reverse(points), player)).collect();
        entries.sort_unstable();
        let name_bytes = entries.iter().map(|(_, player)| Blob::heap_bytes(player.len())).sum();
        Self(entries.into_iter().collect(), name_bytes)
    }
}

fn entry(change: &Change, value: Option<&Bytes>) -> Option<Entry> {
    Some((Reverse(integer(value?).ok()?), change.field.as_deref()?.into()))
}
