//! The ordered send queue for one peer: frames, subscription (*interest*) updates and pub/sub
//! messages.
//!
//! Operations are not queued: they stay in this node's log, and each message records the operation
//! after which it was published. A large message that reaches the front moves to the
//! [chunk queue](crate::chunking). Messages are bounded in bytes, with a separate budget for large
//! ones so that they cannot crowd out small ones. If messages are dropped, the peer is sent a count
//! of them in their place. Invariant: the queue is private to this module, so its counters always
//! match its contents.

use std::collections::VecDeque;

use bytes::Bytes;
use headcount_cluster::codec;
use headcount_cluster::knobs::Knob;

use crate::blob::Blob;
use crate::borrowed_bytes::Raw;
use crate::chunking::{ChunkItem, ChunkQueue};
use crate::limits::{MAX_QUEUED_FRAMES, MAX_REASSEMBLED_BYTES, MAX_UNCHUNKED_BYTES};
use crate::pubsub::interest::SubscriptionKind;
use crate::pubsub::message;
use crate::wire::{self, Frame, SubscriberCount};

/// Maximum number of topics for which drops at one queue position are reported separately.
const MAX_MISSED_TOPICS: usize = 64;

/// A queue to one peer.
#[derive(Debug)]
pub(crate) struct PeerOutbox {
    items: VecDeque<OutboxItem>,
    chunks: ChunkQueue,
    /// Bytes beyond which a message travels in parts. A peer older than 0.1.2 accepts none.
    part_bytes: usize,
    /// Bytes of queued messages that are sent whole.
    small_bytes: usize,
    /// Bytes of queued messages that are sent in parts.
    large_bytes: usize,
    /// The number of messages in `items`, including drop notices.
    messages: usize,
    dropped: u64,
}

impl Default for PeerOutbox {
    fn default() -> Self {
        Self {
            items: VecDeque::new(),
            chunks: ChunkQueue::default(),
            part_bytes: usize::MAX,
            small_bytes: 0,
            large_bytes: 0,
            messages: 0,
            dropped: 0,
        }
    }
}

/// The result of queueing a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EnqueueOutcome {
    Queued,
    /// There was no room.
    Full,
    /// The peer is older than 0.1.2, and never accepts a message of this length.
    TooLong,
}

#[derive(Debug)]
enum OutboxItem {
    Frame(Vec<u8>),
    /// Later items wait until this local operation has been sent.
    Barrier {
        after: u64,
    },
    /// Discards all interest sent earlier; this node's names follow. The last name, or this item if
    /// there are none, carries the version of the whole set. The others have version zero.
    InterestReset {
        version: u64,
    },
    Interest {
        kind: SubscriptionKind,
        name: Blob,
        count: u32,
        version: u64,
    },
    /// A message, encoded, and the last of this node's operations before it.
    Message {
        after: u64,
        bytes: Bytes,
    },
    /// Messages for which there was no room: of a topic, or of several.
    Missed {
        topic: Option<Blob>,
        count: u64,
    },
}

/// When the next item may be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Due {
    Now,
    /// Once the peer was sent this node's operations up to this one.
    After(u64),
}

impl PeerOutbox {
    pub(crate) fn send(&mut self, frame: &Frame) {
        self.send_encoded(wire::encode(frame));
    }

    pub(crate) fn send_encoded(&mut self, frame: Vec<u8>) {
        self.items.push_back(OutboxItem::Frame(frame));
    }

    /// The peer takes large messages in parts of this size.
    pub(crate) fn enable_chunking(&mut self, part_bytes: usize) {
        self.part_bytes = part_bytes;
    }

    /// Queues a message after this node's operation `after`, unless its size class (small or large)
    /// would then exceed `cap` bytes. An empty class accepts a message of any length.
    pub(crate) fn enqueue_message(
        &mut self,
        after: u64,
        message: &Bytes,
        cap: usize,
    ) -> EnqueueOutcome {
        let bytes = message.len();
        if bytes > self.max_message_bytes() {
            return EnqueueOutcome::TooLong;
        }
        let queued = self.queued_bytes_mut(bytes);
        if *queued > 0 && *queued + bytes > cap {
            return EnqueueOutcome::Full;
        }
        *queued += bytes;
        self.messages += 1;
        self.items.push_back(OutboxItem::Message {
            after,
            bytes: message.clone(),
        });
        EnqueueOutcome::Queued
    }

    /// The longest message that the peer takes, its topic included.
    pub(crate) fn max_message_bytes(&self) -> usize {
        if self.part_bytes == usize::MAX {
            MAX_UNCHUNKED_BYTES
        } else {
            MAX_REASSEMBLED_BYTES
        }
    }

    /// The queued byte count for the size class of this length.
    fn queued_bytes_mut(&mut self, length: usize) -> &mut usize {
        if length > self.part_bytes {
            &mut self.large_bytes
        } else {
            &mut self.small_bytes
        }
    }

    /// Counts a message that the peer does not get.
    pub(crate) fn count_dropped(&mut self) {
        self.dropped += 1;
    }

    /// Queues a notice that a message on a topic was dropped at this position.
    pub(crate) fn enqueue_missed(&mut self, topic: &[u8]) {
        let max_topics = Knob::MissedTopics.cap(MAX_MISSED_TOPICS);
        let recent = self.items.iter().rev().take(max_topics);
        let is_at_limit = recent
            .take_while(|item| matches!(item, OutboxItem::Missed { .. }))
            .count()
            == max_topics;
        match self.items.back_mut() {
            Some(OutboxItem::Missed { topic: same, count })
                if same.as_ref().is_none_or(|same| **same == *topic) =>
            {
                *count += 1;
            }
            Some(OutboxItem::Missed { topic, count }) if is_at_limit => {
                (*topic, *count) = (None, *count + 1);
            }
            _ => {
                self.messages += 1;
                self.items.push_back(OutboxItem::Missed {
                    topic: Some(topic.into()),
                    count: 1,
                });
            }
        }
    }

    /// Queues the local subscriber count of a name.
    pub(crate) fn enqueue_interest(
        &mut self,
        kind: SubscriptionKind,
        name: &[u8],
        count: u32,
        version: u64,
    ) {
        self.items.push_back(OutboxItem::Interest {
            kind,
            name: name.into(),
            count,
            version,
        });
    }

    /// Queues all names with local subscribers as one version, replacing all interest sent earlier.
    pub(crate) fn enqueue_all_interest<'a>(
        &mut self,
        names: impl Iterator<Item = (SubscriptionKind, &'a Blob, u32)>,
        version: u64,
    ) {
        self.items
            .push_back(OutboxItem::InterestReset { version: 0 });
        let interest = names.map(|(kind, name, count)| OutboxItem::Interest {
            kind,
            name: name.clone(),
            count,
            version: 0,
        });
        self.items.extend(interest);
        if let Some(
            OutboxItem::InterestReset { version: last }
            | OutboxItem::Interest { version: last, .. },
        ) = self.items.back_mut()
        {
            *last = version;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty() && self.chunks.is_empty()
    }

    /// The number of queued items, excluding the chunk queue.
    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    /// Bytes of messages that wait.
    pub(crate) fn message_bytes(&self) -> usize {
        self.small_bytes + self.large_bytes
    }

    /// The number of messages dropped for this peer, across all its links.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Whether the peer reads so slowly that control frames have exceeded the queue's limit.
    pub(crate) fn is_over_limit(&self) -> bool {
        self.len() - self.messages > Knob::QueuedFrames.cap(MAX_QUEUED_FRAMES)
    }

    /// Discards the queue after the link has closed. Returns the number of messages lost.
    pub(crate) fn clear(&mut self) -> u64 {
        let queued = self
            .items
            .iter()
            .filter(|item| matches!(item, OutboxItem::Message { .. }))
            .count() as u64;
        let lost = queued + self.chunks.messages();
        *self = Self {
            dropped: self.dropped + lost,
            ..Self::default()
        };
        lost
    }

    /// When the next item may be sent; `None` if the queue is empty.
    pub(crate) fn due(&self) -> Option<Due> {
        self.items.front().map(|item| match item {
            OutboxItem::Message { after, .. } | OutboxItem::Barrier { after } => Due::After(*after),
            OutboxItem::Frame(_)
            | OutboxItem::InterestReset { .. }
            | OutboxItem::Interest { .. }
            | OutboxItem::Missed { .. } => Due::Now,
        })
    }

    /// Returns the next frame, batching items up to about `frame_bytes`. Includes only messages
    /// that were published before this node's operation `before`.
    pub(crate) fn take(&mut self, before: u64, frame_bytes: usize) -> Option<Vec<u8>> {
        while self.move_to_chunk_queue(before) || self.pass_barrier(before) {}
        let frame = match self.items.front()? {
            OutboxItem::Frame(_) | OutboxItem::Missed { .. } => match self.items.pop_front()? {
                OutboxItem::Missed { topic, count } => {
                    self.messages -= 1;
                    wire::encode(&Frame::Missed { topic, count })
                }
                OutboxItem::Frame(frame) => frame,
                OutboxItem::InterestReset { .. }
                | OutboxItem::Interest { .. }
                | OutboxItem::Barrier { .. }
                | OutboxItem::Message { .. } => {
                    return None;
                }
            },
            OutboxItem::InterestReset { .. } | OutboxItem::Interest { .. } => {
                self.take_interest(frame_bytes)
            }
            OutboxItem::Message { .. } => self.take_messages(before, frame_bytes)?,
            OutboxItem::Barrier { .. } => return None,
        };
        self.record_overtake(frame.len());
        Some(frame)
    }

    /// Makes the items that are queued next follow a local operation.
    pub(crate) fn wait_for_op(&mut self, after: u64) {
        self.items.push_back(OutboxItem::Barrier { after });
    }

    fn pass_barrier(&mut self, before: u64) -> bool {
        let is_passed =
            |item: &mut _| matches!(item, OutboxItem::Barrier { after } if *after < before);
        self.items.pop_front_if(is_passed).is_some()
    }

    /// Records that a frame overtook the chunk queue.
    pub(crate) fn record_overtake(&mut self, bytes: usize) {
        self.chunks.record_overtake(bytes);
    }

    /// Whether the chunk queue has waited so long that a part must be sent before anything else.
    pub(crate) fn is_part_due(&self) -> bool {
        self.chunks.is_due()
    }

    /// The next part of a large message, or what waits behind one.
    pub(crate) fn take_part(&mut self) -> Option<Vec<u8>> {
        let (frame, done) = self.chunks.take(self.part_bytes)?;
        if let Some(ChunkItem::Message { bytes, .. }) = done {
            *self.queued_bytes_mut(bytes.len()) -= bytes.len();
        }
        Some(frame)
    }

    /// Moves the first item to the chunk queue if it belongs there and is due. Returns whether it
    /// did.
    fn move_to_chunk_queue(&mut self, before: u64) -> bool {
        let topic = match self.items.front() {
            Some(OutboxItem::Message { after, bytes })
                if *after < before && self.needs_chunk_queue(bytes) =>
            {
                message::topic_of(bytes)
            }
            Some(OutboxItem::Missed {
                topic: Some(topic), ..
            }) if self.chunks.blocks_topic(topic) => topic,
            _ => return false,
        };
        let topic = Blob::from(topic);
        let item = match self.items.pop_front() {
            Some(OutboxItem::Message { after, bytes }) => ChunkItem::Message { after, bytes },
            Some(OutboxItem::Missed { count, .. }) => ChunkItem::Missed { count },
            _ => return false,
        };
        self.messages -= 1;
        self.chunks.push(topic, item);
        true
    }

    /// Whether a message travels in parts, or has to stay behind one of its topic that does.
    fn needs_chunk_queue(&self, message: &[u8]) -> bool {
        message.len() > self.part_bytes
            || !self.chunks.is_empty() && self.chunks.blocks_topic(message::topic_of(message))
    }

    fn take_interest(&mut self, frame_bytes: usize) -> Vec<u8> {
        let mut body = Vec::new();
        let (mut reset, mut count, mut version) = (false, 0, 0);
        while let Some(item) = self.items.front() {
            match item {
                OutboxItem::InterestReset { version: at } if count == 0 => {
                    reset = true;
                    version = *at;
                }
                OutboxItem::Interest {
                    kind,
                    name,
                    count: subscribers,
                    version: at,
                } if body.len() < frame_bytes => {
                    let named = SubscriberCount {
                        kind: *kind,
                        name: Raw(name),
                        count: *subscribers,
                    };
                    codec::append(&named, &mut body);
                    version = version.max(*at);
                    count += 1;
                }
                _ => break,
            }
            self.items.pop_front();
        }
        let mut frame = wire::encode(&Frame::Interest {
            version,
            reset,
            count,
        });
        frame.extend_from_slice(&body);
        frame
    }

    fn take_messages(&mut self, before: u64, frame_bytes: usize) -> Option<Vec<u8>> {
        let (mut count, mut body_bytes, mut last) = (0, 0, 0);
        for item in &self.items {
            match item {
                OutboxItem::Message { after, bytes }
                    if *after < before
                        && (count == 0 || body_bytes < frame_bytes)
                        && !self.needs_chunk_queue(bytes) =>
                {
                    last = *after;
                    count += 1;
                    body_bytes += bytes.len();
                }
                _ => break,
            }
        }
        let mut frame = wire::encode(&Frame::Messages { after: last, count });
        frame.reserve(body_bytes);
        for _ in 0..count {
            if let Some(OutboxItem::Message { bytes, .. }) = self.items.pop_front() {
                *self.queued_bytes_mut(bytes.len()) -= bytes.len();
                self.messages -= 1;
                frame.extend_from_slice(&bytes);
            }
        }
        (count > 0).then_some(frame)
    }
}
