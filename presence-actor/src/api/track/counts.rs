//! Streams of the counts of all topics with a prefix. Rosters read the same changes with their info.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use headcount_cluster::platform::executor;

use super::changes::{Changes, Outdated};
use super::count_copy::CopyReader;
use super::feed::{Reader, View};
use super::queries::{TOPICS_PER_SLICE, occupied_topics, query_built};
use crate::api::handle::Shared;
use crate::collections::blob::Blob;
use crate::replica::presences::{CountUpdate, PresenceCount, TopicListing};
use crate::replica::store::watching::presence_watches::PresenceSelector;
use crate::types::error::Result;

/// The counts of all topics with a prefix: a stream of [`CountUpdate`]s, which ends with the node.
///
/// The first update is available immediately and lists the occupied topics; it may be empty. Each
/// later one has the topics whose counts differ from the previous update. A slow reader gets fewer,
/// larger updates and never a gap.
///
/// A node's streams of one prefix share a copy of its counts, and count as one of `max_watches`.
pub struct CountUpdates {
    prefix: Blob,
    reader: CountReader,
}

enum CountReader {
    Replica(Reader<Counts>),
    Copy(CopyReader),
}

/// The occupied topics, as the streams last read them.
#[derive(Default)]
pub(super) struct Counts(pub(super) BTreeMap<Bytes, TopicListing>);

/// The topics that have changed since a stream's previous item.
#[derive(Debug)]
#[allow(missing_docs)]
pub struct ListingChanges {
    pub is_snapshot: bool,
    /// In byte order, each with its old listing and its new one.
    pub topics: Vec<(Bytes, Option<TopicListing>, Option<TopicListing>)>,
}

impl CountUpdates {
    /// The index must be built before the stream is polled.
    pub(super) fn open(shared: &Arc<Shared>, prefix: Blob) -> Result<Self> {
        Ok(Self {
            reader: CountReader::Replica(Reader::open(shared, prefix.clone())?),
            prefix,
        })
    }

    pub(super) fn of_copy(prefix: Blob, reader: CopyReader) -> Self {
        let reader = CountReader::Copy(reader);
        Self { prefix, reader }
    }

    /// Receives the next update, or `None` once the node has stopped. Cancel safe: dropping the
    /// future loses no update.
    pub async fn recv(&mut self) -> Option<CountUpdate> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<CountUpdate, TryRecvError> {
        executor::try_recv(self)
    }

    /// The sum of the updates received so far, in the form of a first update.
    #[doc(hidden)] // for the Redis port, whose clients share one stream
    pub fn snapshot(&self) -> CountUpdate {
        match &self.reader {
            CountReader::Replica(reader) => reader.snapshot().into_counts(),
            CountReader::Copy(reader) => reader.snapshot().into_counts(),
        }
    }

    /// Polls for the next changes, also those of only a roster's info.
    #[doc(hidden)] // for rosters
    pub fn poll_listings(&mut self, context: &mut Context<'_>) -> Poll<Option<ListingChanges>> {
        match &mut self.reader {
            CountReader::Replica(reader) => reader.poll_next(context.waker()),
            CountReader::Copy(reader) => reader.poll_next(context.waker()),
        }
    }
}

impl ListingChanges {
    fn into_counts(self) -> CountUpdate {
        let changed = self.topics.into_iter().filter_map(|(topic, old, new)| {
            let old = PresenceCount::of_listing(topic.clone(), old.as_ref());
            Some(PresenceCount::of_listing(topic, new.as_ref())).filter(|it| *it != old)
        });
        CountUpdate {
            counts: changed.collect(),
            is_snapshot: self.is_snapshot,
        }
    }
}

impl Stream for CountUpdates {
    type Item = CountUpdate;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<CountUpdate>> {
        loop {
            let update = ready!(self.poll_listings(context)).map(ListingChanges::into_counts);
            if (update.as_ref()).is_none_or(|it| it.is_snapshot || !it.counts.is_empty()) {
                return Poll::Ready(update);
            }
        }
    }
}

impl fmt::Debug for CountUpdates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CountUpdates")
            .field("prefix", &self.prefix)
            .finish_non_exhaustive()
    }
}

impl View for Counts {
    type Value = TopicListing;
    type Item = ListingChanges;

    fn selector(prefix: Blob) -> PresenceSelector {
        PresenceSelector::Counts(prefix)
    }

    fn refresh(
        &mut self,
        shared: &Shared,
        prefix: &[u8],
        outdated: Outdated,
    ) -> Changes<TopicListing> {
        let current = match &outdated {
            Outdated::All => occupied_topics(shared, prefix, None, usize::MAX),
            Outdated::Names(topics) => occupied_among(shared, &Vec::from_iter(topics)),
        };
        // A node that has stopped reports no more changes.
        let Ok(current) = current else {
            return Changes::default();
        };
        Changes::apply(&mut self.0, outdated, current.into_iter().collect())
    }

    fn item_of(&self, changes: &Changes<TopicListing>) -> ListingChanges {
        let topics = changes.0.iter();
        ListingChanges {
            is_snapshot: false,
            topics: (topics.map(|(topic, it)| (topic.clone(), it.old.clone(), it.new.clone())))
                .collect(),
        }
    }

    fn snapshot_before(&self, latest: &Changes<TopicListing>) -> ListingChanges {
        let mut topics: Vec<_> = (latest.undo(&self.0))
            .map(|(topic, listing)| (topic.clone(), None, Some(listing.clone())))
            .collect();
        topics.sort_by(|one, other| one.0.cmp(&other.0));
        ListingChanges {
            is_snapshot: true,
            topics,
        }
    }
}

fn occupied_among(shared: &Shared, topics: &[&Bytes]) -> Result<Vec<(Bytes, TopicListing)>> {
    let mut occupied = Vec::new();
    for slice in topics.chunks(TOPICS_PER_SLICE) {
        query_built(shared, |queries| {
            let read = |topic: &&Bytes| Some(((*topic).clone(), queries.listing(topic)?));
            occupied.extend(slice.iter().filter_map(read));
        })?;
    }
    Ok(occupied)
}
