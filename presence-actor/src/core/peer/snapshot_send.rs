//! Serving snapshots: all entries, sent in chunks while the node keeps running.
//!
//! The version vector is captured before the first entry is read and sent with the last chunk.
//! Entries may therefore be newer than the vector. This is safe, because the receiver checks each
//! entry against its own current vector and applies an operation only after its dependencies. An
//! operation that removes such an entry is not covered by the snapshot's vector either, so it will
//! still be delivered.
//!
//! The scan ([`crate::store::scan`]) visits every entry that is not removed meanwhile, whatever
//! else changes between chunks.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;
use headcount_cluster::{Class, Origin, codec};

use crate::atomic::ReplyKey;
use crate::batch_sizes::BatchSizes;
use crate::borrowed_bytes::Raw;
use crate::core::State;
use crate::dot::Tag;
use crate::store::authors::Authors;
use crate::store::counter_tombstones::{TombstoneCursor, TombstoneKey};
use crate::store::register::{Content, Entry, ValueExpiry};
use crate::store::scan::{ScanCursor, ScanItem};
use crate::wire;
use crate::wire::{Frame, KnownVersions, SnapshotPart, WireContent, WireExpiry, WireTag};

/// The size in bytes at which a chunk always ends.
const LARGE_CHUNK_BYTES: usize = 512 * 1024;

/// A snapshot that is being sent to a peer.
#[derive(Debug)]
pub(crate) struct OutgoingSnapshot {
    id: u64,
    scan: SnapshotScan,
}

/// The scan that produces a snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotScan {
    pub(crate) vector: KnownVersions,
    /// What is left to do.
    stages: VecDeque<ScanStage>,
}

impl SnapshotScan {
    pub(crate) fn is_done(&self) -> bool {
        self.stages.is_empty()
    }
}

/// The position of the scan.
#[derive(Debug)]
enum ScanStage {
    /// In the counter tombstones, after this one.
    Tombstones(Option<TombstoneCursor>),
    /// In the stored replies, after this one.
    Replies(Option<ReplyKey>),
    /// In the entries.
    Entries(ScanCursor),
}

/// A chunk under construction.
#[derive(Debug)]
pub(crate) struct SnapshotChunk {
    batch_sizes: BatchSizes,
    pub(crate) bytes: Vec<u8>,
    parts: u64,
    entries: usize,
}

impl SnapshotChunk {
    fn new(batch_sizes: BatchSizes) -> Self {
        Self {
            batch_sizes,
            bytes: Vec::new(),
            parts: 0,
            entries: 0,
        }
    }

    fn push(&mut self, part: &SnapshotPart<'_>) {
        codec::append(part, &mut self.bytes);
        self.parts += 1;
        self.entries += usize::from(!matches!(part, SnapshotPart::Key(_)));
    }

    /// A full chunk has at least one entry, however large that entry is.
    fn is_full(&self) -> bool {
        let BatchSizes {
            chunk_entries,
            frame_bytes,
            ..
        } = self.batch_sizes;
        self.entries >= chunk_entries || (self.entries > 0 && self.bytes.len() >= frame_bytes)
    }
}

impl State {
    /// Handles a peer's request for a snapshot.
    pub(crate) fn serve_snapshot(&mut self, to: Origin, id: u64) {
        let scan = self.begin_scan([
            ScanStage::Tombstones(None),
            ScanStage::Replies(None),
            ScanStage::Entries(ScanCursor::Start),
        ]);
        let Some(peer) = self.peers.get_mut(to) else {
            return;
        };
        match scan {
            Some(scan) => peer.link.outgoing_snapshot = Some(OutgoingSnapshot { id, scan }),
            None => self.peers.send(to, &Frame::SnapshotRefused { id }),
        }
    }

    /// Starts a snapshot for the data file. Counter tombstones come last, or a contribution erased
    /// during the scan would appear neither as an entry nor as a tombstone.
    pub(crate) fn begin_checkpoint_scan(&self) -> Option<SnapshotScan> {
        self.begin_scan([
            ScanStage::Replies(None),
            ScanStage::Entries(ScanCursor::Start),
            ScanStage::Tombstones(None),
        ])
    }

    fn begin_scan(&self, stages: [ScanStage; 3]) -> Option<SnapshotScan> {
        // Entries that the vector does not cover yet must not be passed on.
        if self.snapshot_loader.is_merging() || self.has_erased_pending_entries() {
            return None;
        }
        let vector = KnownVersions {
            vector: self.wire_vector(),
            retired: vec![],
            forgotten: self.origins.forgotten.iter().collect(),
        };
        Some(SnapshotScan {
            vector,
            stages: stages.into(),
        })
    }

    /// Whether a local operation has erased entries whose own operations are still to arrive. A
    /// snapshot would cover the erasure but not those operations, so its receiver would apply them
    /// and keep the entries.
    fn has_erased_pending_entries(&self) -> bool {
        let mut missing = self
            .early_erasures
            .iter()
            .flat_map(|erasure| erasure.missing(&self.origins));
        missing.any(|dot| self.count_peers_with(dot) > 0)
    }

    /// Aborts all outgoing snapshots, because this node is starting to merge one itself.
    pub(crate) fn abort_outgoing_snapshots(&mut self) {
        for to in self.linked_peers() {
            if let Some(peer) = self.peers.get_mut(to)
                && let Some(outgoing) = peer.link.outgoing_snapshot.take()
            {
                self.peers
                    .send(to, &Frame::SnapshotRefused { id: outgoing.id });
            }
        }
    }

    /// The next bulk frame to a peer; `None` when there is nothing.
    pub fn poll_bulk(&mut self, to: Origin) -> Option<Bytes> {
        self.poll_fragmented(to, Class::Bulk, Self::next_bulk_frame)
    }

    fn next_bulk_frame(&mut self, to: Origin) -> Option<Bytes> {
        let mut outgoing = self
            .peers
            .get_mut(to)
            .filter(|peer| peer.is_linked())?
            .link
            .outgoing_snapshot
            .take()?;
        let chunk = self.next_chunk(&mut outgoing.scan, self.batch_sizes);
        // Many forgotten origins and a large entry might not fit into one frame.
        let done = outgoing.scan.is_done() && chunk.bytes.len() < LARGE_CHUNK_BYTES;
        let last = done.then(|| outgoing.scan.vector.clone());
        let mut bytes = wire::encode(&Frame::Snapshot {
            id: outgoing.id,
            parts: chunk.parts,
            last,
        });
        bytes.extend_from_slice(&chunk.bytes);
        self.stats.snapshot_bytes_served += bytes.len() as u64;
        if done {
            self.stats.snapshots_served += 1;
        } else if let Some(peer) = self.peers.get_mut(to) {
            peer.link.outgoing_snapshot = Some(outgoing);
        }
        Some(bytes.into())
    }

    /// The next chunk of a walk.
    pub(crate) fn next_chunk(
        &self,
        scan: &mut SnapshotScan,
        batch_sizes: BatchSizes,
    ) -> SnapshotChunk {
        let mut chunk = SnapshotChunk::new(batch_sizes);
        while !chunk.is_full()
            && let Some(stage) = scan.stages.pop_front()
        {
            let rest = match stage {
                ScanStage::Tombstones(after) => self.scan_tombstones(after, &mut chunk),
                ScanStage::Replies(after) => self.scan_replies(after, &mut chunk),
                ScanStage::Entries(cursor) => self.scan_entries(cursor, &mut chunk),
            };
            if let Some(rest) = rest {
                scan.stages.push_front(rest);
            }
        }
        chunk
    }

    fn scan_tombstones(
        &self,
        after: Option<TombstoneCursor>,
        chunk: &mut SnapshotChunk,
    ) -> Option<ScanStage> {
        for (
            cursor,
            TombstoneKey {
                key,
                field,
                origin,
                owner,
            },
            count,
        ) in self.keyspace.tombstones.after(after)
        {
            let tag = Tag {
                origin,
                owner,
                seq: count.seq,
                stamp: headcount_cluster::Hlc::default(),
            };
            let tag = wire_tag(&tag, &self.origins);
            let content = WireContent::Tombstone {
                epoch: count.epoch,
                total: count.total,
            };
            chunk.push(&SnapshotPart::Key(Raw(key)));
            chunk.push(&match field {
                Some(field) => SnapshotPart::Field(Raw(field), tag, content),
                None => SnapshotPart::String(tag, content),
            });
            if chunk.is_full() {
                return Some(ScanStage::Tombstones(Some(cursor)));
            }
        }
        // This node stores no replies to its own calls. The receiver may have stored them from
        // operations, and will not see the operation that settled them.
        let own = (self.origin(), self.atomic.calls.announced_through);
        for (caller, through) in self.atomic.replies.acked_numbers().chain([own]) {
            chunk.push(&SnapshotPart::ResultsAcked(caller, through));
        }
        None
    }

    fn scan_replies(
        &self,
        after: Option<ReplyKey>,
        chunk: &mut SnapshotChunk,
    ) -> Option<ScanStage> {
        for (caller, number, record) in self.atomic.replies.iter_after(after) {
            chunk.push(&SnapshotPart::CallResult(caller, number, record.clone()));
            if chunk.is_full() {
                return Some(ScanStage::Replies(Some((
                    caller,
                    number,
                    record.dot.origin,
                ))));
            }
        }
        None
    }

    fn scan_entries(&self, mut cursor: ScanCursor, chunk: &mut SnapshotChunk) -> Option<ScanStage> {
        let mut current = None;
        self.keyspace.scan(&mut cursor, |key, item| {
            if current != Some(key) {
                chunk.push(&SnapshotPart::Key(Raw(key)));
                current = Some(key);
            }
            self.encode_item(item, chunk);
            // A fold between two chunks would show some contributions twice, or not at all.
            let may_end = || {
                chunk.bytes.len() >= LARGE_CHUNK_BYTES || !self.keyspace.splits_counter(key, item)
            };
            if chunk.is_full() && may_end() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        (!cursor.is_at_end()).then_some(ScanStage::Entries(cursor))
    }

    fn encode_item(&self, item: ScanItem<'_>, chunk: &mut SnapshotChunk) {
        let tag = |tag: &Tag| wire_tag(tag, &self.origins);
        match item {
            ScanItem::String(entry) => {
                chunk.push(&SnapshotPart::String(tag(&entry.tag), wire_content(entry)));
            }
            ScanItem::Expiry(entries) => entries.iter().for_each(|entry| {
                chunk.push(&SnapshotPart::Expiry(tag(&entry.tag), entry.deadline));
            }),
            ScanItem::Member(member, tags) => {
                for entry in tags {
                    chunk.push(&SnapshotPart::Member(Raw(member), tag(entry)));
                }
            }
            ScanItem::Element(name, element) => chunk.push(&SnapshotPart::Element(
                *name,
                element.owner,
                Raw(&element.value),
            )),
            ScanItem::Field(field, entry) => chunk.push(&SnapshotPart::Field(
                Raw(field),
                tag(&entry.tag),
                wire_content(entry),
            )),
        }
    }
}

fn wire_tag(tag: &Tag, origins: &Authors) -> WireTag {
    WireTag {
        origin: origins.name(tag.origin),
        owner: tag.owner,
        seq: tag.seq,
        stamp: tag.stamp,
    }
}

fn wire_content(entry: &Entry) -> WireContent<'_> {
    match entry.content() {
        Content::Value { value, expiry } => WireContent::Value {
            value: Raw(value),
            expiry: match expiry {
                ValueExpiry::Superseded => WireExpiry::Superseded,
                ValueExpiry::Never => WireExpiry::Never,
                ValueExpiry::At(at) => WireExpiry::At(at),
            },
        },
        Content::Count(count) => WireContent::Count {
            epoch: count.epoch,
            total: count.total,
            erased_through: count.erased_through,
            erased: count.erased,
        },
    }
}
