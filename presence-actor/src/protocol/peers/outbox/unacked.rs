//! The resend buffer: what was sent to a peer, until the peer acknowledges it.
//!
//! Both ends count the messages and drop notices between their two incarnations, so frames carry no
//! numbers. Items are counted when they are sent, because small messages overtake large ones.
//! Invariant: each resumable item beyond the peer's count is either kept here, or is at most
//! `discarded_through`, and is then reported as lost.

use std::collections::VecDeque;

use super::topic_item::TopicItem;

/// The most bytes that are kept before the peer is asked for an acknowledgement.
const MAX_UNREQUESTED_BYTES: usize = 256 * 1024;

#[derive(Debug)]
pub(super) struct Unacked {
    limit_bytes: usize,
    /// The number of the last item that was sent.
    sent: u64,
    /// The resumable items with their numbers, oldest first.
    items: VecDeque<(u64, TopicItem)>,
    bytes: usize,
    /// The bytes that were added since an acknowledgement was last requested.
    unrequested_bytes: usize,
    /// The number of the last item that was removed.
    discarded_through: u64,
}

impl Unacked {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            sent: 0,
            items: VecDeque::new(),
            bytes: 0,
            unrequested_bytes: 0,
            discarded_through: 0,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records that an item was sent. Beyond the limit, the oldest are discarded: they have most
    /// likely arrived, and a healthy link must not refuse messages for their sake.
    #[inline]
    pub(super) fn push(&mut self, item: TopicItem) {
        self.sent += 1;
        if !item.is_resumable() {
            return;
        }
        self.bytes += item.cost_bytes();
        self.unrequested_bytes += item.cost_bytes();
        self.items.push_back((self.sent, item));
        while self.bytes > self.limit_bytes && self.pop_through(u64::MAX) {}
    }

    /// Whether an acknowledgement should be requested now.
    #[inline]
    pub(super) fn take_request(&mut self) -> bool {
        let is_due = self.unrequested_bytes > MAX_UNREQUESTED_BYTES.min(self.limit_bytes / 4);
        if is_due {
            self.unrequested_bytes = 0;
        }
        is_due
    }

    /// Removes the first `count` items that were sent.
    pub(super) fn acknowledge(&mut self, count: u64) {
        while self.pop_through(count) {}
        self.unrequested_bytes = self.unrequested_bytes.min(self.bytes);
    }

    pub(super) fn discard(&mut self) {
        self.acknowledge(u64::MAX);
        self.items = VecDeque::new();
    }

    /// Continues counting at the peer's `count`. Returns the items that the peer lacks, after a drop
    /// notice if some were discarded.
    pub(super) fn rewind(&mut self, count: u64) -> impl Iterator<Item = TopicItem> + use<> {
        self.acknowledge(count);
        let lost = (self.discarded_through > count).then(|| TopicItem::Missed {
            topic: None,
            count: self.discarded_through - count,
        });
        let rewound = Self {
            sent: count,
            ..Self::new(self.limit_bytes)
        };
        let items = std::mem::replace(self, rewound).items;
        lost.into_iter()
            .chain(items.into_iter().map(|(_, item)| item))
    }

    #[inline]
    fn pop_through(&mut self, last: u64) -> bool {
        let Some((number, item)) = self.items.pop_front_if(|(number, _)| *number <= last) else {
            return false;
        };
        self.bytes -= item.cost_bytes();
        self.discarded_through = number;
        true
    }
}
