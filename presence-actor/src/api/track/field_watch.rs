//! A watch of the fields of some reserved hashes, for a roster's own tasks.
//!
//! It keeps no copy, so its memory does not grow with the hashes. It only names the fields to read: first
//! all, by a scan, and then those that may have changed. If its queue overflows, it scans again.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use headcount_cluster::primitives::knobs::Knob;

use super::copies::Source;
use super::player_stream::LocalTopic;
use crate::api::handle::ClusterPresence;
use crate::collections::blob::Blob;
use crate::pubsub::Mailbox;
use crate::replica::presences::keys::topic_key;
use crate::replica::store::watching::presence_watches::{Invalidation, Invalidations};
use crate::types::error::{Error, Result};

/// How many changed fields an item has, and about how many scanned ones.
const FIELDS_PER_SLICE: usize = 128;

/// A full queue takes about 2 MB.
const QUEUED_FIELDS: usize = 1 << 16;

/// Where this process can read a hash: in its replica, or in a copy of another backend's data.
#[derive(Debug, Clone)]
#[allow(missing_docs)]
pub struct LocalHash {
    pub presence: ClusterPresence,
    pub key: Bytes,
    pub source: Source,
}

impl From<LocalTopic> for LocalHash {
    fn from(local: LocalTopic) -> Self {
        Self {
            presence: local.presence,
            key: topic_key(&local.topic),
            source: local.source,
        }
    }
}

impl LocalHash {
    /// The value of a field.
    pub fn get(&self, field: &[u8]) -> Option<Bytes> {
        let value = (self.presence).read(|state, now| state.hget(&self.key, field, now));
        value.ok().flatten()
    }
}

/// Names the fields of some hashes in slices.
#[derive(Debug)]
pub struct FieldWatch {
    hashes: Vec<LocalHash>,
    changes: Invalidations,
    /// The index of the hash that is being scanned, and its next segment.
    scan: Option<(usize, u32)>,
    /// A running scan is finished first, so that constant overflows cannot starve its end.
    is_scan_due: bool,
    has_lost_notices: bool,
}

#[allow(clippy::missing_errors_doc)] // only `Error::Closed`
impl FieldWatch {
    /// Opens a watch, whose first items name all fields.
    pub fn open(hashes: Vec<LocalHash>) -> Result<Self> {
        let watch = Self {
            hashes,
            changes: Arc::new(Mailbox::new(Knob::WatchedEntries.cap(QUEUED_FIELDS))),
            scan: None,
            is_scan_due: true,
            has_lost_notices: false,
        };
        for hash in &watch.hashes {
            hash.presence.write(|state, _, _| {
                state.check_open()?;
                let watches = &mut state.replica.keyspace.watches.presences;
                watches.add_observer(&hash.key, Arc::clone(&watch.changes));
                Ok::<_, Error>(())
            })?;
        }
        Ok(watch)
    }

    /// Names all fields once more.
    pub fn scan_again(&mut self) {
        self.is_scan_due = true;
    }

    /// Whether it has yet to name some of the fields that have not changed.
    pub fn is_scanning(&self) -> bool {
        self.is_scan_due || self.scan.is_some()
    }

    /// Whether, since the last call, a field may have been removed without being named.
    pub fn take_lost_notices(&mut self) -> bool {
        std::mem::take(&mut self.has_lost_notices)
    }

    /// The next fields to read, which may be none. The caller should yield before it asks again. Cancel
    /// safe.
    pub async fn next_fields(&mut self) -> Result<Vec<Blob>> {
        poll_fn(|context| self.poll_fields(context)).await
    }

    fn poll_fields(&mut self, context: &mut Context<'_>) -> Poll<Result<Vec<Blob>>> {
        let (mut fields, limit) = (Vec::new(), Knob::SliceEntries.cap(FIELDS_PER_SLICE));
        while fields.len() < limit {
            match self.changes.poll_next(context) {
                Poll::Ready(Some(Invalidation::One(field))) => fields.push(field),
                Poll::Ready(Some(Invalidation::All)) => {
                    self.is_scan_due = true;
                    self.has_lost_notices = true;
                }
                Poll::Ready(None) => return Poll::Ready(Err(Error::Closed)),
                Poll::Pending => break,
            }
        }
        if self.scan.is_none() && std::mem::take(&mut self.is_scan_due) {
            self.scan = Some((0, 0));
        }
        if self.scan.is_none() && fields.is_empty() {
            return Poll::Pending;
        }
        let end = fields.len() + limit;
        while fields.len() < end
            && let Some(position) = self.scan
        {
            self.scan = self.scan_segment(position, &mut fields);
        }
        Poll::Ready(Ok(fields))
    }

    /// Returns the next position.
    fn scan_segment(
        &self,
        (index, cursor): (usize, u32),
        fields: &mut Vec<Blob>,
    ) -> Option<(usize, u32)> {
        let hash = self.hashes.get(index)?;
        let next = hash.presence.read(|state, _| {
            let stored = state.keyspace.keys.get(&hash.key)?.hash()?;
            let (found, next) = stored.registers.segment_entries(cursor);
            fields.extend(found.iter().map(|(field, _)| field.clone()));
            (next != 0).then_some(next)
        });
        Some(next.map_or((index + 1, 0), |next| (index, next)))
    }
}

impl Drop for FieldWatch {
    fn drop(&mut self) {
        for hash in &self.hashes {
            hash.presence.write(|state, _, _| {
                let watches = &mut state.replica.keyspace.watches.presences;
                watches.remove_observer(&hash.key, &self.changes);
            });
        }
    }
}
