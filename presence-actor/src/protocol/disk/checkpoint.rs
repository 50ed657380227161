//! Checkpoints: the snapshot at the start of a data file, written in chunks while the node keeps
//! running.
//!
//! A checkpoint's entries may be newer than its version vector. A file is therefore complete only
//! once it also contains the journal records of all changes from the start of the checkpoint until
//! after its end.

use crate::collections::borrowed_bytes::Raw;
use crate::format::journal::JournalRecord;
use crate::protocol::State;
use crate::protocol::snapshot_scan::SnapshotScan;
use crate::types::batch_sizes::BatchSizes;

/// Entries read per lock acquisition. Kept small because a busy node checkpoints often, and its
/// writers are blocked meanwhile.
const MAX_CHUNK_ENTRIES: usize = 96;

/// The approximate size of the smallest entries in a checkpoint, each of which has its own tag.
const MIN_ENTRY_BYTES: u64 = 25;

/// A checkpoint in progress.
#[derive(Debug)]
pub struct Checkpoint {
    /// The records before the first chunk.
    header: Vec<u8>,
    scan: SnapshotScan,
}

impl Checkpoint {
    /// About the least that a checkpoint would take. It exceeds the size of the file after operations
    /// that have each added many small entries.
    pub fn min_bytes(state: &State) -> u64 {
        state.keyspace.ledger.entries() as u64 * MIN_ENTRY_BYTES
    }

    /// Starts a checkpoint. Call it right after taking the journal. Returns `None` while the node
    /// is merging a snapshot.
    pub fn begin(state: &State) -> Option<Self> {
        let gone = state
            .origins
            .gone()
            .map(|(origin, _)| JournalRecord::Gone(origin));
        let peers = state.others.keys().copied().map(JournalRecord::Peer);
        let header = gone
            .chain([JournalRecord::OwnOrigin(state.origin())])
            .chain(peers)
            .flat_map(|record| record.encode())
            .collect();
        Some(Self {
            header,
            scan: state.begin_checkpoint_scan()?,
        })
    }

    /// Returns the next records, or `None` when the checkpoint is complete.
    pub fn next_records(&mut self, state: &State) -> Option<Vec<u8>> {
        if self.scan.is_done() {
            return None;
        }
        let batch_sizes = BatchSizes {
            chunk_entries: state.batch_sizes.chunk_entries.min(MAX_CHUNK_ENTRIES),
            ..state.batch_sizes
        };
        let mut records = std::mem::take(&mut self.header);
        records.extend(
            JournalRecord::Chunk(Raw(&state.next_chunk(&mut self.scan, batch_sizes).bytes))
                .encode(),
        );
        if self.scan.is_done() {
            records.extend(JournalRecord::Snapshot(std::mem::take(&mut self.scan.vector)).encode());
        }
        Some(records)
    }
}
