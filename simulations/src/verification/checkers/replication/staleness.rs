//! Measures how stale a node's data is, from what its clients read.
//!
//! Each writing node regularly sets a *marker* key of its own to a new value. A node applies an
//! origin's writes in order, so a read is as stale as the oldest write of the marker that it misses.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::{Command, Reply};

use crate::shared::plan::{ClientRequest, commands};
use crate::verification::history::{History, RequestRecord};

/// The prefix of the marker keys.
pub(crate) const MARKER_PREFIX: &str = "written-at:";

/// The staleness up to which a node is current: a second, plus the time between two reads and the
/// time that a write takes on a slow link.
pub(super) const MAX_STALENESS_MS: u64 = 1_250;

/// A read of a marker.
pub(super) struct MarkerRead<'a> {
    pub(super) request: &'a RequestRecord,
    pub(super) key: Bytes,
    pub(super) staleness_ms: u64,
}

/// A node's reads of markers, in order. One without a value has missed every write.
pub(super) fn marker_reads(history: &History, node: usize) -> Vec<MarkerRead<'_>> {
    let mut writes = BTreeMap::<Bytes, Vec<(u64, Reply)>>::new();
    let mut reads = Vec::new();
    for request in &history.requests {
        let is_marker = matches!(&request.ask, ClientRequest::Command { words, .. }
            if words.split(' ').nth(1).is_some_and(|key| key.starts_with(MARKER_PREFIX)));
        let reply = request.answer.as_ref().and_then(|(_, it)| it.as_ref().ok());
        match is_marker.then(|| commands::parse(&request.ask)).flatten() {
            Some(Command::Set { key, value, .. }) if reply.is_some() => {
                let write = (request.done_at(), Reply::Bulk(value));
                writes.entry(key).or_default().push(write);
            }
            Some(Command::Get { key }) if request.node == node => {
                let missed = writes.get(&key).into_iter().flatten().rev();
                let oldest = missed.take_while(|(_, value)| Some(value) != reply).last();
                reads.push(MarkerRead {
                    request,
                    key,
                    staleness_ms: oldest.map_or(0, |(at, _)| request.done_at().saturating_sub(*at)),
                });
            }
            _ => {}
        }
    }
    reads
}
