//! Batch sizes: how much one frame carries, and how much work is done in one lock acquisition.
//!
//! A node uses the values in [`crate::limits`]. They are collected in a struct so that tests can use small ones, and
//! expose bugs at slice or frame boundaries with a handful of entries instead of thousands.

use headcount_cluster::knobs::Knob;

use crate::limits::{FRAME_TARGET_BYTES, MAX_SWEPT_AGAIN_BYTES, PART_BYTES, SLICE_ROWS, SNAPSHOT_CHUNK_ROWS};

/// A node's batch sizes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Portions {
    /// [`FRAME_TARGET_BYTES`].
    pub(crate) frame_bytes: usize,
    /// [`PART_BYTES`].
    pub(crate) part_bytes: usize,
    /// [`SNAPSHOT_CHUNK_ROWS`].
    pub(crate) chunk_rows: usize,
    /// [`SLICE_ROWS`].
    pub(crate) slice_rows: usize,
    /// [`MAX_SWEPT_AGAIN_BYTES`].
    pub(crate) swept_again_bytes: usize,
}

impl Default for Portions {
    fn default() -> Self {
        Self {
            frame_bytes: Knob::FrameBytes.cap(FRAME_TARGET_BYTES),
            part_bytes: Knob::PartBytes.cap(PART_BYTES),
            chunk_rows: Knob::ChunkRows.cap(SNAPSHOT_CHUNK_ROWS),
            slice_rows: Knob::SliceRows.cap(SLICE_ROWS),
            swept_again_bytes: Knob::SweptAgainBytes.cap(MAX_SWEPT_AGAIN_BYTES),
        }
    }
}
