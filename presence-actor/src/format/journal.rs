//! The journal: every change to the replica, as ordered records for the data file.
//!
//! A file begins with a snapshot, followed by operations and any snapshots loaded from peers. A
//! node therefore replays its file just as it processes a peer's data, and entries keep their dots
//! (origin and sequence number). The shell handles checksums and file I/O.
//!
//! This is a stored format, together with [`Op`](crate::format::op::Op) and
//! [`SnapshotPart`](crate::format::wire::SnapshotPart): only append variants, never reorder them, and
//! increase the file version with each addition.

use bytes::Bytes;
use headcount_cluster::Origin;
use headcount_cluster::primitives::codec;
use headcount_cluster::primitives::knobs::Knob;
use serde::{Deserialize, Serialize};

use crate::collections::borrowed_bytes::Raw;
use crate::format::wire::KnownVersions;

/// Bytes after which a page is closed, so that no write waits for a large buffer to grow.
const PAGE_BYTES: usize = 60 * 1024;

/// [`JournalRecord::Op`] as it is encoded.
const OP_TAG: u8 = 0;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum JournalRecord<'a> {
    /// The next operation of the current stream; its encoding follows.
    Op,
    /// The operations that follow are of this origin, from this number on.
    Stream(Origin, u64),
    /// A chunk of a snapshot.
    Chunk(#[serde(borrow)] Raw<'a>),
    /// The preceding chunks form a complete snapshot, which covers this version vector.
    Snapshot(KnownVersions),
    /// The node writes under this origin from here on.
    OwnOrigin(Origin),
    Gone(Origin),
    Forgotten(Origin),
    /// A peer, which may have more of this node's writes than the file.
    Peer(Origin),
}

impl JournalRecord<'_> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        codec::append(self, &mut bytes);
        bytes
    }
}

/// Records that are waiting to be written to disk.
#[derive(Debug, Default)]
pub struct Journal {
    closed: Vec<Page>,
    open: Vec<u8>,
    /// The next operation of the current stream, which needs no new [`JournalRecord::Stream`].
    next: Option<(Origin, u64)>,
    has_gap: bool,
    ops: u64,
}

/// A position in a journal.
#[derive(Debug, Clone, Copy)]
pub(crate) struct JournalMark {
    pages: usize,
    bytes: usize,
    next: Option<(Origin, u64)>,
}

#[derive(Debug)]
enum Page {
    Records(Vec<u8>),
    /// Not copied until the state lock has been released.
    Chunk(Bytes),
}

impl Journal {
    /// Adds the operation that `encode` writes, and returns its bytes.
    pub(crate) fn add_op(
        &mut self,
        origin: Origin,
        seq: u64,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> &[u8] {
        if self.open.len() >= Knob::JournalPageBytes.cap(PAGE_BYTES) {
            self.close_page();
            self.open.reserve(PAGE_BYTES.next_power_of_two());
        }
        if self.next.replace((origin, seq + 1)) != Some((origin, seq)) {
            self.add(&JournalRecord::Stream(origin, seq));
        }
        self.ops += 1;
        self.open.push(OP_TAG);
        let start = self.open.len();
        encode(&mut self.open);
        &self.open[start..]
    }

    pub(crate) fn add(&mut self, record: &JournalRecord<'_>) {
        codec::append(record, &mut self.open);
    }

    pub(crate) fn add_snapshot(
        &mut self,
        chunks: impl Iterator<Item = Bytes>,
        covered: KnownVersions,
    ) {
        self.close_page();
        self.closed.extend(chunks.map(Page::Chunk));
        self.add(&JournalRecord::Snapshot(covered));
    }

    pub(crate) fn mark(&self) -> JournalMark {
        JournalMark {
            pages: self.closed.len(),
            bytes: self.open.len(),
            next: self.next,
        }
    }

    /// Removes the records that were added after the mark.
    pub(crate) fn truncate(&mut self, mark: JournalMark) {
        if let Some(Page::Records(page)) = self.closed.drain(mark.pages..).next() {
            self.open = page;
        }
        self.open.truncate(mark.bytes);
        self.next = mark.next;
    }

    fn close_page(&mut self) {
        self.closed
            .push(Page::Records(std::mem::take(&mut self.open)));
    }

    /// Drops all records when they take more than `max_bytes`.
    pub(crate) fn enforce_limit(&mut self, max_bytes: usize) {
        let bytes = self.closed.iter().map(|page| match page {
            Page::Records(records) => records.len(),
            Page::Chunk(chunk) => chunk.len(),
        });
        if bytes.sum::<usize>() > max_bytes {
            *self = Self {
                has_gap: true,
                ..Self::default()
            };
        }
    }

    /// Whether earlier records were dropped, so that the file must continue with a new checkpoint.
    pub fn has_gap(&self) -> bool {
        self.has_gap
    }

    /// The size of the peers' snapshots among the records.
    pub fn snapshot_bytes(&self) -> usize {
        let bytes = self.closed.iter().map(|page| match page {
            Page::Records(_) => 0,
            Page::Chunk(chunk) => chunk.len(),
        });
        bytes.sum()
    }

    /// How many operations were added.
    pub fn ops(&self) -> u64 {
        self.ops
    }

    /// The encoded records, in pages that each hold whole records.
    pub fn into_pages(mut self) -> impl Iterator<Item = Vec<u8>> {
        self.close_page();
        self.closed.into_iter().map(|page| match page {
            Page::Records(records) => records,
            Page::Chunk(chunk) => JournalRecord::Chunk(Raw(&chunk)).encode(),
        })
    }
}
