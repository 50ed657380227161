//! The scan that produces a snapshot, for a peer or for the data file.
//!
//! The scan ([`crate::replica::store::scan`]) visits every entry that is not removed meanwhile, whatever
//! else changes between chunks.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use headcount_cluster::primitives::codec;

use super::Replica;
use crate::collections::borrowed_bytes::Raw;
use crate::format::atomic::{ReplyCache, ReplyKey};
use crate::format::dot::Tag;
use crate::format::wire::{KnownVersions, SnapshotPart, WireContent, WireTag};
use crate::replica::store::authors::Authors;
use crate::replica::store::containers::counter_tombstones::{TombstoneCursor, TombstoneKey};
use crate::replica::store::scan::{ScanCursor, ScanItem};
use crate::types::batch_sizes::BatchSizes;

/// The size in bytes at which a chunk always ends.
pub(super) const LARGE_CHUNK_BYTES: usize = 512 * 1024;

/// The scan that produces a snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotScan {
    pub(crate) vector: KnownVersions,
    /// What is left to do.
    stages: VecDeque<ScanStage>,
}

impl SnapshotScan {
    pub(crate) fn new(replica: &Replica, stages: [ScanStage; 3]) -> Self {
        let vector = KnownVersions {
            vector: replica.wire_vector(),
            retired: vec![],
            forgotten: replica.origins.forgotten.iter().collect(),
        };
        Self {
            vector,
            stages: stages.into(),
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.stages.is_empty()
    }

    /// `own_calls_ended` is the number up to which this node has announced its calls as ended.
    pub(super) fn next_chunk(
        &mut self,
        replica: &Replica,
        replies: &ReplyCache,
        own_calls_ended: u64,
        batch_sizes: BatchSizes,
    ) -> SnapshotChunk {
        let mut chunk = SnapshotChunk::new(batch_sizes);
        while !chunk.is_full()
            && let Some(stage) = self.stages.pop_front()
        {
            let rest = match stage {
                ScanStage::Tombstones(after) => {
                    chunk.scan_tombstones(replica, replies, own_calls_ended, after)
                }
                ScanStage::Replies(after) => chunk.scan_replies(replies, after),
                ScanStage::Entries(cursor) => chunk.scan_entries(replica, cursor),
            };
            if let Some(rest) = rest {
                self.stages.push_front(rest);
            }
        }
        chunk
    }
}

/// The position of the scan.
#[derive(Debug)]
pub(crate) enum ScanStage {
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
    pub(crate) parts: u64,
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

    fn scan_tombstones(
        &mut self,
        replica: &Replica,
        replies: &ReplyCache,
        own_calls_ended: u64,
        after: Option<TombstoneCursor>,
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
        ) in replica.keyspace.tombstones.after(after)
        {
            let tag = Tag {
                origin,
                owner,
                seq: count.seq,
                stamp: headcount_cluster::Hlc::default(),
            };
            let tag = wire_tag(&tag, &replica.origins);
            let content = WireContent::Tombstone {
                epoch: count.epoch,
                total: count.total,
            };
            self.push(&SnapshotPart::Key(Raw(key)));
            self.push(&match field {
                Some(field) => SnapshotPart::Field(Raw(field), tag, content),
                None => SnapshotPart::String(tag, content),
            });
            if self.is_full() {
                return Some(ScanStage::Tombstones(Some(cursor)));
            }
        }
        // This node stores no replies to its own calls. The receiver may have stored them from
        // operations, and will not see the operation that settled them.
        let own = (own_calls_ended > 0).then_some((replica.origin(), own_calls_ended));
        for (caller, through) in replies.acked_numbers().chain(own) {
            self.push(&SnapshotPart::ResultsAcked(caller, through));
        }
        None
    }

    fn scan_replies(&mut self, replies: &ReplyCache, after: Option<ReplyKey>) -> Option<ScanStage> {
        for (caller, number, record) in replies.iter_after(after) {
            self.push(&SnapshotPart::CallResult(caller, number, record.clone()));
            if self.is_full() {
                return Some(ScanStage::Replies(Some((
                    caller,
                    number,
                    record.dot.origin,
                ))));
            }
        }
        None
    }

    fn scan_entries(&mut self, replica: &Replica, mut cursor: ScanCursor) -> Option<ScanStage> {
        let mut current = None;
        replica.keyspace.scan(&mut cursor, |key, item| {
            if current != Some(key) {
                self.push(&SnapshotPart::Key(Raw(key)));
                current = Some(key);
            }
            self.encode_item(replica, item);
            // A fold between two chunks would show some contributions twice, or not at all.
            let may_end = || {
                self.bytes.len() >= LARGE_CHUNK_BYTES || !replica.keyspace.splits_counter(key, item)
            };
            if self.is_full() && may_end() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        (!cursor.is_at_end()).then_some(ScanStage::Entries(cursor))
    }

    fn encode_item(&mut self, replica: &Replica, item: ScanItem<'_>) {
        let tag = |tag: &Tag| wire_tag(tag, &replica.origins);
        match item {
            ScanItem::String(entry) => {
                self.push(&SnapshotPart::String(tag(&entry.tag), entry.wire_content()));
            }
            ScanItem::Expiry(entries) => entries.iter().for_each(|entry| {
                self.push(&SnapshotPart::Expiry(tag(&entry.tag), entry.deadline));
            }),
            ScanItem::Member(member, tags) => {
                for entry in tags {
                    self.push(&SnapshotPart::Member(Raw(member), tag(entry)));
                }
            }
            ScanItem::Element(name, element) => self.push(&SnapshotPart::Element(
                *name,
                element.owner,
                Raw(&element.value),
            )),
            ScanItem::Field(field, entry) => self.push(&SnapshotPart::Field(
                Raw(field),
                tag(&entry.tag),
                entry.wire_content(),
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
