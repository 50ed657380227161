//! The arguments of `XADD`, as they are sent to the leader.
//!
//! Variants are numbered on the wire in declaration order: append only, and never reorder.

use serde::{Deserialize, Serialize};

use crate::collections::blob::Blob;
use crate::types::message_id::StreamId;

/// An entry to append to a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewEntry {
    /// The id that the client asks for.
    pub id: NewEntryId,
    /// The result of [`StreamEntry::encode_fields`](crate::internal::StreamEntry::encode_fields).
    pub fields: Blob,
    /// Whether a missing stream is created.
    pub creates_stream: bool,
    /// How the stream is trimmed, counting the new entry.
    pub trim: Option<StreamTrim>,
}

/// How the id of a new entry is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewEntryId {
    /// `*`: from the leader's clock.
    Generated,
    /// `ms-*`: the next sequence number of a millisecond.
    NextIn {
        /// The first part of the id.
        ms: u64,
    },
    /// `ms-sequence`.
    Exact(StreamId),
}

/// Which of a stream's oldest entries are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamTrim {
    /// What remains, unless `limit` is reached first.
    pub threshold: TrimThreshold,
    /// The most entries to remove.
    pub limit: u64,
}

/// The entries that trimming keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrimThreshold {
    /// This many of the newest entries.
    MaxLen(u64),
    /// The entries from this id on.
    MinId(StreamId),
}
