//! A subscriber's position in the local replica of a history.
//!
//! Invariant: every message after the starting id and up to the cursor was delivered once, or a gap
//! was reported.
//!
//! Each message names its predecessor, so the messages normally form one chain. The leaders of two
//! generations split it into *branches*, and a loss of data starts a new one. A message that continues no branch that
//! the subscriber has read is therefore preceded by a gap.

use std::collections::{BTreeMap, VecDeque};

use headcount_cluster::WallMs;
use parking_lot::Mutex;

use super::HistoryMessage;
use crate::collections::blob::Blob;
use crate::format::atomic::Dot;
use crate::format::encoding::history::{Lifetime, StoredMessage};
use crate::protocol::State;
use crate::replica::store::watching::change::{ChangeKind, WatchEvent};
use crate::types::error::Result;
use crate::types::limits::{HISTORY_LINGER, MAX_OP_BATCH_BYTES};
use crate::types::message_id::MessageId;

/// The most messages that are copied under one acquisition of the state lock.
const BATCH_MESSAGES: usize = 1024;

/// How many branches a cursor and a node remember. Forgetting one only repeats its gap.
const MAX_CURSOR_BRANCHES: usize = 16;
const MAX_NODE_BRANCHES: usize = 100_000;

/// By a history's key and a branch's last message, an id that was current when this node first saw
/// that branch. A subscriber that has received a later message has already had its gap.
type KnownBranches = Mutex<BTreeMap<(Blob, MessageId), MessageId>>;

/// An item of a [`HistorySubscription`](crate::HistorySubscription).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum HistoryEvent {
    /// The next message.
    Message(HistoryMessage),
    /// Messages may be missing at this point: they were trimmed or lost before they were read, or
    /// are from the other side of a partition. A message whose publisher retried across that
    /// partition may follow again. The stream continues.
    ///
    /// A subscriber gets a gap, and then the remaining messages, in these cases:
    /// - Messages were trimmed or cleared before it read them.
    /// - It resumes from a message that its node still lacks after `subscribe_wait`, as after a
    ///   restart without a `data_dir`.
    /// - It resumes from an id that is more than `max_clock_skew` in the future. It then starts at
    ///   the oldest message.
    /// - A partition has healed in which both sides published, because a minority proceeded. The
    ///   messages of both are kept, and may have the same ids. This gap may be repeated on each
    ///   resume until a later message arrives.
    Gap,
}

/// What a cursor waits for.
#[derive(Clone, Copy)]
pub(super) enum Next {
    /// Nothing: more messages are stored.
    Batch,
    Change,
    /// The message from which it resumes, which this replica lacks.
    Start,
    /// The next message's replication.
    Replication(Dot),
}

/// Why the messages behind a cursor must be searched for unread branches.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Review {
    Resumed,
    Changed,
}

pub(super) struct Cursor {
    key: Blob,
    /// The id after which the subscription began.
    start: MessageId,
    /// The last id that was read or skipped.
    position: MessageId,
    /// The last id of each branch that was read or reported.
    tips: Vec<MessageId>,
    review: Option<Review>,
    /// The last batch, whose changes the watch may not have reported yet.
    batch: Vec<HistoryMessage>,
    events: VecDeque<HistoryEvent>,
    next: Next,
    ends_with_gap: bool,
}

impl Cursor {
    pub(super) fn new(key: Blob) -> Self {
        Self {
            key,
            start: MessageId::ZERO,
            position: MessageId::ZERO,
            tips: Vec::new(),
            review: None,
            batch: Vec::new(),
            events: VecDeque::new(),
            next: Next::Batch,
            ends_with_gap: false,
        }
    }

    pub(super) fn pop_event(&mut self) -> Option<HistoryEvent> {
        self.events.pop_front()
    }

    pub(super) fn next(&self) -> Next {
        self.next
    }

    /// Sets the starting position.
    pub(super) fn seek(
        &mut self,
        after: Option<MessageId>,
        state: &State,
        now: WallMs,
    ) -> Result<()> {
        let mut stored = state
            .messages_newest_first(&self.key, now)?
            .map(|(_, it)| it)
            .peekable();
        let newest = stored.peek().map_or(MessageId::ZERO, tip);
        let skew_ms = state.limits().max_clock_skew.as_millis() as u64;
        // No node has issued such an id, and waiting for it would hide all messages.
        let is_from_future = |id: &MessageId| *id > newest && id.time() > now.plus_ms(skew_ms);
        let resumed = after.filter(|id| !is_from_future(id));
        self.start = resumed.unwrap_or_else(|| {
            let oldest = stored.filter(|it| it.lifetime.is_live(now)).last();
            oldest.map_or(newest, |it| it.previous)
        });
        self.position = self.start;
        self.tips = vec![self.start];
        self.review = (resumed > Some(MessageId::ZERO)).then_some(Review::Resumed);
        let is_old = now.since_ms(self.start.time()) >= HISTORY_LINGER.as_millis() as u64;
        if resumed != after || self.start > newest && is_old {
            self.handle_lost_start();
        }
        Ok(())
    }

    /// Stops waiting for the starting message. Later ones may have been lost with it.
    pub(super) fn handle_lost_start(&mut self) {
        self.review = None;
        self.report_gap();
    }

    /// Reports what reading the list would not show: unread messages that were removed, and
    /// messages that were inserted behind the cursor.
    pub(super) fn handle_change(&mut self, event: &WatchEvent) {
        let WatchEvent::Change(change) = event else {
            self.review.get_or_insert(Review::Changed);
            return;
        };
        let element = change.new.as_ref().or(change.old.as_ref());
        let Some(message) = element.and_then(|element| StoredMessage::decode(element)) else {
            return;
        };
        if message.lifetime == Lifetime::Cleared {
            return;
        }
        if change.kind != ChangeKind::Pushed {
            if message.id > self.position {
                self.report_gap();
            }
        } else if message.id <= self.start {
            // The replica may only be catching up with the subscriber.
            self.review.get_or_insert(Review::Changed);
        } else if message.id <= self.position && !self.is_in_batch(&message) {
            self.extend_branch(&message);
            self.report_gap();
        }
    }

    fn is_in_batch(&self, message: &StoredMessage<'_>) -> bool {
        let from = self.batch.partition_point(|it| it.id < message.id);
        let mut same_id = self.batch[from..]
            .iter()
            .take_while(|it| it.id == message.id);
        same_id.any(|it| it.payload == message.payload)
    }

    /// Reads the next batch of messages.
    pub(super) fn advance(
        &mut self,
        state: &State,
        known: &KnownBranches,
        now: WallMs,
    ) -> Result<()> {
        let mut stored = state.messages_newest_first(&self.key, now)?.peekable();
        let newest = stored.peek().map_or(MessageId::ZERO, |(_, it)| it.id);
        if self.review == Some(Review::Resumed) && newest < self.start {
            self.next = Next::Start;
            return Ok(());
        }
        let mut unread: Vec<_> =
            std::iter::from_fn(|| stored.next_if(|(_, it)| it.id > self.position)).collect();
        let review = self.review.take();
        if stored.peek().is_none() && review != Some(Review::Resumed) {
            // The key may have expired, and the watch has reported what was unread then.
            self.add_tip(MessageId::ZERO);
        }
        if let Some(review) = review {
            for tip in self.unread_tips(stored.map(|(_, it)| it)) {
                let seen_at = self.first_seen(known, tip, newest.max(MessageId::first_at(now)));
                if review == Review::Changed || self.start <= seen_at {
                    self.report_gap();
                }
                self.add_tip(tip);
            }
        }
        self.batch.clear();
        let mut bytes = 0;
        while self.batch.len() < BATCH_MESSAGES
            && bytes < MAX_OP_BATCH_BYTES
            && let Some((_, stored)) =
                unread.pop_if(|(dot, _)| state.peers.has_second_copy(&state.replica, *dot))
        {
            bytes += stored.payload.len();
            self.read(&stored, now);
        }
        // Two sides of a partition can use the same id, and the next batch starts after it.
        if unread.last().is_some_and(|(_, it)| it.id == self.position) {
            self.report_gap();
        }
        self.next = match unread.last() {
            None => Next::Change,
            Some((dot, _)) if state.peers.has_second_copy(&state.replica, *dot) => Next::Batch,
            Some((dot, _)) => Next::Replication(*dot),
        };
        Ok(())
    }

    fn read(&mut self, stored: &StoredMessage<'_>, now: WallMs) {
        if !self.extend_branch(stored) {
            self.report_gap();
        }
        self.position = stored.id;
        let message = HistoryMessage::from(stored);
        if stored.lifetime.is_live(now) {
            self.events
                .push_back(HistoryEvent::Message(message.clone()));
            self.ends_with_gap = false;
        } else if stored.lifetime != Lifetime::Cleared {
            self.report_gap();
        }
        self.batch.push(message);
    }

    /// Makes a message the tip of its branch. Returns false if it begins a new one.
    fn extend_branch(&mut self, message: &StoredMessage<'_>) -> bool {
        let is_known = remove(&mut self.tips, message.previous);
        self.add_tip(tip(message));
        is_known
    }

    fn add_tip(&mut self, tip: MessageId) {
        remove(&mut self.tips, tip);
        if self.tips.len() == MAX_CURSOR_BRANCHES {
            self.tips.remove(0);
        }
        self.tips.push(tip);
    }

    /// The tips of the branches among these messages that do not lead to a tip of the cursor.
    fn unread_tips<'a>(
        &self,
        newest_first: impl Iterator<Item = StoredMessage<'a>>,
    ) -> Vec<MessageId> {
        let mut expected = self.tips.clone();
        let mut tips = Vec::new();
        for message in newest_first.filter(|it| it.lifetime != Lifetime::Cleared) {
            if !remove(&mut expected, message.id) {
                tips.push(message.id);
            }
            expected.retain(|id| *id <= message.id && *id != message.previous);
            expected.push(message.previous);
        }
        tips
    }

    fn first_seen(&self, known: &KnownBranches, tip: MessageId, current: MessageId) -> MessageId {
        let mut known = known.lock();
        if known.len() == MAX_NODE_BRANCHES {
            known.clear();
        }
        *known.entry((self.key.clone(), tip)).or_insert(current)
    }

    fn report_gap(&mut self) {
        if !std::mem::replace(&mut self.ends_with_gap, true) {
            self.events.push_back(HistoryEvent::Gap);
        }
    }
}

/// The id that an element's successor names. It skips the marker of a cleared history.
fn tip(element: &StoredMessage<'_>) -> MessageId {
    match element.lifetime {
        Lifetime::Cleared => element.previous,
        Lifetime::Unlimited | Lifetime::Until(_) => element.id,
    }
}

fn remove(ids: &mut Vec<MessageId>, id: MessageId) -> bool {
    let position = ids.iter().position(|other| *other == id);
    position.map(|at| ids.remove(at)).is_some()
}
