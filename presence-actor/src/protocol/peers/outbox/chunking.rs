//! Chunked sending of large messages to one peer.
//!
//! A large message is sent in parts. Other pending data is sent between the parts, so small
//! messages on other topics overtake the large one. Later messages on the large message's own topic
//! queue here behind it, which preserves the invariant that each topic stays in order. Only
//! messages on [`REPLY_TOPIC`] are unordered.

use std::collections::{BTreeMap, VecDeque};

use headcount_cluster::primitives::knobs::Knob;

use super::topic_item::TopicItem;
use crate::collections::blob::Blob;
use crate::format::wire::{self, Frame};
use crate::types::limits::MAX_OVERTAKING_BYTES;
use crate::types::reserved_keys::REPLY_TOPIC;

/// The queue of large messages and of those waiting behind them, oldest first.
#[derive(Debug, Default)]
pub(super) struct ChunkQueue {
    items: VecDeque<(Blob, TopicItem)>,
    /// How many of them each topic has.
    topics: BTreeMap<Blob, usize>,
    /// Bytes of the first message that have been sent.
    sent_bytes: usize,
    /// Bytes of other frames that went out since the last part.
    overtaking_bytes: usize,
}

impl ChunkQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Whether a message on this topic must queue behind a large one.
    pub(super) fn blocks_topic(&self, topic: &[u8]) -> bool {
        topic != REPLY_TOPIC && self.topics.contains_key(topic)
    }

    pub(super) fn push(&mut self, topic: Blob, item: TopicItem) {
        *self.topics.entry(topic.clone()).or_default() += 1;
        self.items.push_back((topic, item));
    }

    /// The queued items, including a partly sent one.
    pub(super) fn into_items(self) -> impl Iterator<Item = TopicItem> {
        self.items.into_iter().map(|(_, item)| item)
    }

    /// Records that a frame overtook the chunk queue.
    pub(super) fn record_overtake(&mut self, bytes: usize) {
        self.overtaking_bytes = if self.is_empty() {
            0
        } else {
            self.overtaking_bytes + bytes
        };
    }

    /// Whether enough bytes have overtaken the queue that a part must be sent, however busy the
    /// link is.
    pub(super) fn is_due(&self) -> bool {
        self.overtaking_bytes >= Knob::OvertakingBytes.cap(MAX_OVERTAKING_BYTES)
    }

    /// Returns the next frame, and the item if that frame completes it.
    pub(super) fn take(&mut self, part_bytes: usize) -> Option<(Vec<u8>, Option<TopicItem>)> {
        self.overtaking_bytes = 0;
        let (_, item) = self.items.front()?;
        let (after, bytes) = match item {
            TopicItem::Message { after, bytes, .. } => (*after, bytes),
            TopicItem::Missed { topic, count } => {
                let frame = wire::encode(&Frame::Missed {
                    topic: topic.clone(),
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

    fn pop(&mut self) -> Option<TopicItem> {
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
