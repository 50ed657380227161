//! Subscriptions to a history: a watch that drives a cursor.

use std::fmt;
use std::pin::Pin;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{FutureExt as _, Stream, StreamExt as _};
use headcount_cluster::WallMs;
use headcount_cluster::platform::executor;
use headcount_cluster::platform::sync_stream::SyncStream;
use tokio::time::Instant;

use super::cursor::{Cursor, HistoryEvent, Next};
use crate::api::handle::ClusterPresence;
use crate::api::watch::{Watch, Watching as _};
use crate::collections::blob::Blob;
use crate::protocol::State;
use crate::types::error::Result;
use crate::types::message_id::MessageId;

/// How often a subscriber checks whether its node has finished loading a snapshot.
const LOADING_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How often a subscriber that waits for a message's replication checks that it still exists.
const REPLICATION_POLL_INTERVAL: Duration = Duration::from_millis(250);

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
        let wait = presence.read(|state, _| state.limits().subscribe_wait);
        let mut reader = Reader {
            start_due_at: Instant::now() + wait,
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
    /// When the message from which the subscriber resumes counts as lost, unless it has arrived.
    start_due_at: Instant,
}

impl Reader {
    async fn next(&mut self) -> Option<HistoryEvent> {
        loop {
            if let Some(event) = self.cursor.pop_event() {
                return Some(event);
            }
            self.wait().await?;
            while let Some(change) = self.watch.recv().now_or_never().flatten() {
                self.cursor.handle_change(&change);
            }
            let presence = self.presence.clone();
            let branches = &presence.shared().history_branches;
            let advanced = self.read(|cursor, state, now| cursor.advance(state, branches, now));
            advanced.await.ok()?;
        }
    }

    /// Waits until the cursor can advance. Returns `None` once the node has stopped.
    async fn wait(&mut self) -> Option<()> {
        let shared = self.presence.shared();
        match self.cursor.next() {
            Next::Batch => {}
            Next::Change => self.cursor.handle_change(&self.watch.recv().await?),
            Next::Start if !shared.has_actor() => self.cursor.handle_lost_start(),
            Next::Start => match executor::timeout_at(self.start_due_at, self.watch.recv()).await {
                Ok(change) => self.cursor.handle_change(&change?),
                Err(_) => self.cursor.handle_lost_start(),
            },
            Next::Replication(dot) => {
                shared.request_acks();
                let is_ready = |state: &State| state.peers.has_second_copy(&state.replica, dot);
                shared.wait_until(REPLICATION_POLL_INTERVAL, is_ready).await;
            }
        }
        Some(())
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
