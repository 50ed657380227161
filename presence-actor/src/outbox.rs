//! The ordered send queue for one peer: frames, interest updates and messages.
//!
//! Operations are not queued: they stay in this node's log, and each message records the operation after which it was
//! published. A large message that reaches the front moves to the [chunk queue](crate::parcels). Messages are bounded
//! in bytes, with a separate budget for large ones so that they cannot crowd out small ones. Where messages were
//! dropped, the peer is sent their number at that position. Invariant: the queue is private to this module, so its
//! counters always match its contents.

use std::collections::VecDeque;

use bytes::Bytes;
use headcount_cluster::codec;
use headcount_cluster::knobs::Knob;

use crate::blob::Blob;
use crate::limits::{MAX_PARTED_BYTES, MAX_QUEUED_FRAMES, MAX_WHOLE_BYTES};
use crate::parcels::{Parcel, Parcels};
use crate::pubsub::interest::Kind;
use crate::pubsub::message;
use crate::raw::Raw;
use crate::wire::{self, Frame, Subscribers};

/// Maximum number of topics for which drops at one queue position are reported separately.
const MAX_MISSED_TOPICS: usize = 64;

/// A queue to one peer.
#[derive(Debug)]
pub(crate) struct Outbox {
    items: VecDeque<Item>,
    parcels: Parcels,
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

impl Default for Outbox {
    fn default() -> Self {
        Self {
            items: VecDeque::new(),
            parcels: Parcels::default(),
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
pub(crate) enum Posted {
    Queued,
    /// There was no room.
    Full,
    /// The peer is older than 0.1.2, and never accepts a message of this length.
    TooLong,
}

#[derive(Debug)]
enum Item {
    Frame(Vec<u8>),
    /// Discards all interest sent earlier; this node's names follow. The last name, or this item if there are none,
    /// carries the version of the whole set. The others have version zero.
    InterestReset {
        version: u64,
    },
    Interest {
        kind: Kind,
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

impl Outbox {
    pub(crate) fn send(&mut self, frame: &Frame) {
        self.send_encoded(wire::encode(frame));
    }

    pub(crate) fn send_encoded(&mut self, frame: Vec<u8>) {
        self.items.push_back(Item::Frame(frame));
    }

    /// The peer takes large messages in parts of this size.
    pub(crate) fn send_in_parts(&mut self, part_bytes: usize) {
        self.part_bytes = part_bytes;
    }

    /// Queues a message after this node's operation `after`, unless its size class (small or large) would then exceed
    /// `cap` bytes. An empty class accepts a message of any length.
    pub(crate) fn post(&mut self, after: u64, message: &Bytes, cap: usize) -> Posted {
        let bytes = message.len();
        if bytes > self.longest() {
            return Posted::TooLong;
        }
        let waiting = self.waiting_bytes(bytes);
        if *waiting > 0 && *waiting + bytes > cap {
            return Posted::Full;
        }
        *waiting += bytes;
        self.messages += 1;
        self.items.push_back(Item::Message { after, bytes: message.clone() });
        Posted::Queued
    }

    /// The longest message that the peer takes, its topic included.
    pub(crate) fn longest(&self) -> usize {
        if self.part_bytes == usize::MAX { MAX_WHOLE_BYTES } else { MAX_PARTED_BYTES }
    }

    /// The queued byte count for the size class of this length.
    fn waiting_bytes(&mut self, length: usize) -> &mut usize {
        if length > self.part_bytes { &mut self.large_bytes } else { &mut self.small_bytes }
    }

    /// Counts a message that the peer does not get.
    pub(crate) fn drop_message(&mut self) {
        self.dropped += 1;
    }

    /// Queues a notice that a message on a topic was dropped at this position.
    pub(crate) fn miss(&mut self, topic: &[u8]) {
        let most_notes = Knob::MissedTopics.cap(MAX_MISSED_TOPICS);
        let notes = self.items.iter().rev().take(most_notes);
        let is_noted_long = notes.take_while(|item| matches!(item, Item::Missed { .. })).count() == most_notes;
        match self.items.back_mut() {
            Some(Item::Missed { topic: same, count }) if same.as_ref().is_none_or(|same| **same == *topic) => {
                *count += 1;
            }
            Some(Item::Missed { topic, count }) if is_noted_long => (*topic, *count) = (None, *count + 1),
            _ => {
                self.messages += 1;
                self.items.push_back(Item::Missed { topic: Some(topic.into()), count: 1 });
            }
        }
    }

    /// Queues the local subscriber count of a name.
    pub(crate) fn tell_interest(&mut self, kind: Kind, name: &[u8], count: u32, version: u64) {
        self.items.push_back(Item::Interest { kind, name: name.into(), count, version });
    }

    /// Queues all names with local subscribers as one version, replacing all interest sent earlier.
    pub(crate) fn tell_all_interest<'a>(&mut self, names: impl Iterator<Item = (Kind, &'a Blob, u32)>, version: u64) {
        self.items.push_back(Item::InterestReset { version: 0 });
        let interest = names.map(|(kind, name, count)| Item::Interest { kind, name: name.clone(), count, version: 0 });
        self.items.extend(interest);
        if let Some(Item::InterestReset { version: last } | Item::Interest { version: last, .. }) =
            self.items.back_mut()
        {
            *last = version;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty() && self.parcels.is_empty()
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
    pub(crate) fn is_overwhelmed(&self) -> bool {
        self.len() - self.messages > Knob::QueuedFrames.cap(MAX_QUEUED_FRAMES)
    }

    /// Discards the queue after the link has closed. Returns the number of messages lost.
    pub(crate) fn clear(&mut self) -> u64 {
        let queued = self.items.iter().filter(|item| matches!(item, Item::Message { .. })).count() as u64;
        let lost = queued + self.parcels.messages();
        *self = Self { dropped: self.dropped + lost, ..Self::default() };
        lost
    }

    /// When the next item may be sent; `None` if the queue is empty.
    pub(crate) fn due(&self) -> Option<Due> {
        self.items.front().map(|item| match item {
            Item::Message { after, .. } => Due::After(*after),
            Item::Frame(_) | Item::InterestReset { .. } | Item::Interest { .. } | Item::Missed { .. } => Due::Now,
        })
    }

    /// Returns the next frame, batching items up to about `frame_bytes`. Includes only messages that were published
    /// before this node's operation `before`.
    pub(crate) fn take(&mut self, before: u64, frame_bytes: usize) -> Option<Vec<u8>> {
        while self.make_parcel(before) {}
        let frame = match self.items.front()? {
            Item::Frame(_) | Item::Missed { .. } => match self.items.pop_front()? {
                Item::Missed { topic, count } => {
                    self.messages -= 1;
                    wire::encode(&Frame::Missed { topic, count })
                }
                Item::Frame(frame) => frame,
                Item::InterestReset { .. } | Item::Interest { .. } | Item::Message { .. } => return None,
            },
            Item::InterestReset { .. } | Item::Interest { .. } => self.take_interest(frame_bytes),
            Item::Message { .. } => self.take_messages(before, frame_bytes)?,
        };
        self.let_pass(frame.len());
        Some(frame)
    }

    /// Records that a frame overtook the chunk queue.
    pub(crate) fn let_pass(&mut self, bytes: usize) {
        self.parcels.let_pass(bytes);
    }

    /// Whether the chunk queue has waited so long that a part must be sent before anything else.
    pub(crate) fn owes_part(&self) -> bool {
        self.parcels.is_due()
    }

    /// The next part of a large message, or what waits behind one.
    pub(crate) fn take_part(&mut self) -> Option<Vec<u8>> {
        let (frame, done) = self.parcels.take(self.part_bytes)?;
        if let Some(Parcel::Message { bytes, .. }) = done {
            *self.waiting_bytes(bytes.len()) -= bytes.len();
        }
        Some(frame)
    }

    /// Moves the first item to the chunk queue if it belongs there and is due. Returns whether it did.
    fn make_parcel(&mut self, before: u64) -> bool {
        let topic = match self.items.front() {
            Some(Item::Message { after, bytes }) if *after < before && self.is_parcel(bytes) => {
                message::topic_of(bytes)
            }
            Some(Item::Missed { topic: Some(topic), .. }) if self.parcels.has(topic) => topic,
            _ => return false,
        };
        let topic = Blob::from(topic);
        let parcel = match self.items.pop_front() {
            Some(Item::Message { after, bytes }) => Parcel::Message { after, bytes },
            Some(Item::Missed { count, .. }) => Parcel::Missed { count },
            _ => return false,
        };
        self.messages -= 1;
        self.parcels.push(topic, parcel);
        true
    }

    /// Whether a message travels in parts, or has to stay behind one of its topic that does.
    fn is_parcel(&self, message: &[u8]) -> bool {
        message.len() > self.part_bytes || !self.parcels.is_empty() && self.parcels.has(message::topic_of(message))
    }

    fn take_interest(&mut self, frame_bytes: usize) -> Vec<u8> {
        let mut body = Vec::new();
        let (mut reset, mut count, mut version) = (false, 0, 0);
        while let Some(item) = self.items.front() {
            match item {
                Item::InterestReset { version: at } if count == 0 => {
                    reset = true;
                    version = *at;
                }
                Item::Interest { kind, name, count: subscribers, version: at } if body.len() < frame_bytes => {
                    let named = Subscribers { kind: *kind, name: Raw(name), count: *subscribers };
                    codec::append(&named, &mut body);
                    version = version.max(*at);
                    count += 1;
                }
                _ => break,
            }
            self.items.pop_front();
        }
        let mut frame = wire::encode(&Frame::Interest { version, reset, count });
        frame.extend_from_slice(&body);
        frame
    }

    fn take_messages(&mut self, before: u64, frame_bytes: usize) -> Option<Vec<u8>> {
        let (mut count, mut body_bytes, mut last) = (0, 0, 0);
        for item in &self.items {
            match item {
                Item::Message { after, bytes }
                    if *after < before && (count == 0 || body_bytes < frame_bytes) && !self.is_parcel(bytes) =>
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
            if let Some(Item::Message { bytes, .. }) = self.items.pop_front() {
                *self.waiting_bytes(bytes.len()) -= bytes.len();
                self.messages -= 1;
                frame.extend_from_slice(&bytes);
            }
        }
        (count > 0).then_some(frame)
    }
}
