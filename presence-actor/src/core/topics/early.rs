//! Causal buffer for messages that arrive before the writes that preceded them.
//!
//! On a link, a message follows its publisher's operations, but those may still be waiting here for a third node's
//! operation or for a snapshot. So each frame of messages names the publisher's last preceding operation, and this node
//! buffers the messages until that operation is applied. A subscriber can therefore read whatever the publisher wrote
//! before publishing.
//!
//! Large messages arrive in parts and are reassembled here first.
//!
//! The buffer is bounded, like the queues to peers. Messages that do not fit, and those whose publisher is Gone, are
//! dropped and counted.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use headcount_cluster::Origin;
use headcount_cluster::codec::{self, CodecError};

use crate::core::State;
use crate::limits::MAX_PARTED_BYTES;
use crate::pubsub::direct;
use crate::pubsub::message::{self, Message};
use crate::raw::Raw;

/// Buffered messages, by publisher.
#[derive(Debug, Default)]
pub(crate) struct Early {
    of: BTreeMap<Origin, Queue>,
    /// The number of dropped messages, by publisher.
    dropped: BTreeMap<Origin, u64>,
}

#[derive(Debug, Default)]
struct Queue {
    frames: VecDeque<Frame>,
    bytes: usize,
}

/// Messages of one frame.
#[derive(Debug)]
struct Frame {
    /// The publisher's last operation before these messages.
    after: u64,
    count: u64,
    /// Encoded, and known to be well-formed.
    messages: Bytes,
}

impl State {
    /// Handles one part of a large message. The buffer grows with the bytes received, never by a length that the
    /// publisher claims.
    pub(crate) fn take_part(&mut self, from: Origin, after: u64, is_last: bool, part: &[u8]) -> Result<(), CodecError> {
        let Some(peer) = self.peers.get_mut(from) else { return Ok(()) };
        let parcel = &mut peer.link.parcel;
        if parcel.len() + part.len() > MAX_PARTED_BYTES {
            return Err(CodecError::malformed("a message exceeds the maximum length"));
        }
        parcel.extend_from_slice(part);
        if !is_last {
            return Ok(());
        }
        let message = std::mem::take(parcel);
        self.take_messages(from, after, message.into())
    }

    /// Handles a publisher's messages, in publication order.
    pub(crate) fn take_messages(&mut self, from: Origin, after: u64, messages: Bytes) -> Result<(), CodecError> {
        if self.origins.applied(from) >= after && !self.early.of.contains_key(&from) {
            return self.hand_out(from, &messages);
        }
        let mut tail = &messages[..];
        let mut count = 0;
        while !tail.is_empty() {
            codec::take::<Message<'_>>(&mut tail)?;
            count += 1;
        }
        // An empty queue accepts messages of any length.
        let waiting = self.early.of.get(&from).map_or(0, |queue| queue.bytes);
        if waiting > 0 && waiting + messages.len() > self.limits.peer_queue_bytes {
            self.note_dropped(from, count);
            return Ok(());
        }
        let waiting = self.early.of.entry(from).or_default();
        waiting.bytes += messages.len();
        waiting.frames.push_back(Frame { after, count, messages });
        Ok(())
    }

    /// Delivers the buffered messages whose preceding operations have now been applied.
    pub(crate) fn hand_out_early(&mut self) {
        // Fast path: this runs after every batch of operations, and the buffer is usually empty.
        if self.early.of.is_empty() {
            return;
        }
        for from in self.early.of.keys().copied().collect::<Vec<_>>() {
            let applied = self.origins.applied(from);
            while let Some(frame) = self.early.take(from, applied) {
                if let Err(error) = self.hand_out(from, &frame.messages) {
                    unreachable!("the message was decoded successfully on arrival: {error}");
                }
            }
        }
    }

    /// Drops and counts a publisher's buffered messages.
    pub(crate) fn drop_early(&mut self, from: Origin) {
        let queue = self.early.of.remove(&from).unwrap_or_default();
        self.note_dropped(from, queue.frames.iter().map(|frame| frame.count).sum());
    }

    /// How many messages from each publisher were dropped here because the writes that preceded them did not arrive in
    /// time.
    pub fn messages_dropped_of_peers(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.early.dropped.iter().map(|(origin, count)| (*origin, *count))
    }

    fn hand_out(&mut self, from: Origin, messages: &Bytes) -> Result<(), CodecError> {
        let mut tail = &messages[..];
        while !tail.is_empty() {
            let Message { topic: Raw(topic), payload: Raw(payload) } = codec::take(&mut tail)?;
            if !direct::is_direct(topic) {
                self.deliver(topic, payload, |payload| message::keep(messages, payload));
            } else if let Some(peer) = self.peers.get(&from) {
                self.direct.arrive(peer.member.node.clone(), from, messages, topic, payload);
            }
        }
        Ok(())
    }

    fn note_dropped(&mut self, from: Origin, count: u64) {
        if count > 0 {
            *self.early.dropped.entry(from).or_default() += count;
            self.stats.messages_dropped += count;
        }
    }
}

impl Early {
    /// Discards an origin's count of dropped messages.
    pub(crate) fn forget(&mut self, origin: Origin) {
        self.dropped.remove(&origin);
    }

    /// Takes the publisher's next frame if the writes that preceded it have been applied.
    fn take(&mut self, from: Origin, applied: u64) -> Option<Frame> {
        let queue = self.of.get_mut(&from)?;
        let frame = queue.frames.pop_front_if(|frame| frame.after <= applied)?;
        queue.bytes -= frame.messages.len();
        if queue.frames.is_empty() {
            self.of.remove(&from);
        }
        Some(frame)
    }
}
