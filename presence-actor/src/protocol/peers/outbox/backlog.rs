//! The backlog: unsent messages for a peer, from the break of its link until the next link resumes.
//!
//! Once it is discarded, only the number of messages on each topic is kept, so that exactly the
//! subscribers that have missed one get a gap.

use std::collections::VecDeque;

use super::topic_item::TopicItem;
use crate::pubsub::message;
use crate::pubsub::missed::MissedMessages;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Losses before the first item.
    earlier: MissedMessages,
    items: VecDeque<TopicItem>,
    bytes: usize,
    /// Losses because the backlog was full. They are reported after the last item.
    later: MissedMessages,
    /// Whether new messages are only counted, until there is a link again.
    pub(super) is_discarded: bool,
}

impl Backlog {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, item: TopicItem) {
        // A short message may fit after a longer one was dropped.
        for item in notices(std::mem::take(&mut self.later)).chain([item]) {
            self.bytes += item.cost_bytes();
            self.items.push_back(item);
        }
    }

    pub(super) fn add_missed(&mut self, topic: &[u8]) {
        let position = if self.items.is_empty() {
            &mut self.earlier
        } else {
            &mut self.later
        };
        position.add(Some(topic), 1);
    }

    /// Removes the transient messages, and returns their number.
    pub(super) fn drop_transient(&mut self) -> u64 {
        let before = self.items.len();
        self.items.retain(TopicItem::is_resumable);
        self.bytes = self.items.iter().map(TopicItem::cost_bytes).sum();
        (before - self.items.len()) as u64
    }

    /// Replaces the messages by their counts, and returns their number.
    pub(super) fn discard(&mut self) -> u64 {
        let mut dropped = 0;
        for item in std::mem::take(&mut self.items) {
            match item {
                TopicItem::Message { bytes, .. } => {
                    self.earlier.add(Some(message::topic_of(&bytes)), 1);
                    dropped += 1;
                }
                TopicItem::Missed { topic, count } => self.earlier.add(topic.as_deref(), count),
            }
        }
        self.bytes = 0;
        self.is_discarded = true;
        dropped
    }

    pub(super) fn into_items(self) -> impl Iterator<Item = TopicItem> {
        notices(self.earlier)
            .chain(self.items)
            .chain(notices(self.later))
    }
}

fn notices(missed: MissedMessages) -> impl Iterator<Item = TopicItem> {
    let counts = missed.into_counts();
    counts.map(|(topic, count)| TopicItem::Missed { topic, count })
}
