//! Streams of presence joins and leaves.

use std::any::Any;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::{Stream, StreamExt};
use headcount_cluster::platform::executor;
use tokio::time::{Instant, Sleep};

use super::feed::Reader;
use super::leave_delay::LeaveDelay;
use super::roster::Roster;
use crate::api::handle::Shared;
use crate::replica::presences::Diff;
use crate::types::error::Error;

/// The sessions that join and leave a topic: a stream of [`Diff`]s, which ends with the node.
///
/// The first diff is available immediately and lists all present sessions as joins; it may be
/// empty. Each later diff has the changes since the previous one. A slow reader gets fewer, larger
/// diffs and never a gap.
///
/// A node's streams of one topic share a copy of its sessions, and count as one of `max_watches`.
pub struct PresenceDiffs {
    reader: Reader<Roster>,
    delayed: Option<Box<DelayedLeaves>>,
    /// What keeps another backend's copy of the topic up to date.
    source: Option<Arc<dyn Any + Send + Sync>>,
}

#[derive(Default)]
struct DelayedLeaves {
    leaves: LeaveDelay,
    timer: Option<Pin<Box<Sleep>>>,
}

impl PresenceDiffs {
    pub(super) fn open(shared: &Arc<Shared>, hash_key: &[u8]) -> Result<Self, Error> {
        Ok(Self {
            reader: Reader::open(shared, hash_key.into())?,
            delayed: None,
            source: None,
        })
    }

    /// Keeps `source` until the stream is dropped.
    #[doc(hidden)] // for the Redis backend
    #[must_use]
    pub fn with_source(mut self, source: Arc<dyn Any + Send + Sync>) -> Self {
        self.source = Some(source);
        self
    }

    /// Reports that a player has gone only if they have not returned after `delay`. A page reload,
    /// or a move to another node after a crash, then shows no leave and join.
    ///
    /// A player who returns in time is in neither `gone` nor `arrived`. One diff has their old
    /// sessions in `leaves` and the new in `joins`, like an update of metadata. Other streams, lists
    /// and counts are not delayed.
    ///
    /// ```
    /// # use headcount_presence::{LocalPresence, Tracking};
    /// # use std::time::Duration;
    /// # tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
    /// let presence = LocalPresence::new();
    /// let page = presence.track("room:1", "alice", "").await?;
    /// let room = presence.watch_presences("room:1").await?;
    /// let mut room = room.delay_leaves(Duration::from_secs(30));
    /// assert_eq!(room.recv().await.expect("the node runs").arrived, ["alice"]);
    ///
    /// drop(page);
    /// assert!(room.try_recv().is_err());
    /// let _reloaded = presence.track("room:1", "alice", "").await?;
    /// let diff = room.recv().await.expect("the node runs");
    /// assert!(diff.gone.is_empty() && diff.arrived.is_empty());
    /// # Ok::<(), headcount_presence::Error>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn delay_leaves(mut self, delay: Duration) -> Self {
        self.delayed.get_or_insert_default().leaves.set_delay(delay);
        self
    }

    /// Receives the next diff, or `None` once the node has stopped. Cancel safe: dropping the
    /// future loses no diff.
    pub async fn recv(&mut self) -> Option<Diff> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<Diff, TryRecvError> {
        executor::try_recv(self)
    }

    /// The sum of the diffs received so far, in the form of a first diff.
    #[doc(hidden)] // for the Redis port, whose clients share one stream
    pub fn snapshot(&self) -> Diff {
        self.reader.snapshot()
    }
}

impl Stream for PresenceDiffs {
    type Item = Diff;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Diff>> {
        let diffs = self.get_mut();
        match &mut diffs.delayed {
            Some(delayed) => delayed.poll_next(&mut diffs.reader, context),
            None => diffs.reader.poll_next(context.waker()),
        }
    }
}

// The released API has this implementation.
impl Drop for PresenceDiffs {
    fn drop(&mut self) {
        self.source = None;
    }
}

impl DelayedLeaves {
    fn poll_next(
        &mut self,
        reader: &mut Reader<Roster>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Diff>> {
        loop {
            let (mut diff, has_ended) = match reader.poll_next(context.waker()) {
                Poll::Ready(Some(diff)) => (diff, false),
                Poll::Ready(None) => (Diff::default(), true),
                Poll::Pending => (Diff::default(), false),
            };
            let (was_ready, now) = (!diff.is_empty(), Instant::now());
            // Returns come first, so that a reader that was paused reports no needless leave.
            self.leaves.hold(&mut diff, now);
            self.leaves.release(&mut diff, (!has_ended).then_some(now));
            if !diff.is_empty() || diff.is_snapshot() {
                return Poll::Ready(Some(diff));
            } else if has_ended {
                return Poll::Ready(None);
            } else if !was_ready {
                ready!(self.poll_timer(context));
            }
        }
    }

    fn poll_timer(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let deadline = self.leaves.next_deadline();
        self.timer.take_if(|it| Some(it.deadline()) != deadline);
        let Some(deadline) = deadline else {
            return Poll::Pending;
        };
        let timer = (self.timer).get_or_insert_with(|| Box::pin(executor::sleep_until(deadline)));
        ready!(timer.as_mut().poll(context));
        self.timer = None;
        Poll::Ready(())
    }
}

impl fmt::Debug for PresenceDiffs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PresenceDiffs")
            .field("hash_key", self.reader.name())
            .finish_non_exhaustive()
    }
}
