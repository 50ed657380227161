//! Access to the presence index from any thread. No step holds the state lock for long.

use bytes::Bytes;
use headcount_cluster::primitives::knobs::Knob;

use crate::api::handle::Shared;
use crate::replica::presences::TopicListing;
use crate::replica::reads::presence_queries::PresenceQueries;
use crate::types::error::Result;

/// How many keys and fields one step of the build visits, in about a millisecond.
const BUILD_SLICE_ENTRIES: usize = 1024;

/// How many topics are read in one lock acquisition.
pub(super) const TOPICS_PER_SLICE: usize = 1024;

/// Runs a query. The node's first ones build the index.
pub(super) async fn query<T>(
    shared: &Shared,
    read: impl Fn(PresenceQueries<'_>) -> T,
) -> Result<T> {
    loop {
        let result = shared.read(|state, now| state.presence_queries(now).map(|it| it.map(&read)));
        if let Some(result) = result? {
            return Ok(result);
        }
        let budget = Knob::SliceEntries.cap(BUILD_SLICE_ENTRIES);
        shared.write_fair(|state, now| state.replica.build_presence_index(budget, now));
        tokio::task::yield_now().await;
    }
}

/// Runs a query after [`query`] has returned once.
pub(super) fn query_built<T>(
    shared: &Shared,
    read: impl FnOnce(PresenceQueries<'_>) -> T,
) -> Result<T> {
    shared.read(|state, now| {
        let queries = state.presence_queries(now)?;
        Ok(read(queries.expect("an index stays built")))
    })
}

/// Up to `size` occupied topics with a prefix, in order. The index must have been built.
pub(super) fn occupied_topics(
    shared: &Shared,
    prefix: &[u8],
    after: Option<&[u8]>,
    size: usize,
) -> Result<Vec<(Bytes, TopicListing)>> {
    let mut topics: Vec<(Bytes, TopicListing)> = Vec::new();
    loop {
        let limit = Knob::SliceEntries
            .cap(TOPICS_PER_SLICE)
            .min(size - topics.len());
        let after = topics.last().map(|(topic, _)| &topic[..]).or(after);
        let slice = query_built(shared, |queries| queries.occupied(prefix, after, limit))?;
        let is_last = slice.len() < limit;
        topics.extend(slice);
        if is_last || topics.len() == size {
            return Ok(topics);
        }
    }
}
