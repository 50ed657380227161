//! The guard that keeps a session in a roster.

use std::fmt;
use std::marker::PhantomData;

use headcount_presence::{PresenceRef, Result, Tracked};
use serde::Serialize;

use crate::json;

/// Keeps a session in a [`Roster`](super::Roster) until it is dropped or its node stops.
#[must_use = "the session ends when this guard is dropped: keep it with `let _me = ..`, as \
              `let _ = ..` drops it at once"]
pub struct Guard<M> {
    tracked: Tracked,
    meta: PhantomData<fn(M)>,
}

impl<M> Guard<M> {
    pub(super) fn new(tracked: Tracked) -> Self {
        Self {
            tracked,
            meta: PhantomData,
        }
    }

    /// The identifier of this session in lists and updates.
    pub fn reference(&self) -> PresenceRef {
        self.tracked.reference()
    }

    /// Ends the session as a drop does, and waits until Redis or the other nodes have removed it. Its
    /// seat is then free there. Like [`Tracked::end`], it skips a node that is overdue, where the seat
    /// counts as taken until that node catches up.
    ///
    /// # Errors
    /// Those of [`Tracked::end`]. The session still ends, but its seat may count as taken for a while.
    pub async fn end(self) -> Result<()> {
        self.tracked.end().await
    }
}

impl<M: Serialize> Guard<M> {
    /// Replaces the session's metadata. Every server stores it, so send positions and other frequent
    /// changes as messages instead.
    ///
    /// # Errors
    /// Those of [`Roster::track`](super::Roster::track). A failed update is not retried.
    pub async fn update(&self, meta: &M) -> Result<()> {
        let meta = json::encode(meta)?;
        self.tracked.update(meta).await
    }

    /// Like [`update`](Self::update), but never waits, for a game loop. On Redis, it queues the write
    /// and retries it until it succeeds or is replaced. The node's later calls wait for Redis' reply.
    ///
    /// # Errors
    /// Those of `update`.
    pub fn set_meta(&self, meta: &M) -> Result<()> {
        self.tracked.set_meta(json::encode(meta)?)
    }
}

impl<M> fmt::Debug for Guard<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Guard").field(&self.reference()).finish()
    }
}
