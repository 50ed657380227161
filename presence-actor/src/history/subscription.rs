//! Subscriptions to a history: a cursor into the local replica.
//!
//! Invariant: every message after the starting id and up to the cursor was either delivered or
//! reported as a gap.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{FutureExt as _, Stream, StreamExt as _};
use headcount_cluster::WallMs;
use headcount_cluster::executor;
use headcount_cluster::sync_stream::SyncStream;

use super::HistoryMessage;
use crate::blob::Blob;
use crate::core::State;
use crate::encoding::history::{Lifetime, StoredMessage};
use crate::error::Result;
use crate::handle::ClusterPresence;
use crate::limits::{HISTORY_LINGER, MAX_OP_BATCH_BYTES};
use crate::message_id::MessageId;
use crate::store::change::{ChangeKind, WatchEvent};
use crate::watch::{Watch, Watching as _};

/// The most messages that are copied under one acquisition of the state lock.
const BATCH_MESSAGES: usize = 1024;

/// How often a subscriber checks whether its node has finished loading a snapshot.
const LOADING_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// An item of a [`HistorySubscription`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum HistoryEvent {
    /// The next message.
    Message(HistoryMessage),
    /// Messages are or may be missing at this point: they were trimmed before they were read, or
    /// arrived from the other side of a partition after later ones. The stream continues.
    Gap,
}

/// The messages of a [`History`](crate::History), each once and in the order of their ids. The
/// stream ends with the node.
#[must_use = "the subscription ends when this is dropped"]
pub struct HistorySubscription(SyncStream<HistoryEvent>);

impl HistorySubscription {
    pub(super) async fn start(
        presence: ClusterPresence,
        key: Blob,
        after: Option<MessageId>,
    ) -> Result<Self> {
        let mut reader = Reader {
            watch: presence.watch(&*key).await?,
            presence,
            cursor: Cursor::new(key),
        };
        reader
            .read(|cursor, state, now| cursor.seek(after, state, now))
            .await?;
        let events = futures::stream::unfold(reader, async |mut reader| {
            Some((reader.next().await?, reader))
        });
        Ok(Self(SyncStream::new(events)))
    }

    /// Receives the next event, or `None` once the node has stopped. Cancel safe: dropping the
    /// future loses no event.
    pub async fn recv(&mut self) -> Option<HistoryEvent> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<HistoryEvent, TryRecvError> {
        executor::try_recv(self)
    }
}

impl Stream for HistorySubscription {
    type Item = HistoryEvent;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl fmt::Debug for HistorySubscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HistorySubscription")
            .finish_non_exhaustive()
    }
}

/// Drives a cursor with the changes of the history's key.
struct Reader {
    presence: ClusterPresence,
    watch: Watch,
    cursor: Cursor,
}

impl Reader {
    async fn next(&mut self) -> Option<HistoryEvent> {
        loop {
            if let Some(event) = self.cursor.events.pop_front() {
                return Some(event);
            }
            if self.cursor.is_at_end {
                let change = self.watch.recv().await?;
                self.cursor.handle_change(&change);
            }
            while let Some(change) = self.watch.recv().now_or_never().flatten() {
                self.cursor.handle_change(&change);
            }
            self.read(Cursor::advance).await.ok()?;
        }
    }

    /// Waits until no snapshot is being loaded, because its messages arrive in any order.
    async fn read(
        &mut self,
        read: impl Fn(&mut Cursor, &State, WallMs) -> Result<()>,
    ) -> Result<()> {
        loop {
            let shared = self.presence.shared();
            let now = shared.now();
            let outcome = shared.read(|state, _| {
                let is_loading = shared.has_actor() && state.is_incomplete();
                (!is_loading).then(|| read(&mut self.cursor, state, now))
            });
            if let Some(outcome) = outcome {
                return outcome;
            }
            executor::sleep(LOADING_POLL_INTERVAL).await;
        }
    }
}

/// A subscriber's position in a history.
struct Cursor {
    key: Blob,
    /// The id after which the subscription began.
    start: MessageId,
    /// The last id that was read or skipped.
    position: MessageId,
    /// The last batch, whose changes the watch may not have reported yet.
    batch: Vec<HistoryMessage>,
    events: VecDeque<HistoryEvent>,
    is_at_end: bool,
    ends_with_gap: bool,
    /// Whether a message that arrives behind the cursor may have been acknowledged.
    reports_late_messages: bool,
}

impl Cursor {
    fn new(key: Blob) -> Self {
        Self {
            key,
            start: MessageId::ZERO,
            position: MessageId::ZERO,
            batch: Vec::new(),
            events: VecDeque::new(),
            is_at_end: false,
            ends_with_gap: false,
            reports_late_messages: false,
        }
    }

    /// Sets the starting position.
    fn seek(&mut self, after: Option<MessageId>, state: &State, now: WallMs) -> Result<()> {
        let stored = || state.messages_newest_first(&self.key, now);
        let newest = stored()?.next().map_or(MessageId::ZERO, |it| it.id);
        let before_oldest = || {
            let oldest = stored()?.filter(|it| it.lifetime.is_live(now)).last();
            Ok::<_, crate::Error>(oldest.map_or(newest, |it| it.previous))
        };
        let skew_ms = state.limits().max_clock_skew.as_millis() as u64;
        let (start, has_gap) = match after {
            None => (before_oldest()?, false),
            // No node has issued this id, and waiting for it would hide all messages.
            Some(after) if after > newest && after.time() > now.plus_ms(skew_ms) => {
                (before_oldest()?, true)
            }
            Some(after) => {
                // If the key may have expired since this id, later messages may have expired too.
                let is_old = after != MessageId::ZERO
                    && now.since_ms(after.time()) >= HISTORY_LINGER.as_millis() as u64;
                let is_linked = |it: StoredMessage<'_>| it.id <= after || it.previous == after;
                (after, is_old && !stored()?.any(is_linked))
            }
        };
        self.start = start;
        self.position = start;
        self.reports_late_messages = !state.requires_majority();
        if has_gap {
            self.report_gap();
        }
        Ok(())
    }

    /// Reports what reading the list would not show: unread messages that were removed, and
    /// messages that were inserted behind the cursor.
    fn handle_change(&mut self, event: &WatchEvent) {
        let WatchEvent::Change(change) = event else {
            return;
        };
        let element = change.new.as_ref().or(change.old.as_ref());
        let Some(message) = element.and_then(|element| StoredMessage::decode(element)) else {
            return;
        };
        if message.lifetime == Lifetime::Cleared {
            return;
        }
        let is_missed = if change.kind == ChangeKind::Pushed {
            self.reports_late_messages
                && (self.start.next()..=self.position).contains(&message.id)
                && !self.is_in_batch(&message)
        } else {
            message.id > self.position
        };
        if is_missed {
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
    fn advance(&mut self, state: &State, now: WallMs) -> Result<()> {
        let mut unread: Vec<StoredMessage<'_>> = state
            .messages_newest_first(&self.key, now)?
            .take_while(|message| message.id > self.position)
            .collect();
        self.batch.clear();
        let mut bytes = 0;
        while self.batch.len() < BATCH_MESSAGES
            && bytes < MAX_OP_BATCH_BYTES
            && let Some(stored) = unread.pop()
        {
            if stored.previous > self.position {
                self.report_gap();
            }
            self.position = stored.id;
            let message = HistoryMessage::from(&stored);
            if stored.lifetime.is_live(now) {
                self.events
                    .push_back(HistoryEvent::Message(message.clone()));
                self.ends_with_gap = false;
            } else if stored.lifetime != Lifetime::Cleared {
                self.report_gap();
            }
            bytes += message.payload.len();
            self.batch.push(message);
        }
        // Two sides of a partition can use the same id, and the next batch starts after it.
        if unread.last().is_some_and(|next| next.id == self.position) {
            self.report_gap();
        }
        self.is_at_end = unread.is_empty();
        Ok(())
    }

    fn report_gap(&mut self) {
        if !std::mem::replace(&mut self.ends_with_gap, true) {
            self.events.push_back(HistoryEvent::Gap);
        }
    }
}
