//! The ordered send queue for one peer: frames, subscription (*interest*) updates and pub/sub
//! messages.
//!
//! Operations are not queued: they stay in this node's log, and each message records the operation
//! after which it was published. A large message that reaches the front moves to the
//! [chunk queue](chunking). Messages are bounded in bytes, with a separate budget for large
//! ones so that they cannot crowd out small ones. If messages are dropped, the peer is sent a count
//! of them in their place. Invariant: the queue is private to this module, so its counters always
//! match its contents.
//!
//! Sent messages stay in [`unacked`] until the peer acknowledges them. When the link breaks, unsent
//! ones move to the [`backlog`], and both are sent on the next link.

mod backlog;
mod chunking;
mod topic_item;
mod unacked;

use std::collections::VecDeque;

use bytes::Bytes;
use headcount_cluster::primitives::codec;
use headcount_cluster::primitives::knobs::Knob;

use self::backlog::Backlog;
use self::chunking::ChunkQueue;
use self::topic_item::TopicItem;
use self::unacked::Unacked;
use crate::collections::blob::Blob;
use crate::collections::borrowed_bytes::Raw;
use crate::format::subscription_kind::SubscriptionKind;
use crate::format::wire::{self, Frame, SubscriberCount};
use crate::pubsub::message::{self, Delivery};
use crate::pubsub::missed::max_missed_topics;
use crate::pubsub::subscription_registry::Topics;
use crate::pubsub::topic_map::ScanCursor;
use crate::types::limits::{MAX_QUEUED_FRAMES, MAX_REASSEMBLED_BYTES};

/// A queue to one peer.
#[derive(Debug)]
pub(crate) struct PeerOutbox {
    items: VecDeque<OutboxItem>,
    chunks: ChunkQueue,
    /// Bytes beyond which a message travels in parts. Each link sets it.
    part_bytes: usize,
    /// Bytes of queued messages that are sent whole.
    small_bytes: usize,
    /// Bytes of queued messages that are sent in parts.
    large_bytes: usize,
    /// The number of messages in `items`, including drop notices.
    messages: usize,
    /// The number of subscriber counts in `items`.
    names: usize,
    /// The number of interest versions without names in `items`. No two are adjacent.
    versions: usize,
    /// The last interest version that was queued for a name, and the last that was sent.
    queued_version: u64,
    sent_version: u64,
    dropped: u64,
    /// `None` until the first link between the two incarnations.
    unacked: Option<Unacked>,
    /// Takes the messages from the break of a link until the next one resumes.
    backlog: Option<Backlog>,
    ending: Ending,
}

/// The progress of this node's graceful leave on one link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    NotLeaving,
    /// The peer has yet to be notified that it has all messages.
    Draining,
    Notified,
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
            names: 0,
            versions: 0,
            queued_version: 0,
            sent_version: 0,
            dropped: 0,
            unacked: None,
            backlog: None,
            ending: Ending::NotLeaving,
        }
    }
}

/// The result of queueing a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EnqueueOutcome {
    Queued,
    /// There was no room.
    Full,
    /// No peer can reassemble a message of this length.
    TooLong,
    /// The peer has no link, and the message is not held for it.
    Unreachable,
}

#[derive(Debug)]
enum OutboxItem {
    Frame(Vec<u8>),
    /// Discards all interest sent earlier. This node's names follow, with version zero.
    InterestReset,
    /// The rest of those names, which are read when they are sent. Later changes are queued behind
    /// it. Only the last frame has the version of the whole set.
    InterestScan {
        cursor: ScanCursor,
        version: u64,
    },
    Interest {
        kind: SubscriptionKind,
        name: Blob,
        count: u32,
        version: u64,
    },
    /// A version that changes no subscription, and only asks for an acknowledgement.
    InterestVersion(u64),
    Topic(TopicItem),
}

impl OutboxItem {
    fn into_topic_item(self) -> Option<TopicItem> {
        match self {
            Self::Topic(item) => Some(item),
            Self::Frame(_)
            | Self::InterestReset
            | Self::InterestScan { .. }
            | Self::Interest { .. }
            | Self::InterestVersion(_) => None,
        }
    }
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

    pub(crate) fn set_part_bytes(&mut self, part_bytes: usize) {
        self.part_bytes = part_bytes;
    }

    /// Keeps sent messages, up to `limit_bytes`, until the peer acknowledges them. Call it for each
    /// new link.
    pub(crate) fn enable_resumption(&mut self, limit_bytes: usize) {
        self.unacked
            .get_or_insert_with(|| Unacked::new(limit_bytes));
        if let Some(backlog) = &mut self.backlog {
            backlog.is_discarded = false;
        }
    }

    /// Queues a message after this node's operation `after`, unless its size class (small or large)
    /// would then exceed `cap` bytes. An empty class accepts a message of any length.
    pub(crate) fn enqueue_message(
        &mut self,
        after: u64,
        message: &Bytes,
        delivery: Delivery,
        cap: usize,
    ) -> EnqueueOutcome {
        let bytes = message.len();
        if bytes > MAX_REASSEMBLED_BYTES {
            return EnqueueOutcome::TooLong;
        }
        let queued = match self.backlog {
            Some(_) => self.backlog_bytes(),
            None => *self.queued_bytes_mut(bytes),
        };
        if queued > 0 && queued + bytes > cap {
            return EnqueueOutcome::Full;
        }
        self.push(TopicItem::Message {
            after,
            bytes: message.clone(),
            delivery,
        });
        EnqueueOutcome::Queued
    }

    /// Holds a message for a peer without a link. The caller limits the backlogs afterwards.
    pub(crate) fn hold_message(&mut self, after: u64, message: &Bytes) -> EnqueueOutcome {
        if !self.is_holding() {
            if let Some(backlog) = &mut self.backlog {
                backlog.add_missed(message::topic_of(message));
            }
            return EnqueueOutcome::Unreachable;
        }
        self.enqueue_message(after, message, Delivery::Resumable, usize::MAX)
    }

    /// Whether messages are held until a link resumes.
    pub(crate) fn is_holding(&self) -> bool {
        self.backlog.as_ref().is_some_and(|it| !it.is_discarded)
    }

    #[inline]
    fn push(&mut self, item: TopicItem) {
        if let Some(backlog) = &mut self.backlog {
            return backlog.push(item);
        }
        if let TopicItem::Message { bytes, .. } = &item {
            *self.queued_bytes_mut(bytes.len()) += bytes.len();
        }
        self.messages += 1;
        self.items.push_back(OutboxItem::Topic(item));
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
        if let Some(backlog) = &mut self.backlog {
            return backlog.add_missed(topic);
        }
        let max_topics = max_missed_topics();
        let recent = self.items.iter().rev().take(max_topics);
        let is_at_limit = recent
            .take_while(|item| matches!(item, OutboxItem::Topic(TopicItem::Missed { .. })))
            .count()
            == max_topics;
        match self.items.back_mut() {
            Some(OutboxItem::Topic(TopicItem::Missed { topic: same, count }))
                if same.as_ref().is_none_or(|same| **same == *topic) =>
            {
                *count += 1;
            }
            Some(OutboxItem::Topic(TopicItem::Missed { topic, count })) if is_at_limit => {
                (*topic, *count) = (None, *count + 1);
            }
            _ => self.push(TopicItem::Missed {
                topic: Some(topic.into()),
                count: 1,
            }),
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
        self.names += 1;
        self.queued_version = self.queued_version.max(version);
        self.items.push_back(OutboxItem::Interest {
            kind,
            name: name.into(),
            count,
            version,
        });
    }

    /// Queues an interest version that changes no subscription.
    pub(crate) fn enqueue_interest_version(&mut self, version: u64) {
        if let Some(OutboxItem::InterestVersion(last)) = self.items.back_mut() {
            *last = version;
        } else {
            self.versions += 1;
            self.items.push_back(OutboxItem::InterestVersion(version));
        }
    }

    /// Queues these direct topics and all names with local subscribers as one version, replacing all
    /// interest sent earlier.
    pub(crate) fn enqueue_all_interest<'a>(
        &mut self,
        direct_topics: impl Iterator<Item = &'a Blob>,
        version: u64,
    ) {
        self.items.push_back(OutboxItem::InterestReset);
        for topic in direct_topics {
            self.enqueue_interest(SubscriptionKind::Topic, topic, 1, 0);
        }
        let cursor = ScanCursor::default();
        (self.items).push_back(OutboxItem::InterestScan { cursor, version });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty() && self.chunks.is_empty()
    }

    /// Whether it has only ends of subscriptions, or other changes that follow an unacknowledged one.
    pub(crate) fn can_wait(&self, acked_version: Option<u64>) -> bool {
        let is_in_flight = acked_version.is_some_and(|it| it < self.sent_version);
        self.items.len() == self.names
            && self.chunks.is_empty()
            && (self.queued_version <= self.sent_version || is_in_flight)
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
    /// Subscriber counts share frames, so they count only beyond what a node with `max_subscriptions`
    /// queues at once: the start and the end of each subscription.
    pub(crate) fn is_over_limit(&self, max_subscriptions: usize) -> bool {
        let names = self.names.min(max_subscriptions.saturating_mul(2));
        self.len() - self.messages - names - self.versions
            > Knob::QueuedFrames.cap(MAX_QUEUED_FRAMES)
    }

    /// The memory of the messages that wait for an acknowledgement or for a link to resume.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.unacked.as_ref().map_or(0, Unacked::bytes)
            + self.backlog.as_ref().map_or(0, Backlog::bytes)
    }

    /// Whether a message has yet to be acknowledged, or the link has yet to resume.
    pub(crate) fn awaits_receipt(&self) -> bool {
        self.backlog.is_some() || self.backlog_bytes() > 0
    }

    /// Empties the queue after the link has closed, and moves the resumable messages to the backlog.
    /// Returns the number of messages lost.
    pub(crate) fn handle_link_down(&mut self) -> u64 {
        let queued = std::mem::take(&mut self.items)
            .into_iter()
            .filter_map(OutboxItem::into_topic_item);
        let unsent = std::mem::take(&mut self.chunks).into_items().chain(queued);
        (self.small_bytes, self.large_bytes, self.messages) = (0, 0, 0);
        (self.names, self.versions) = (0, 0);
        (self.queued_version, self.sent_version) = (0, 0);
        if self.ending == Ending::Notified {
            self.ending = Ending::Draining;
        }
        let lost = if self.unacked.is_some() {
            let backlog = self.backlog.get_or_insert_default();
            unsent.for_each(|item| backlog.push(item));
            backlog.drop_transient()
        } else {
            unsent.filter(TopicItem::is_message).count() as u64
        };
        self.dropped += lost;
        lost
    }

    /// Stops holding messages for a peer without a link. Returns the number of unsent ones.
    pub(crate) fn discard_backlog(&mut self) -> u64 {
        if let Some(unacked) = &mut self.unacked {
            unacked.discard();
        }
        let lost = self.backlog.as_mut().map_or(0, Backlog::discard);
        self.dropped += lost;
        lost
    }

    /// Discards all messages, and counts those that are sent from zero. Returns the number of unsent ones.
    pub(crate) fn restart(&mut self) -> u64 {
        let lost = self.handle_link_down() + self.discard_backlog();
        self.unacked = None;
        lost
    }

    /// Handles the peer's count of received messages. The first after a break resumes the link.
    pub(crate) fn handle_receipt(&mut self, count: u64) {
        let Some(unacked) = &mut self.unacked else {
            return;
        };
        let Some(backlog) = self.backlog.take() else {
            return unacked.acknowledge(count);
        };
        for item in unacked.rewind(count).chain(backlog.into_items()) {
            self.push(item);
        }
        self.request_receipt_if_due();
    }

    /// Notifies the peer once it has been sent all messages, because this node is leaving.
    pub(crate) fn finish(&mut self) {
        self.ending = Ending::Draining;
        self.request_receipt_if_due();
    }

    #[inline]
    fn record_sent(&mut self, item: TopicItem) {
        if let TopicItem::Message { bytes, .. } = &item {
            *self.queued_bytes_mut(bytes.len()) -= bytes.len();
        }
        if let Some(unacked) = &mut self.unacked {
            unacked.push(item);
        }
    }

    #[inline]
    fn request_receipt_if_due(&mut self) {
        let Some(unacked) = self.unacked.as_mut().filter(|_| self.backlog.is_none()) else {
            return;
        };
        let is_last =
            self.ending == Ending::Draining && self.messages == 0 && self.chunks.is_empty();
        if is_last {
            self.ending = Ending::Notified;
            self.send(&Frame::ReceiptRequest { is_last });
        } else if unacked.take_request() {
            let request = wire::encode(&Frame::ReceiptRequest { is_last });
            self.items.push_front(OutboxItem::Frame(request));
        }
    }

    /// When the next item may be sent; `None` if the queue is empty.
    pub(crate) fn due(&self) -> Option<Due> {
        self.items.front().map(|item| match item {
            OutboxItem::Topic(TopicItem::Message { after, .. }) => Due::After(*after),
            OutboxItem::Frame(_)
            | OutboxItem::InterestReset
            | OutboxItem::InterestScan { .. }
            | OutboxItem::Interest { .. }
            | OutboxItem::InterestVersion(_)
            | OutboxItem::Topic(TopicItem::Missed { .. }) => Due::Now,
        })
    }

    /// Returns the next frame, batching items up to about `frame_bytes`. Includes only messages
    /// that were published before this node's operation `before`.
    pub(crate) fn take(
        &mut self,
        before: u64,
        frame_bytes: usize,
        topics: &Topics,
    ) -> Option<Vec<u8>> {
        while self.move_to_chunk_queue(before) {}
        let frame = match self.items.front_mut()? {
            OutboxItem::Frame(frame) => {
                let frame = std::mem::take(frame);
                self.items.pop_front();
                frame
            }
            OutboxItem::Topic(TopicItem::Missed { topic, count }) => {
                let (topic, count) = (topic.clone(), *count);
                let item = self.pop_topic_item()?;
                self.record_sent(item);
                wire::encode(&Frame::Missed { topic, count })
            }
            OutboxItem::InterestReset
            | OutboxItem::InterestScan { .. }
            | OutboxItem::Interest { .. }
            | OutboxItem::InterestVersion(_) => self.take_interest(frame_bytes, topics),
            OutboxItem::Topic(TopicItem::Message { .. }) => {
                self.take_messages(before, frame_bytes)?
            }
        };
        self.record_overtake(frame.len());
        self.request_receipt_if_due();
        Some(frame)
    }

    /// Takes the first item, which is a message or a drop notice.
    #[inline]
    fn pop_topic_item(&mut self) -> Option<TopicItem> {
        self.messages -= 1;
        self.items.pop_front()?.into_topic_item()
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
        if let Some(item) = done {
            self.record_sent(item);
            self.request_receipt_if_due();
        }
        Some(frame)
    }

    /// Moves the first item to the chunk queue if it belongs there and is due. Returns whether it
    /// did.
    fn move_to_chunk_queue(&mut self, before: u64) -> bool {
        let topic = match self.items.front() {
            Some(OutboxItem::Topic(TopicItem::Message { after, bytes, .. }))
                if *after < before && self.needs_chunk_queue(bytes) =>
            {
                message::topic_of(bytes)
            }
            Some(OutboxItem::Topic(TopicItem::Missed {
                topic: Some(topic), ..
            })) if self.chunks.blocks_topic(topic) => topic,
            _ => return false,
        };
        let topic = Blob::from(topic);
        let Some(item) = self.pop_topic_item() else {
            return false;
        };
        self.chunks.push(topic, item);
        true
    }

    /// Whether a message travels in parts, or has to stay behind one of its topic that does.
    fn needs_chunk_queue(&self, message: &[u8]) -> bool {
        message.len() > self.part_bytes
            || !self.chunks.is_empty() && self.chunks.blocks_topic(message::topic_of(message))
    }

    fn take_interest(&mut self, frame_bytes: usize, topics: &Topics) -> Vec<u8> {
        let mut body = Vec::new();
        let (mut reset, mut count, mut version) = (false, 0, 0);
        let mut append = |body: &mut Vec<u8>, kind, name: &Blob, subscribers| {
            let named = SubscriberCount {
                kind,
                name: Raw(name),
                count: subscribers,
            };
            codec::append(&named, body);
            count += 1;
        };
        // A frame without names ends a set, so each takes at least one.
        while body.len() < frame_bytes.max(1)
            && let Some(item) = self.items.front_mut()
        {
            match item {
                OutboxItem::InterestReset if body.is_empty() => reset = true,
                OutboxItem::InterestScan {
                    cursor,
                    version: at,
                } => {
                    let visit = |kind, name: &Blob, count| append(&mut body, kind, name, count);
                    if let Some(next) = topics.scan_names(*cursor, visit) {
                        *cursor = next;
                        continue;
                    }
                    version = *at;
                }
                OutboxItem::Interest {
                    kind,
                    name,
                    count: subscribers,
                    version: at,
                } => {
                    append(&mut body, *kind, name, *subscribers);
                    version = version.max(*at);
                    self.names -= 1;
                }
                OutboxItem::InterestVersion(at) => {
                    version = version.max(*at);
                    self.versions -= 1;
                }
                _ => break,
            }
            self.items.pop_front();
        }
        self.sent_version = self.sent_version.max(version);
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
                OutboxItem::Topic(TopicItem::Message { after, bytes, .. })
                    if *after < before
                        && (count == 0 || body_bytes < frame_bytes)
                        && !self.needs_chunk_queue(bytes) =>
                {
                    // A resent large message may follow a small one that had overtaken it.
                    last = last.max(*after);
                    count += 1;
                    body_bytes += bytes.len();
                }
                _ => break,
            }
        }
        let mut frame = wire::encode(&Frame::Messages { after: last, count });
        frame.reserve(body_bytes);
        for _ in 0..count {
            let item = self.pop_topic_item()?;
            if let TopicItem::Message { bytes, .. } = &item {
                frame.extend_from_slice(bytes);
            }
            self.record_sent(item);
        }
        (count > 0).then_some(frame)
    }
}
