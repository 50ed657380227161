//! Causal buffer for messages that arrive before the writes that preceded them.
//!
//! On a link, a message follows its publisher's operations, but those may still be waiting here for
//! a third node's operation or for a snapshot. So each frame of messages names the publisher's last
//! preceding operation, and this node buffers the messages until that operation is applied. A
//! subscriber can therefore read whatever the publisher wrote before publishing.
//!
//! Large messages arrive in parts and are reassembled here first.
//!
//! The buffer is bounded, like the queues to peers. Messages that do not fit, and those whose
//! publisher is Gone, are dropped and counted.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use headcount_cluster::Origin;
use headcount_cluster::codec::{self, CodecError};

use crate::borrowed_bytes::Raw;
use crate::core::State;
use crate::limits::MAX_REASSEMBLED_BYTES;
use crate::pubsub::direct;
use crate::pubsub::message::{self, Message};

/// Buffered messages, by publisher.
#[derive(Debug, Default)]
pub(crate) struct CausalBuffer {
    queues: BTreeMap<Origin, PublisherQueue>,
    /// The number of dropped messages, by publisher.
    dropped: BTreeMap<Origin, u64>,
}

#[derive(Debug, Default)]
struct PublisherQueue {
    frames: VecDeque<BufferedFrame>,
    bytes: usize,
}

/// Messages of one frame.
#[derive(Debug)]
struct BufferedFrame {
    /// The publisher's last operation before these messages.
    after: u64,
    count: u64,
    /// Encoded, and known to be well-formed.
    messages: Bytes,
}

impl State {
    /// Handles one part of a large message. The buffer grows with the bytes received, never by a
    /// length that the publisher claims.
    pub(crate) fn handle_part(
        &mut self,
        from: Origin,
        after: u64,
        is_last: bool,
        part: &[u8],
    ) -> Result<(), CodecError> {
        let Some(peer) = self.peers.get_mut(from) else {
            return Ok(());
        };
        let partial = &mut peer.link.partial_message;
        if partial.len() + part.len() > MAX_REASSEMBLED_BYTES {
            return Err(CodecError::malformed(
                "a message exceeds the maximum length",
            ));
        }
        partial.extend_from_slice(part);
        if !is_last {
            return Ok(());
        }
        let message = std::mem::take(partial);
        self.handle_messages(from, after, message.into())
    }

    /// Handles a publisher's messages, in publication order.
    pub(crate) fn handle_messages(
        &mut self,
        from: Origin,
        after: u64,
        messages: Bytes,
    ) -> Result<(), CodecError> {
        if self.origins.applied(from) >= after && !self.causal_buffer.queues.contains_key(&from) {
            return self.deliver_frame(from, &messages);
        }
        let mut tail = &messages[..];
        let mut count = 0;
        while !tail.is_empty() {
            codec::decode_next::<Message<'_>>(&mut tail)?;
            count += 1;
        }
        // An empty queue accepts messages of any length.
        let waiting = self
            .causal_buffer
            .queues
            .get(&from)
            .map_or(0, |queue| queue.bytes);
        if waiting > 0 && waiting + messages.len() > self.limits.peer_queue_bytes {
            self.count_dropped(from, count);
            return Ok(());
        }
        let waiting = self.causal_buffer.queues.entry(from).or_default();
        waiting.bytes += messages.len();
        waiting.frames.push_back(BufferedFrame {
            after,
            count,
            messages,
        });
        Ok(())
    }

    /// Delivers the buffered messages whose preceding operations have now been applied.
    pub(crate) fn deliver_buffered(&mut self) {
        // Fast path: this runs after every batch of operations, and the buffer is usually empty.
        if self.causal_buffer.queues.is_empty() {
            return;
        }
        for from in self
            .causal_buffer
            .queues
            .keys()
            .copied()
            .collect::<Vec<_>>()
        {
            let applied = self.origins.applied(from);
            while let Some(frame) = self.causal_buffer.take(from, applied) {
                if let Err(error) = self.deliver_frame(from, &frame.messages) {
                    unreachable!("the message was decoded successfully on arrival: {error}");
                }
            }
        }
    }

    /// Drops and counts a publisher's buffered messages.
    pub(crate) fn drop_buffered(&mut self, from: Origin) {
        let queue = self.causal_buffer.queues.remove(&from).unwrap_or_default();
        self.count_dropped(from, queue.frames.iter().map(|frame| frame.count).sum());
    }

    /// How many messages from each publisher were dropped here because the writes that preceded
    /// them did not arrive in time.
    pub fn messages_dropped_from_peers(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.causal_buffer
            .dropped
            .iter()
            .map(|(origin, count)| (*origin, *count))
    }

    fn deliver_frame(&mut self, from: Origin, messages: &Bytes) -> Result<(), CodecError> {
        let mut tail = &messages[..];
        while !tail.is_empty() {
            let Message {
                topic: Raw(topic),
                payload: Raw(payload),
            } = codec::decode_next(&mut tail)?;
            if !direct::is_direct(topic) {
                self.deliver(topic, payload, |payload| {
                    message::share_or_copy(messages, payload)
                });
            } else if let Some(peer) = self.peers.get(&from) {
                self.direct
                    .push_message(peer.member.node.clone(), from, messages, topic, payload);
            }
        }
        Ok(())
    }

    fn count_dropped(&mut self, from: Origin, count: u64) {
        if count > 0 {
            *self.causal_buffer.dropped.entry(from).or_default() += count;
            self.stats.messages_dropped += count;
        }
    }
}

impl CausalBuffer {
    /// Discards an origin's count of dropped messages.
    pub(crate) fn forget(&mut self, origin: Origin) {
        self.dropped.remove(&origin);
    }

    /// Takes the publisher's next frame if the writes that preceded it have been applied.
    fn take(&mut self, from: Origin, applied: u64) -> Option<BufferedFrame> {
        let queue = self.queues.get_mut(&from)?;
        let frame = queue.frames.pop_front_if(|frame| frame.after <= applied)?;
        queue.bytes -= frame.messages.len();
        if queue.frames.is_empty() {
            self.queues.remove(&from);
        }
        Some(frame)
    }
}
