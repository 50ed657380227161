//! The items of a peer's queue that subscribers see: messages, and notices of dropped ones.

use bytes::Bytes;

use crate::collections::blob::Blob;
use crate::pubsub::message::Delivery;

/// The bytes that a kept item takes besides its content: its slot, and the allocator's headers.
const ITEM_OVERHEAD_BYTES: usize = 128;

#[derive(Debug)]
pub(super) enum TopicItem {
    /// A message, encoded, and the last of this node's operations before it.
    Message {
        after: u64,
        bytes: Bytes,
        delivery: Delivery,
    },
    /// Messages for which there was no room: of a topic, or of several.
    Missed { topic: Option<Blob>, count: u64 },
}

impl TopicItem {
    pub(super) fn is_message(&self) -> bool {
        matches!(self, Self::Message { .. })
    }

    pub(super) fn is_resumable(&self) -> bool {
        match self {
            Self::Message { delivery, .. } => *delivery == Delivery::Resumable,
            Self::Missed { .. } => true,
        }
    }

    /// Its memory, including the overhead.
    pub(super) fn cost_bytes(&self) -> usize {
        ITEM_OVERHEAD_BYTES
            + match self {
                Self::Message { bytes, .. } => bytes.len(),
                Self::Missed { topic, .. } => topic.as_ref().map_or(0, |topic| topic.len()),
            }
    }
}
