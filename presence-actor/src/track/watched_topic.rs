//! What a node's diff streams of one topic share: a watch, a roster and their unread changes.
//!
//! There is no task. A change wakes all waiting streams, and the first that is polled refreshes the
//! roster for the others. Lock order: a topic, the node's state, the wakers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use futures::StreamExt as _;
use parking_lot::Mutex;

use super::backlog::{Backlog, Position};
use super::roster::{Changed, Changes, Roster};
use crate::error::Result;
use crate::handle::{ClusterPresence, Shared};
use crate::presences::Diff;
use crate::store::change::WatchEvent;
use crate::watch::Watch;

pub(super) struct WatchedTopic {
    pub(super) hash_key: Bytes,
    shared: Weak<Shared>,
    state: Mutex<TopicState>,
    wakers: Arc<Wakers>,
    next_reader: AtomicU64,
}

struct TopicState {
    watch: Watch,
    roster: Roster,
    is_loaded: bool,
    backlog: Backlog,
}

/// One stream's progress.
pub(super) struct Reader {
    id: u64,
    /// `None` until its first diff.
    position: Option<Position>,
}

/// The wakers of the waiting streams, by reader.
#[derive(Default)]
struct Wakers(Mutex<BTreeMap<u64, Waker>>);

impl WatchedTopic {
    /// Finds the topic, or starts to watch it.
    pub(super) fn open(presence: &ClusterPresence, hash_key: Bytes) -> Result<Arc<Self>> {
        let shared = presence.shared();
        let queue =
            shared.read(|state, _| state.check_open().map(|()| state.limits().watcher_queue))?;
        let mut topics = shared.watched_topics.lock();
        if let Some(topic) = topics.get(&hash_key).and_then(Weak::upgrade) {
            return Ok(topic.downcast().expect("only this function adds topics"));
        }
        let topic = Arc::new(Self {
            state: Mutex::new(TopicState {
                watch: presence.watch_with_queue(&hash_key, queue)?,
                roster: Roster::default(),
                is_loaded: false,
                backlog: Backlog::default(),
            }),
            hash_key: hash_key.clone(),
            shared: Arc::downgrade(shared),
            wakers: Arc::default(),
            next_reader: AtomicU64::new(0),
        });
        topics.insert(hash_key, Arc::<Self>::downgrade(&topic));
        Ok(topic)
    }

    pub(super) fn add_reader(&self) -> Reader {
        Reader {
            id: self.next_reader.fetch_add(1, Ordering::Relaxed),
            position: None,
        }
    }

    pub(super) fn remove_reader(&self, reader: &mut Reader) {
        let _waker = self.wakers.0.lock().remove(&reader.id);
        let mut state = self.state.lock();
        if let Some(position) = reader.position.take() {
            state.backlog.release(position);
        }
        // The timer may belong to this reader's runtime, which may end. Another reader restarts it.
        let had_timer = state.watch.cancel_timer();
        drop(state);
        if had_timer {
            self.wakers.wake_by_ref();
        }
    }

    pub(super) fn poll_diff(&self, reader: &mut Reader, waker: &Waker) -> Poll<Option<Diff>> {
        let _previous = self.wakers.0.lock().insert(reader.id, waker.clone());
        let mut state = self.state.lock();
        let has_ended = self.refresh(&mut state);
        let Some(position) = reader.position.replace(state.backlog.acquire()) else {
            return Poll::Ready(Some(state.roster.snapshot_before(&Changes::default())));
        };
        let changes = state.backlog.since(&position);
        state.backlog.release(position);
        if !changes.is_empty() {
            Poll::Ready(Some(state.roster.diff_of(&changes)))
        } else if has_ended {
            Poll::Ready(None)
        } else {
            Poll::Pending
        }
    }

    /// The sessions that have been reported to a reader.
    pub(super) fn snapshot(&self, reader: &Reader) -> Diff {
        let state = self.state.lock();
        reader
            .position
            .as_ref()
            .map_or_else(Diff::default, |position| {
                state.roster.snapshot_before(&state.backlog.since(position))
            })
    }

    /// Reads the entries that the watch reports as changed. Returns whether the watch has ended.
    fn refresh(&self, topic: &mut TopicState) -> bool {
        let waker = Waker::from(Arc::clone(&self.wakers));
        let mut fields = BTreeSet::new();
        let has_ended = loop {
            match topic
                .watch
                .poll_next_unpin(&mut Context::from_waker(&waker))
            {
                Poll::Ready(Some(WatchEvent::Change(change))) => fields.extend(change.field),
                Poll::Ready(Some(WatchEvent::Gap { .. })) => topic.is_loaded = false,
                Poll::Ready(None) => break true,
                Poll::Pending => break false,
            }
        };
        let changed = if !std::mem::replace(&mut topic.is_loaded, true) {
            Changed::All
        } else if fields.is_empty() {
            // A game loop polls in every tick, and mostly does not need the state lock.
            return has_ended;
        } else {
            Changed::Fields(fields)
        };
        if let Some(shared) = self.shared.upgrade() {
            let found =
                shared.read(|state, now| topic.roster.refresh(state, &self.hash_key, changed, now));
            topic.backlog.push(&found);
        }
        has_ended
    }
}

impl Drop for WatchedTopic {
    fn drop(&mut self) {
        let Some(shared) = self.shared.upgrade() else {
            return;
        };
        let mut topics = shared.watched_topics.lock();
        // Another thread may have opened the topic again.
        if topics
            .get(&self.hash_key)
            .is_some_and(|it| it.strong_count() == 0)
        {
            topics.remove(&self.hash_key);
        }
    }
}

impl Wake for Wakers {
    fn wake(self: Arc<Self>) {
        let wakers = std::mem::take(&mut *self.0.lock());
        wakers.into_values().for_each(Waker::wake);
    }
}
