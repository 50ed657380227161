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
use headcount_presence::integer::integer;
use headcount_presence::{Change, ClusterPresence, Error, Watch, WatchEvent};
use indexset::BTreeSet;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::Ranked;

/// Capacity of the watch queue. It must hold all changes that arrive while a large index is being built.
const QUEUE: usize = 1 << 20;

/// How many changes the task applies before it yields.
const SLICE: usize = 256;

pub(crate) struct Follower {
    index: Arc<Mutex<Index>>,
    _task: AbortOnDropHandle<()>,
}

struct Index {
    watch: Watch,
    order: Order,
    /// Whether changes were lost, so that the index must be rebuilt.
    has_gap: bool,
    /// The background task's waker. Readers poll the watch with it so that they do not replace its registration.
    waker: Waker,
}

type Entry = (Reverse<i64>, Bytes);

pub(crate) struct Order(BTreeSet<Entry>);

impl Follower {
    pub(crate) fn start(presence: &ClusterPresence, key: &[u8]) -> Result<Self, Error> {
        let mut watch = presence.watch_with_queue(key, QUEUE)?;
        let index = Arc::new(Mutex::new(Index {
            order: Order::of(&mut watch),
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
            self.order = Order::of(&mut self.watch);
        }
    }

    /// Applies up to `max` changes, stopping at a gap. Wakes the task if work may remain.
    fn follow(&mut self, most: usize) {
        for _ in 0..most {
            if self.has_gap {
                break;
            }
            match self.watch.poll_next_unpin(&mut Context::from_waker(&self.waker)) {
                Poll::Ready(Some(WatchEvent::Change(change))) => self.order.apply(&change),
                Poll::Ready(Some(_)) => self.has_gap = true,
                Poll::Ready(None) | Poll::Pending => return,
            }
        }
        self.waker.wake_by_ref();
    }
}

impl Order {
    fn of(watch: &mut Watch) -> Self {
        let fields = watch.current().unwrap_or_default().into_iter();
        fields
            .filter_map(|field| entry(&field, field.new.as_ref()))
            .map(|(points, player)| (points.0, player))
            .collect()
    }

    fn apply(&mut self, change: &Change) {
        if let Some(old) = entry(change, change.old.as_ref()) {
            self.0.remove(&old);
        }
        if let Some(new) = entry(change, change.new.as_ref()) {
            self.0.insert(new);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn place_of(&self, points: i64) -> usize {
        self.0.rank(&(Reverse(points), Bytes::new())) + 1
    }

    pub(super) fn position_of(&self, points: i64, player: Bytes) -> Option<usize> {
        let entry = (Reverse(points), player);
        self.0.contains(&entry).then(|| self.0.rank(&entry))
    }

    pub(super) fn stretch(&self, from: usize, count: usize) -> Vec<Ranked> {
        let entries = (from..self.len()).take(count).filter_map(|at| self.0.get_index(at));
        let ranked = |(Reverse(points), player): &Entry| Ranked {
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
        Some((points, player.clone()))
    }

    pub(crate) fn rank_upwards(&self, points: i64, player: &[u8]) -> usize {
        let position = self.0.rank(&(Reverse(points), Bytes::copy_from_slice(player)));
        self.count_below(points.into()) + position + 1 - self.place_of(points)
    }
}

impl FromIterator<(i64, Bytes)> for Order {
    fn from_iter<I: IntoIterator<Item = (i64, Bytes)>>(players: I) -> Self {
        let mut entries: Vec<Entry> = players.into_iter().map(|(points, player)| (Reverse(points), player)).collect();
        entries.sort_unstable();
        Self(entries.into_iter().collect())
    }
}

fn entry(change: &Change, value: Option<&Bytes>) -> Option<Entry> {
    Some((Reverse(integer(value?).ok()?), change.field.clone()?))
}
