//! What a node's streams of one topic or prefix share: a copy of what they follow, its
//! invalidations, and their unread changes.
//!
//! There is no task. An invalidation wakes all waiting streams, and the first that is polled
//! refreshes the copy for the others. Lock order: a feed, the node's state, the wakers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};

use headcount_cluster::platform::task_waker::TaskWaker;
use parking_lot::Mutex;

use super::backlog::{Backlog, Position};
use super::changes::{Changes, Outdated};
use crate::api::handle::Shared;
use crate::collections::blob::Blob;
use crate::replica::store::watching::presence_watches::{
    Invalidation, Invalidations, PresenceSelector,
};
use crate::types::error::Result;

/// A copy of part of the replica: values by name.
pub(super) trait View: Default + Send + 'static {
    type Value: Clone + PartialEq + Send;
    /// What its streams yield.
    type Item;

    /// The selector of the view with this name.
    fn selector(name: Blob) -> PresenceSelector;

    /// Reads the changed values from the replica.
    fn refresh(&mut self, shared: &Shared, name: &[u8], outdated: Outdated)
    -> Changes<Self::Value>;

    /// The item for changes that lead to the present state.
    fn item_of(&self, changes: &Changes<Self::Value>) -> Self::Item;

    /// The whole state before the latest changes, as a stream's first item.
    fn snapshot_before(&self, latest: &Changes<Self::Value>) -> Self::Item;
}

struct Feed<V: View> {
    name: Blob,
    shared: Weak<Shared>,
    invalidations: Invalidations,
    state: Mutex<FeedState<V>>,
    wakers: Arc<Wakers>,
    next_reader: AtomicU64,
}

struct FeedState<V: View> {
    view: V,
    is_loaded: bool,
    backlog: Backlog<V::Value>,
}

/// One stream's progress in a feed.
pub(super) struct Reader<V: View> {
    feed: Arc<Feed<V>>,
    id: u64,
    /// `None` until its first item.
    position: Option<Position>,
    /// If its last poll found no change, the waker of that poll and the generation before it.
    waiting: Option<(Waker, u64)>,
}

/// The wakers of the waiting streams.
#[derive(Default)]
struct Wakers {
    by_reader: Mutex<BTreeMap<u64, TaskWaker>>,
    /// How often they have all been taken and woken. It changes only under the lock.
    generation: AtomicU64,
}

impl<V: View> Reader<V> {
    /// Joins the feed with this name, or starts it.
    pub(super) fn open(shared: &Arc<Shared>, name: Blob) -> Result<Self> {
        let feed = Feed::open(shared, name)?;
        Ok(Self {
            id: feed.next_reader.fetch_add(1, Ordering::Relaxed),
            feed,
            position: None,
            waiting: None,
        })
    }

    pub(super) fn poll_next(&mut self, waker: &Waker) -> Poll<Option<V::Item>> {
        let feed = &self.feed;
        // A task that selects among several streams polls each of them whenever one has an item.
        if let Some((registered, generation)) = &self.waiting
            && *generation == feed.wakers.generation()
            && registered.will_wake(waker)
        {
            return Poll::Pending;
        }
        self.waiting = None;
        let generation = feed.wakers.generation();
        let _previous = feed
            .wakers
            .by_reader
            .lock()
            .insert(self.id, TaskWaker::new(waker));
        let mut state = feed.state.lock();
        let has_ended = feed.refresh(&mut state);
        let Some(position) = self.position.replace(state.backlog.acquire()) else {
            return Poll::Ready(Some(state.view.snapshot_before(&Changes::default())));
        };
        let changes = state.backlog.since(&position);
        state.backlog.release(position);
        if !changes.is_empty() {
            Poll::Ready(Some(state.view.item_of(&changes)))
        } else if has_ended {
            Poll::Ready(None)
        } else {
            self.waiting = Some((waker.clone(), generation));
            Poll::Pending
        }
    }

    /// The sum of the items that this reader has received.
    pub(super) fn snapshot(&self) -> V::Item {
        let state = self.feed.state.lock();
        match &self.position {
            Some(position) => state.view.snapshot_before(&state.backlog.since(position)),
            None => V::default().snapshot_before(&Changes::default()),
        }
    }
}

impl<V: View> Drop for Reader<V> {
    fn drop(&mut self) {
        let _waker = self.feed.wakers.by_reader.lock().remove(&self.id);
        if let Some(position) = self.position.take() {
            self.feed.state.lock().backlog.release(position);
        }
    }
}

impl<V: View> Feed<V> {
    fn open(shared: &Arc<Shared>, name: Blob) -> Result<Arc<Self>> {
        shared.read(|state, _| state.check_open())?;
        let selector = V::selector(name.clone());
        let mut feeds = shared.presence_feeds.lock();
        if let Some(feed) = feeds.get(&selector).and_then(Weak::upgrade) {
            return Ok(feed.downcast().expect("each view has its own selectors"));
        }
        let feed = Arc::new(Self {
            invalidations: shared.write(|state, _| state.replica.watch_presences(&selector))?,
            name,
            shared: Arc::downgrade(shared),
            state: Mutex::new(FeedState {
                view: V::default(),
                is_loaded: false,
                backlog: Backlog::default(),
            }),
            wakers: Arc::default(),
            next_reader: AtomicU64::new(0),
        });
        feeds.insert(selector, Arc::<Self>::downgrade(&feed));
        Ok(feed)
    }

    /// Reads what has been invalidated. Returns whether the node has stopped.
    fn refresh(&self, state: &mut FeedState<V>) -> bool {
        let waker = Waker::from(Arc::clone(&self.wakers));
        let mut context = Context::from_waker(&waker);
        let mut names = BTreeSet::new();
        let has_ended = loop {
            match self.invalidations.poll_next(&mut context) {
                Poll::Ready(Some(Invalidation::One(name))) => _ = names.insert(name.to_bytes()),
                Poll::Ready(Some(Invalidation::All)) => state.is_loaded = false,
                Poll::Ready(None) => break true,
                Poll::Pending => break false,
            }
        };
        let outdated = if !std::mem::replace(&mut state.is_loaded, true) {
            Outdated::All
        } else if names.is_empty() {
            // A game loop polls in every tick, and mostly does not need the state lock.
            return has_ended;
        } else {
            Outdated::Names(names)
        };
        if let Some(shared) = self.shared.upgrade() {
            let found = state.view.refresh(&shared, &self.name, outdated);
            state.backlog.push(&found);
        }
        has_ended
    }
}

impl<V: View> Drop for Feed<V> {
    fn drop(&mut self) {
        let Some(shared) = self.shared.upgrade() else {
            return;
        };
        let selector = V::selector(self.name.clone());
        shared.write(|state, _| (state.replica).unwatch_presences(&selector, &self.invalidations));
        let mut feeds = shared.presence_feeds.lock();
        // Another thread may have opened the feed again.
        if (feeds.get(&selector)).is_some_and(|it| it.strong_count() == 0) {
            feeds.remove(&selector);
        }
    }
}

impl Wakers {
    fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }
}

impl Wake for Wakers {
    fn wake(self: Arc<Self>) {
        let mut by_reader = self.by_reader.lock();
        self.generation.fetch_add(1, Ordering::Release);
        let wakers = std::mem::take(&mut *by_reader);
        drop(by_reader);
        wakers.into_values().for_each(TaskWaker::wake);
    }
}
