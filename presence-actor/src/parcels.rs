//! Chunked sending of large messages to one peer.
//!
//! Other pending data is sent between parts, so small messages on other topics overtake a large one. Later messages on
//! the large message's own topic queue here behind it, which preserves the invariant that each topic stays in order.
//! Only [`REPLIES`] are unordered.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use headcount_cluster::knobs::Knob;

use crate::blob::Blob;
use crate::limits::PART_TURN_BYTES;
use crate::pubsub::direct::REPLIES;
use crate::wire::{self, Frame};

/// The queue of large messages and of those waiting behind them, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Parcels {
    waiting: VecDeque<(Blob, Parcel)>,
    /// How many of them each topic has.
    topics: BTreeMap<Blob, usize>,
    /// Bytes of the first message that have been sent.
    sent: usize,
    /// Bytes of other frames that went out since the last part.
    passed: usize,
}

#[derive(Debug)]
pub(crate) enum Parcel {
    /// A message, encoded, and the last of this node's operations before it.
    Message { after: u64, bytes: Bytes },
    /// `count` messages were dropped at this position.
    Missed { count: u64 },
}

impl Parcels {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether a message on this topic must queue behind a large one.
    pub(crate) fn has(&self, topic: &[u8]) -> bool {
        topic != REPLIES && self.topics.contains_key(topic)
    }

    pub(crate) fn push(&mut self, topic: Blob, parcel: Parcel) {
        *self.topics.entry(topic.clone()).or_default() += 1;
        self.waiting.push_back((topic, parcel));
    }

    /// The number of queued messages, including a partly sent one.
    pub(crate) fn messages(&self) -> u64 {
        self.waiting.iter().filter(|(_, parcel)| matches!(parcel, Parcel::Message { .. })).count() as u64
    }

    /// Records that a frame overtook the chunk queue.
    pub(crate) fn let_pass(&mut self, bytes: usize) {
        self.passed = if self.is_empty() { 0 } else { self.passed + bytes };
    }

    /// Whether enough bytes have overtaken the queue that a part must be sent, however busy the link is.
    pub(crate) fn is_due(&self) -> bool {
        self.passed >= Knob::PartTurnBytes.cap(PART_TURN_BYTES)
    }

    /// Returns the next frame, and the item if that frame completes it.
    pub(crate) fn take(&mut self, part_bytes: usize) -> Option<(Vec<u8>, Option<Parcel>)> {
        self.passed = 0;
        let (topic, parcel) = self.waiting.front()?;
        let (after, bytes) = match parcel {
            Parcel::Message { after, bytes } => (*after, bytes),
            Parcel::Missed { count } => {
                let frame = wire::encode(&Frame::Missed { topic: Some(topic.clone()), count: *count });
                return Some((frame, self.pop()));
            }
        };
        let end = bytes.len().min(self.sent.saturating_add(part_bytes));
        let is_last = end == bytes.len();
        let mut frame = wire::encode(&Frame::Part { after, is_last });
        frame.extend_from_slice(&bytes[self.sent..end]);
        self.sent = end;
        Some((frame, if is_last { self.pop() } else { None }))
    }

    fn pop(&mut self) -> Option<Parcel> {
        self.sent = 0;
        let (topic, parcel) = self.waiting.pop_front()?;
        if let Some(count) = self.topics.get_mut(&topic) {
            *count -= 1;
            if *count == 0 {
                self.topics.remove(&topic);
            }
        }
        Some(parcel)
    }
}
