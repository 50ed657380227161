//! Sorted index over the fields of a hash, maintained from a watch.
//!
//! A background task applies the watch's changes. Each reader first applies any pending changes, so
//! it sees its own writes.
//!
//! The index is built in steps, between which other calls run: it copies and sorts slices of the
//! hash, merges them, and replays the changes since the start. The copy need not be a snapshot,
//! because every outdated value in it is the old value of a change, whose replay removes it.
//!
//! Lock order: take the state lock before the lock of an index.

mod sorted_scores;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::future::poll_fn;
use std::mem::take;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures::StreamExt as _;
use headcount_cluster::platform::executor;
use parking_lot::Mutex;
use tokio::task::yield_now;
use tokio_util::task::AbortOnDropHandle;

use self::sorted_scores::ScoreEntry;
pub use self::sorted_scores::SortedScores;
use crate::collections::blob::Blob;
use crate::replica::reads::table_view::Table;
use crate::replica::store::accounting::index_memory::IndexMemory;
use crate::replica::store::watching::watches::Isolation;
use crate::types::score::Score;
use crate::{Change, ClusterPresence, Error, Watch, WatchEvent};

/// Capacity of the watch queue. It must hold all changes that arrive while a large index is being
/// built.
const MAX_QUEUED_CHANGES: usize = 1 << 20;

/// How many entries one step of a build copies or merges, in about two milliseconds.
const ENTRIES_PER_STEP: usize = 8192;

/// Applying a change takes about as long as copying this many entries.
const ENTRIES_PER_CHANGE: usize = 8;

/// How many copied names are collected before the state is locked to share them.
const NAMES_PER_STEP: usize = 256;

/// The accounted size of an index without entries: its watch and its task.
const INDEX_BYTES: usize = 2048;

/// The sorted order of a hash, which follows its changes until this is dropped.
#[allow(missing_debug_implementations)] // it may have millions of entries
pub struct LiveIndex {
    index: Arc<SharedIndex>,
    _task: AbortOnDropHandle<()>,
}

struct SharedIndex {
    presence: ClusterPresence,
    key: Blob,
    state: Mutex<IndexState>,
}

struct IndexState {
    watch: Watch,
    phase: Phase,
    /// Doubles whenever changes interrupt a build, so that one eventually finishes.
    entries_per_step: usize,
    scores: SortedScores,
    /// Long names that came from changes, and are therefore stored twice for now.
    copied_names: Vec<Blob>,
    memory: IndexMemory,
    /// The background task's waker. Readers poll the watch with it so that they do not replace its
    /// registration.
    waker: Waker,
}

enum Phase {
    /// The index is new, or changes were lost.
    Outdated,
    Copying {
        cursor: u32,
        runs: Runs,
    },
    Merging(Runs),
    /// Replaying at most this many more changes, after which readers apply the rest.
    Replaying(usize),
    Built,
}

/// The sorted runs of a merge sort. They share one allocation, so that the allocator can return it
/// to the operating system.
#[derive(Default)]
struct Runs {
    entries: Vec<ScoreEntry>,
    /// Each run's lowest entry, and the positions of its other entries.
    heads: BinaryHeap<Reverse<(ScoreEntry, usize, usize)>>,
}

impl LiveIndex {
    /// Starts building an index in the background.
    pub fn start(
        presence: &ClusterPresence,
        key: &[u8],
        isolation: Isolation,
    ) -> Result<Self, Error> {
        let state = IndexState {
            watch: presence.watch_with_isolation(key, MAX_QUEUED_CHANGES, isolation)?,
            phase: Phase::Outdated,
            entries_per_step: ENTRIES_PER_STEP,
            scores: SortedScores::default(),
            copied_names: Vec::new(),
            memory: presence.shared().read(|state, _| state.index_memory()),
            waker: Waker::noop().clone(),
        };
        let index = Arc::new(SharedIndex {
            presence: presence.clone(),
            key: key.into(),
            state: Mutex::new(state),
        });
        let task = executor::spawn(Arc::clone(&index).maintain());
        Ok(Self {
            index,
            _task: AbortOnDropHandle::new(task),
        })
    }

    /// Does one step of any pending work. Returns whether the index is built.
    pub fn advance(&self) -> bool {
        self.index.step() != Progress::Building
    }

    /// Waits until the index is built. It helps, in case the background task's runtime is idle.
    pub async fn wait_until_built(&self) {
        while !self.advance() {
            yield_now().await;
        }
    }

    /// Reads the index, after finishing any build on this thread. The caller must not hold the state
    /// lock.
    pub fn read<T>(&self, read: impl Fn(&SortedScores) -> T) -> T {
        loop {
            if let Some(result) = self.try_read(&read) {
                return result;
            }
            self.advance();
        }
    }

    /// Reads the index, unless it is being built.
    pub fn try_read<T>(&self, read: impl FnOnce(&SortedScores) -> T) -> Option<T> {
        let mut index = self.index.state.lock();
        if matches!(index.phase, Phase::Built) {
            index.apply_changes(MAX_QUEUED_CHANGES + 1);
        }
        matches!(index.phase, Phase::Built).then(|| read(&index.scores))
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    Building,
    /// The index is built, and work is pending.
    Behind,
    Current,
}

impl SharedIndex {
    async fn maintain(self: Arc<Self>) {
        loop {
            poll_fn(|context| {
                self.state.lock().waker.clone_from(context.waker());
                if self.step() == Progress::Current {
                    Poll::Pending
                } else {
                    Poll::Ready(())
                }
            })
            .await;
            // Unlike waking itself, this lets the runtime poll its sockets before the next step.
            yield_now().await;
        }
    }

    fn step(&self) -> Progress {
        let mut index = self.state.lock();
        if !matches!(index.phase, Phase::Outdated | Phase::Copying { .. }) {
            let progress = index.step();
            if index.copied_names.len() < NAMES_PER_STEP {
                return progress;
            }
            drop(index);
            self.with_hash(IndexState::share_names);
            return progress.min(Progress::Behind);
        }
        let outdated = take(&mut index.scores);
        drop(index);
        drop(outdated);
        self.with_hash(IndexState::copy);
        Progress::Building
    }

    fn with_hash(&self, step: fn(&mut IndexState, Option<Table<'_>>)) {
        let shared = self.presence.shared();
        shared.read(|state, now| step(&mut self.state.lock(), state.hash(&self.key, now).ok()));
    }
}

impl IndexState {
    /// Copies and sorts the next slice of the hash.
    fn copy(&mut self, hash: Option<Table<'_>>) {
        if matches!(self.phase, Phase::Outdated) {
            let mut runs = Runs::default();
            runs.entries.reserve(hash.map_or(0, Table::len) / 8 * 9);
            self.scores = SortedScores::default();
            self.phase = Phase::Copying { cursor: 0, runs };
        }
        let Phase::Copying { cursor, runs } = &mut self.phase else {
            return;
        };
        let (fields, next) = hash.map_or_default(|hash| hash.scan(*cursor, self.entries_per_step));
        runs.add(fields.into_iter().filter_map(|(name, value)| {
            Some((Score::parse(&value).ok()?, hash?.share_name(name)))
        }));
        *cursor = next;
        if next == 0 {
            self.phase = Phase::Merging(take(runs));
        }
    }

    /// Does a step of the work that needs no state lock.
    fn step(&mut self) -> Progress {
        if let Phase::Merging(runs) = &mut self.phase {
            for _ in 0..self.entries_per_step {
                let Some(entry) = runs.pop_lowest() else {
                    self.phase = Phase::Replaying(MAX_QUEUED_CHANGES);
                    break;
                };
                self.scores.push(entry);
            }
            self.account_memory();
            return Progress::Building;
        }
        let max_changes = self.entries_per_step / ENTRIES_PER_CHANGE;
        let is_current = self.apply_changes(max_changes);
        match &mut self.phase {
            Phase::Replaying(left) if !is_current && *left > max_changes => *left -= max_changes,
            Phase::Replaying(_) => {
                self.phase = Phase::Built;
                self.entries_per_step = ENTRIES_PER_STEP;
            }
            Phase::Outdated | Phase::Copying { .. } | Phase::Merging(_) | Phase::Built => {}
        }
        match (&self.phase, is_current) {
            (Phase::Built, true) => Progress::Current,
            (Phase::Built, false) => Progress::Behind,
            _ => Progress::Building,
        }
    }

    /// Applies up to `max` changes, stopping at a gap. Returns whether none are left.
    fn apply_changes(&mut self, max: usize) -> bool {
        for applied in 0..max {
            let mut context = Context::from_waker(&self.waker);
            match self.watch.poll_next_unpin(&mut context) {
                Poll::Ready(Some(WatchEvent::Change(change))) => {
                    self.apply(&change);
                    self.account_memory();
                }
                Poll::Ready(Some(_)) => {
                    if matches!(self.phase, Phase::Replaying(_)) {
                        self.entries_per_step = self.entries_per_step.saturating_mul(2);
                    }
                    self.phase = Phase::Outdated;
                    break;
                }
                Poll::Ready(None) | Poll::Pending => {
                    if applied > 0 {
                        self.watch.shrink_queue();
                    }
                    return true;
                }
            }
        }
        // The watch has not registered the task's waker.
        self.waker.wake_by_ref();
        false
    }

    fn apply(&mut self, change: &Change) {
        let old = score_entry(change, change.old.as_ref());
        let old = old.and_then(|old| self.scores.remove(&old));
        let Some((score, mut name)) = score_entry(change, change.new.as_ref()) else {
            return;
        };
        if let Some((_, known)) = old {
            name = known;
        } else if Blob::heap_bytes(name.len()) > 0 {
            self.copied_names.push(name.clone());
        }
        self.scores.insert((score, name));
    }

    /// Replaces a batch of copied names with those of the hash.
    fn share_names(&mut self, hash: Option<Table<'_>>) {
        let rest = self.copied_names.len().saturating_sub(NAMES_PER_STEP);
        for name in self.copied_names.drain(rest..) {
            if let Some(hash) = hash
                && let Some(Ok(score)) = hash.get(&name).as_deref().map(Score::parse)
                && let Some((_, name)) = self.scores.remove(&(score, name))
            {
                self.scores.insert((score, hash.share_name(&name)));
            }
        }
        self.copied_names.shrink_to(2 * rest.max(NAMES_PER_STEP));
    }

    fn account_memory(&mut self) {
        self.memory.set(INDEX_BYTES + self.scores.bytes());
    }
}

impl Runs {
    fn add(&mut self, run: impl Iterator<Item = ScoreEntry>) {
        let start = self.entries.len();
        self.entries.extend(run);
        let end = self.entries.len();
        self.entries[start..].sort_unstable();
        if let Some(lowest) = self.entries.get_mut(start) {
            self.heads.push(Reverse((take(lowest), start + 1, end)));
        }
    }

    fn pop_lowest(&mut self) -> Option<ScoreEntry> {
        let mut head = self.heads.peek_mut()?;
        let Reverse((lowest, next, end)) = &mut *head;
        if next == end {
            return Some(PeekMut::pop(head).0.0);
        }
        *next += 1;
        Some(std::mem::replace(
            lowest,
            take(&mut self.entries[*next - 1]),
        ))
    }
}

fn score_entry(change: &Change, value: Option<&Bytes>) -> Option<ScoreEntry> {
    Some((Score::parse(value?).ok()?, change.field.as_deref()?.into()))
}

#[cfg(test)]
mod tests {
    use crate::api::handle::HasHandle as _;
    use crate::{LocalPresence, Presence as _};

    use super::*;

    #[tokio::test]
    async fn writes_between_the_steps_of_a_build_are_in_the_index() {
        let presence = LocalPresence::new();
        for player in 0..2000 {
            presence.hset("wins", player, player % 7).await.unwrap();
        }
        let index = LiveIndex::start(presence.handle(), b"wins", Isolation::Committed).unwrap();
        index.index.state.lock().entries_per_step = 64;
        let mut steps = 0;
        while !index.advance() {
            steps += 1;
            presence.hdel("wins", steps * 13).await.unwrap();
            presence.hset("wins", steps * 11, "0.5").await.unwrap();
            presence.hset("wins", 2000 + steps, steps).await.unwrap();
            presence.hset("wins", 1, steps % 3).await.unwrap();
        }
        assert!(steps > 50, "{steps}");
        let fields = presence.hgetall("wins").await.unwrap();
        let expected: SortedScores = fields
            .iter()
            .map(|(name, score)| (Score::parse(score).unwrap(), name[..].into()))
            .collect();
        assert!(index.read(|scores| scores.range(0..9999).eq(expected.range(0..9999))));
    }
}
