//! Chunked sending of large messages to one peer.
//!
//! A large message is sent in parts. Other pending data is sent between the parts, so small
//! messages on other topics overtake the large one. Later messages on the large message's own topic
//! queue here behind it, which preserves the invariant that each topic stays in order. Only
//! messages on [`REPLY_TOPIC`] are unordered.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use headcount_cluster::knobs::Knob;

use crate::blob::Blob;
use crate::limits::MAX_OVERTAKING_BYTES;
use crate::pubsub::direct::REPLY_TOPIC;
use crate::wire::{self, Frame};

/// The queue of large messages and of those waiting behind them, oldest first.
#[derive(Debug, Default)]
pub(crate) struct ChunkQueue {
    items: VecDeque<(Blob, ChunkItem)>,
    /// How many of them each topic has.
    topics: BTreeMap<Blob, usize>,
    /// Bytes of the first message that have been sent.
    sent_bytes: usize,
    /// Bytes of other frames that went out since the last part.
    overtaking_bytes: usize,
}

#[derive(Debug)]
pub(crate) enum ChunkItem {
    /// A message, encoded, and the last of this node's operations before it.
    Message { after: u64, bytes: Bytes },
    /// `count` messages were dropped at this position.
    Missed { count: u64 },
}

impl ChunkQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Whether a message on this topic must queue behind a large one.
    pub(crate) fn blocks_topic(&self, topic: &[u8]) -> bool {
        topic != REPLY_TOPIC && self.topics.contains_key(topic)
    }

    pub(crate) fn push(&mut self, topic: Blob, item: ChunkItem) {
        *self.topics.entry(topic.clone()).or_default() += 1;
        self.items.push_back((topic, item));
    }

    /// The number of queued messages, including a partly sent one.
    pub(crate) fn messages(&self) -> u64 {
        self.items
            .iter()
            .filter(|(_, item)| matches!(item, ChunkItem::Message { .. }))
            .count() as u64
    }

    /// Records that a frame overtook the chunk queue.
    pub(crate) fn record_overtake(&mut self, bytes: usize) {
        self.overtaking_bytes = if self.is_empty() {
            0
        } else {
            self.overtaking_bytes + bytes
        };
    }

    /// Whether enough bytes have overtaken the queue that a part must be sent, however busy the
    /// link is.
    pub(crate) fn is_due(&self) -> bool {
        self.overtaking_bytes >= Knob::OvertakingBytes.cap(MAX_OVERTAKING_BYTES)
    }

    /// Returns the next frame, and the item if that frame completes it.
    pub(crate) fn take(&mut self, part_bytes: usize) -> Option<(Vec<u8>, Option<ChunkItem>)> {
        self.overtaking_bytes = 0;
        let (topic, item) = self.items.front()?;
        let (after, bytes) = match item {
            ChunkItem::Message { after, bytes } => (*after, bytes),
            ChunkItem::Missed { count } => {
                let frame = wire::encode(&Frame::Missed {
                    topic: Some(topic.clone()),
                    count: *count,
                });
                return Some((frame, self.pop()));
            }
        };
        let end = bytes.len().min(self.sent_bytes.saturating_add(part_bytes));
        let is_last = end == bytes.len();
        let mut frame = wire::encode(&Frame::MessagePart { after, is_last });
        frame.extend_from_slice(&bytes[self.sent_bytes..end]);
        self.sent_bytes = end;
        Some((frame, if is_last { self.pop() } else { None }))
    }

    fn pop(&mut self) -> Option<ChunkItem> {
        self.sent_bytes = 0;
        let (topic, item) = self.items.pop_front()?;
        if let Some(count) = self.topics.get_mut(&topic) {
            *count -= 1;
            if *count == 0 {
                self.topics.remove(&topic);
            }
        }
        Some(item)
    }
}
