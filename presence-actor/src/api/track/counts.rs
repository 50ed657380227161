//! Streams of the counts of all topics with a prefix.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use headcount_cluster::platform::executor;

use super::changes::{Changes, Outdated};
use super::count_copy::CopyReader;
use super::feed::{Reader, View};
use super::queries::{TOPICS_PER_SLICE, occupied_topics, query_built};
use crate::api::handle::Shared;
use crate::collections::blob::Blob;
use crate::replica::presences::index::Occupancy;
use crate::replica::presences::{CountUpdate, PresenceCount};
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
pub(super) struct Counts(pub(super) BTreeMap<Bytes, Occupancy>);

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
            CountReader::Replica(reader) => reader.snapshot(),
            CountReader::Copy(reader) => reader.snapshot(),
        }
    }
}

impl Stream for CountUpdates {
    type Item = CountUpdate;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<CountUpdate>> {
        match &mut self.get_mut().reader {
            CountReader::Replica(reader) => reader.poll_next(context.waker()),
            CountReader::Copy(reader) => reader.poll_next(context.waker()),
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
    type Value = Occupancy;
    type Item = CountUpdate;

    fn selector(prefix: Blob) -> PresenceSelector {
        PresenceSelector::Counts(prefix)
    }

    fn refresh(
        &mut self,
        shared: &Shared,
        prefix: &[u8],
        outdated: Outdated,
    ) -> Changes<Occupancy> {
        let current = match &outdated {
            Outdated::All => occupied_topics(shared, prefix),
            Outdated::Names(topics) => occupied_among(shared, &Vec::from_iter(topics)),
        };
        // A node that has stopped reports no more changes.
        let Ok(current) = current else {
            return Changes::default();
        };
        Changes::apply(&mut self.0, outdated, current.into_iter().collect())
    }

    fn item_of(&self, changes: &Changes<Occupancy>) -> CountUpdate {
        let counts = (changes.0.iter())
            .map(|(topic, it)| PresenceCount::new(topic.clone(), it.new.unwrap_or_default()));
        CountUpdate {
            counts: counts.collect(),
            is_snapshot: false,
        }
    }

    fn snapshot_before(&self, latest: &Changes<Occupancy>) -> CountUpdate {
        let mut counts: Vec<_> = (latest.undo(&self.0))
            .map(|(topic, occupancy)| PresenceCount::new(topic.clone(), *occupancy))
            .collect();
        counts.sort_by(|one, other| one.topic.cmp(&other.topic));
        CountUpdate {
            counts,
            is_snapshot: true,
        }
    }
}

fn occupied_among(shared: &Shared, topics: &[&Bytes]) -> Result<Vec<(Bytes, Occupancy)>> {
    let mut occupied = Vec::new();
    for slice in topics.chunks(TOPICS_PER_SLICE) {
        query_built(shared, |queries| {
            let counts = (slice.iter()).map(|topic| ((*topic).clone(), queries.occupancy(topic)));
            occupied.extend(counts.filter(|(_, occupancy)| occupancy.sessions > 0));
        })?;
    }
    Ok(occupied)
}
