//! Serving snapshots: all entries, sent in chunks while the node keeps running.
//!
//! The version vector is captured before the first entry is read and sent with the last chunk.
//! Entries may therefore be newer than the vector. This is safe, because the receiver checks each
//! entry against its own current vector and applies an operation only after its dependencies. An
//! operation that removes such an entry is not covered by the snapshot's vector either, so it will
//! still be delivered.

use bytes::Bytes;
use headcount_cluster::{Class, Origin};

use crate::format::wire::{self, Frame};
use crate::protocol::State;
use crate::protocol::peers::{OutgoingSnapshot, ServedSnapshot};
use crate::protocol::snapshot_scan::{LARGE_CHUNK_BYTES, ScanStage, SnapshotChunk, SnapshotScan};
use crate::replica::store::scan::ScanCursor;
use crate::types::batch_sizes::BatchSizes;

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
            Some(scan) => {
                peer.link.served_snapshot = Some(ServedSnapshot {
                    vector: self.replica.origins.vector(),
                    bytes: 0,
                    fetched_in: 0,
                });
                peer.link.outgoing_snapshot = Some(OutgoingSnapshot { id, scan });
            }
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
        Some(SnapshotScan::new(&self.replica, stages))
    }

    /// Whether a local operation has erased entries whose own operations are still to arrive. A
    /// snapshot would cover the erasure but not those operations, so its receiver would apply them
    /// and keep the entries.
    fn has_erased_pending_entries(&self) -> bool {
        let mut missing = self
            .early_erasures
            .iter()
            .flat_map(|erasure| erasure.missing(&self.origins));
        missing.any(|dot| self.peers.count_with(dot) > 0)
    }

    /// Aborts all outgoing snapshots, because this node is starting to merge one itself.
    pub(crate) fn abort_outgoing_snapshots(&mut self) {
        for to in self.linked_peers() {
            if let Some(peer) = self.peers.get_mut(to)
                && let Some(outgoing) = peer.link.outgoing_snapshot.take()
            {
                peer.link.served_snapshot = None;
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
        self.stats.snapshots_served += u64::from(done);
        let link = &mut self.peers.get_mut(to)?.link;
        link.outgoing_snapshot = (!done).then_some(outgoing);
        if let Some(served) = &mut link.served_snapshot {
            served.bytes += bytes.len();
        }
        Some(bytes.into())
    }

    /// The next chunk of a walk.
    pub(crate) fn next_chunk(
        &self,
        scan: &mut SnapshotScan,
        batch_sizes: BatchSizes,
    ) -> SnapshotChunk {
        let (replies, ended) = (&self.atomic.replies, self.atomic.calls.announced_through);
        scan.next_chunk(&self.replica, replies, ended, batch_sizes)
    }
}
