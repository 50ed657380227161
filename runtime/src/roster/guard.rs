//! The guard that keeps a session in a roster.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use headcount_presence::{PresenceRef, Result, Tracked};
use serde::Serialize;

use super::results::Decoding;
use crate::json::Codec;

/// Keeps a session in a [`Roster`](super::Roster) until it is dropped or its node stops, and
/// then for the roster's [`linger`](super::Roster::linger) time.
#[must_use = "the session ends when this guard is dropped: keep it with `let _me = ..`, as \
              `let _ = ..` drops it at once"]
pub struct Guard<M> {
    tracked: Tracked,
    codec: Arc<Codec>,
    roster: Arc<str>,
    meta: PhantomData<fn(M)>,
}

impl<M> Guard<M> {
    pub(super) fn new(tracked: Tracked, decoding: &Decoding<M>) -> Self {
        Self {
            tracked,
            codec: Arc::clone(&decoding.codec),
            roster: Arc::clone(&decoding.name),
            meta: PhantomData,
        }
    }

    /// The identifier of this session in lists and updates.
    pub fn reference(&self) -> PresenceRef {
        self.tracked.reference()
    }

    /// Ends the session at once, with its player's lingering sessions, and waits until
    /// Redis or the other nodes have removed it. Its
    /// seat is then free there. Like [`Tracked::end`], it skips a node that is overdue, where the seat
    /// counts as taken until that node catches up.
    ///
    /// # Errors
    /// Those of [`Tracked::end`]. The session still ends, but its seat may count as taken for a while.
    pub async fn end(self) -> Result<()> {
        self.tracked.end().await
    }

    /// The part of [`end`](Self::end) that a drop lacks, without the wait.
    #[doc(hidden)] // for the npm package
    pub fn cancel_linger(&self) {
        self.tracked.cancel_linger();
    }
}

impl<M: Serialize> Guard<M> {
    /// Replaces the session's metadata. Every server stores it, so send positions and other frequent
    /// changes as messages instead.
    ///
    /// # Errors
    /// Those of [`Roster::track`](super::Roster::track). A failed update is not retried.
    pub async fn update(&self, meta: &M) -> Result<()> {
        let meta = self.codec.encode(&self.roster, meta)?;
        self.tracked.update(meta).await
    }

    /// Like [`update`](Self::update), but never waits, for a game loop. On Redis, it queues the write
    /// and retries it until it succeeds or is replaced. The node's later calls wait for Redis' reply.
    ///
    /// # Errors
    /// Those of `update`.
    pub fn set_meta(&self, meta: &M) -> Result<()> {
        self.tracked
            .set_meta(self.codec.encode(&self.roster, meta)?)
    }
}

impl<M> fmt::Debug for Guard<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Guard").field(&self.reference()).finish()
    }
}
