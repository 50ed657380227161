//! A copy of the counts of topics, for a backend that stores them. It has no sessions.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

use super::backlog::{Backlog, Position};
use super::changes::{Changes, Outdated};
use super::copies::Source;
use super::counts::{CountUpdates, Counts, ListingChanges};
use super::feed::View as _;
use crate::replica::presences::TopicListing;

/// The occupied topics with one prefix, and the changes that their streams have not read.
#[derive(Default)]
#[allow(missing_debug_implementations)] // its streams have one
pub struct CountCopy(Mutex<CopyState>);

#[derive(Default)]
struct CopyState {
    counts: Counts,
    backlog: Backlog<TopicListing>,
    /// By the number of their stream.
    wakers: BTreeMap<u64, Waker>,
    streams_opened: u64,
    is_closed: bool,
}

/// One stream's progress.
pub(super) struct CopyReader {
    copy: Arc<CountCopy>,
    number: u64,
    /// `None` until its first item.
    position: Option<Position>,
    _source: Source,
}

impl CountCopy {
    /// Replaces a topic's listing. An empty topic has none.
    pub fn set(&self, topic: Bytes, listing: Option<TopicListing>) {
        let current = listing.map(|it| (topic.clone(), it));
        let outdated = Outdated::Names([topic].into());
        self.change(|state| {
            let current = current.into_iter().collect();
            let changes = Changes::apply(&mut state.counts.0, outdated, current);
            state.backlog.push(&changes);
        });
    }

    /// Ends the streams.
    pub fn close(&self) {
        self.change(|state| state.is_closed = true);
    }

    fn change(&self, change: impl FnOnce(&mut CopyState)) {
        let mut state = self.0.lock();
        change(&mut state);
        let wakers = std::mem::take(&mut state.wakers);
        drop(state);
        wakers.into_values().for_each(Waker::wake);
    }

    /// Up to `size` occupied topics, in byte order.
    pub fn listings(&self, after: Option<&[u8]>, size: usize) -> Vec<(Bytes, TopicListing)> {
        let state = self.0.lock();
        let found =
            (state.counts.0).range::<[u8], _>((after.map_or(Unbounded, Excluded), Unbounded));
        (found
            .take(size)
            .map(|(topic, it)| (topic.clone(), it.clone())))
        .collect()
    }

    /// Opens a stream, which keeps `source`.
    pub fn watch(self: &Arc<Self>, prefix: &[u8], source: Source) -> CountUpdates {
        let mut state = self.0.lock();
        state.streams_opened += 1;
        let reader = CopyReader {
            copy: Arc::clone(self),
            number: state.streams_opened,
            position: None,
            _source: source,
        };
        CountUpdates::of_copy(prefix.into(), reader)
    }
}

impl CopyReader {
    pub(super) fn poll_next(&mut self, waker: &Waker) -> Poll<Option<ListingChanges>> {
        let mut state = self.copy.0.lock();
        let Some(position) = self.position.replace(state.backlog.acquire()) else {
            return Poll::Ready(Some(state.counts.snapshot_before(&Changes::default())));
        };
        let changes = state.backlog.since(&position);
        state.backlog.release(position);
        if !changes.is_empty() {
            Poll::Ready(Some(state.counts.item_of(&changes)))
        } else if state.is_closed {
            Poll::Ready(None)
        } else {
            state.wakers.insert(self.number, waker.clone());
            Poll::Pending
        }
    }

    /// The sum of the items that this reader has received.
    pub(super) fn snapshot(&self) -> ListingChanges {
        let state = self.copy.0.lock();
        match &self.position {
            Some(position) => state.counts.snapshot_before(&state.backlog.since(position)),
            None => Counts::default().snapshot_before(&Changes::default()),
        }
    }
}

impl Drop for CopyReader {
    fn drop(&mut self) {
        let mut state = self.copy.0.lock();
        state.wakers.remove(&self.number);
        if let Some(position) = self.position.take() {
            state.backlog.release(position);
        }
    }
}
