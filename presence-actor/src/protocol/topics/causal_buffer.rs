//! Causal buffer for messages that arrive before the writes that preceded them.
//!
//! On a link, a message follows its publisher's operations, but those may still be waiting here for
//! a third node's operation or for a snapshot. So each frame of messages names the publisher's last
//! preceding operation, and this node buffers the messages until that operation is applied. A
//! subscriber can therefore read whatever the publisher wrote before publishing.
//!
//! The buffer is bounded, like the queues to peers. Messages that do not fit, and those whose
//! publisher is Gone, are dropped, counted and reported as gaps.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use headcount_cluster::Origin;
use headcount_cluster::primitives::codec::{self, CodecError};

use super::PubSub;
use crate::collections::borrowed_bytes::Raw;
use crate::protocol::Replica;
use crate::protocol::peers::Peers;
use crate::pubsub::direct;
use crate::pubsub::message::{self, Message};
use crate::pubsub::missed::MissedMessages;
use crate::telemetry::stats::Stats;

/// Buffered messages, by publisher.
#[derive(Debug, Default)]
pub(super) struct CausalBuffer {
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
    /// Encoded, and known to be well-formed.
    messages: Bytes,
    /// The losses between these messages and the next.
    missed: MissedMessages,
}

impl CausalBuffer {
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

impl PublisherQueue {
    fn missed_mut(&mut self) -> &mut MissedMessages {
        let last = self.frames.back_mut();
        &mut last.expect("an empty queue is removed").missed
    }
}

/// Adds well-formed messages to `missed`, and returns their number.
fn add_to_missed(mut messages: &[u8], missed: &mut MissedMessages) -> u64 {
    let mut count = 0;
    while let Ok(message) = codec::decode_next::<Message<'_>>(&mut messages) {
        missed.add(Some(message.topic.0), 1);
        count += 1;
    }
    count
}

impl PubSub {
    /// Handles a publisher's messages, in publication order.
    pub(crate) fn handle_messages(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        stats: &mut Stats,
        from: Origin,
        after: u64,
        messages: Bytes,
    ) -> Result<(), CodecError> {
        if replica.origins.applied(from) >= after && !self.causal_buffer.queues.contains_key(&from)
        {
            return self.deliver_frame(peers, stats, from, &messages);
        }
        let mut tail = &messages[..];
        while !tail.is_empty() {
            codec::decode_next::<Message<'_>>(&mut tail)?;
        }
        // An empty queue accepts messages of any length.
        if let Some(waiting) = self.causal_buffer.queues.get_mut(&from)
            && waiting.bytes + messages.len() > replica.limits.peer_queue_bytes
        {
            let count = add_to_missed(&messages, waiting.missed_mut());
            self.count_dropped(stats, from, count);
            peers.record_position(from, after);
            return Ok(());
        }
        let waiting = self.causal_buffer.queues.entry(from).or_default();
        waiting.bytes += messages.len();
        waiting.frames.push_back(BufferedFrame {
            after,
            messages,
            missed: MissedMessages::default(),
        });
        Ok(())
    }

    /// Handles a peer's report that it has dropped messages for this node. The gap follows the
    /// peer's buffered messages.
    pub(crate) fn handle_missed(
        &mut self,
        replica: &Replica,
        peers: &Peers,
        from: Origin,
        topic: Option<&[u8]>,
        count: u64,
    ) {
        match self.causal_buffer.queues.get_mut(&from) {
            Some(queue) => queue.missed_mut().add(topic, count),
            None => self.report_missed(replica, peers, from, topic, count),
        }
    }

    fn report_missed(
        &mut self,
        replica: &Replica,
        peers: &Peers,
        from: Origin,
        topic: Option<&[u8]>,
        count: u64,
    ) {
        self.notify_missed(topic, count);
        if let Some(peer) = peers.get(&from) {
            self.repeat_after_writes(replica, peer, topic);
        }
    }

    /// Whether a publisher's next buffered message no longer waits for an operation.
    pub(crate) fn has_due_message(&self, replica: &Replica, from: Origin) -> bool {
        let next = (self.causal_buffer.queues.get(&from)).and_then(|it| it.frames.front());
        next.is_some_and(|it| it.after <= replica.origins.applied(from))
    }

    /// Delivers the buffered messages whose preceding operations have now been applied.
    pub(crate) fn deliver_buffered(&mut self, replica: &Replica, peers: &Peers, stats: &mut Stats) {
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
            let applied = replica.origins.applied(from);
            while let Some(frame) = self.causal_buffer.take(from, applied) {
                if let Err(error) = self.deliver_frame(peers, stats, from, &frame.messages) {
                    unreachable!("the message was decoded successfully on arrival: {error}");
                }
                for (topic, count) in frame.missed.into_counts() {
                    self.report_missed(replica, peers, from, topic.as_deref(), count);
                }
            }
        }
    }

    /// Drops and counts a publisher's buffered messages.
    pub(super) fn drop_buffered(&mut self, stats: &mut Stats, from: Origin) {
        let queue = self.causal_buffer.queues.remove(&from).unwrap_or_default();
        let mut missed = MissedMessages::default();
        for frame in queue.frames {
            self.count_dropped(stats, from, add_to_missed(&frame.messages, &mut missed));
            for (topic, count) in frame.missed.into_counts() {
                missed.add(topic.as_deref(), count);
            }
        }
        for (topic, count) in missed.into_counts() {
            self.notify_missed(topic.as_deref(), count);
        }
    }

    pub(crate) fn messages_dropped_from_peers(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.causal_buffer
            .dropped
            .iter()
            .map(|(origin, count)| (*origin, *count))
    }

    fn deliver_frame(
        &mut self,
        peers: &Peers,
        stats: &mut Stats,
        from: Origin,
        messages: &Bytes,
    ) -> Result<(), CodecError> {
        let mut tail = &messages[..];
        while !tail.is_empty() {
            let Message {
                topic: Raw(topic),
                payload: Raw(payload),
            } = codec::decode_next(&mut tail)?;
            if !direct::is_direct(topic) {
                self.deliver(stats, topic, payload, |payload| {
                    message::share_or_copy(messages, payload)
                });
            } else if let Some(peer) = peers.get(&from) {
                self.direct
                    .push_message(peer.member.node.clone(), from, messages, topic, payload);
            }
        }
        Ok(())
    }

    fn count_dropped(&mut self, stats: &mut Stats, from: Origin, count: u64) {
        if count > 0 {
            *self.causal_buffer.dropped.entry(from).or_default() += count;
            stats.messages_dropped += count;
        }
    }

    /// Discards an origin's count of dropped messages.
    pub(crate) fn forget_origin(&mut self, origin: Origin) {
        self.causal_buffer.dropped.remove(&origin);
    }
}
