//! Batch sizes: how much one frame carries, and how much work is done in one lock acquisition.
//!
//! A node uses the values in [`crate::types::limits`]. They are collected in a struct so that tests can
//! use small ones, and expose bugs at slice or frame boundaries with a handful of entries instead
//! of thousands.

use headcount_cluster::primitives::knobs::Knob;

use crate::types::limits::{
    FRAME_TARGET_BYTES, MAX_RESWEEP_BYTES, PART_BYTES, SLICE_ENTRIES, SNAPSHOT_CHUNK_ENTRIES,
};

/// A node's batch sizes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchSizes {
    /// [`FRAME_TARGET_BYTES`].
    pub(crate) frame_bytes: usize,
    /// [`PART_BYTES`].
    pub(crate) part_bytes: usize,
    /// [`SNAPSHOT_CHUNK_ENTRIES`].
    pub(crate) chunk_entries: usize,
    /// [`SLICE_ENTRIES`].
    pub(crate) slice_entries: usize,
    /// [`MAX_RESWEEP_BYTES`].
    pub(crate) resweep_bytes: usize,
}

impl Default for BatchSizes {
    fn default() -> Self {
        Self {
            frame_bytes: Knob::FrameTargetBytes.cap(FRAME_TARGET_BYTES),
            part_bytes: Knob::PartBytes.cap(PART_BYTES),
            chunk_entries: Knob::SnapshotChunkEntries.cap(SNAPSHOT_CHUNK_ENTRIES),
            slice_entries: Knob::SliceEntries.cap(SLICE_ENTRIES),
            resweep_bytes: Knob::ResweepBytes.cap(MAX_RESWEEP_BYTES),
        }
    }
}
