//! The guard that keeps a session in a roster.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use headcount_presence::api::json;
use headcount_presence::api::track::Ending;
use headcount_presence::internal::{Blob, Eviction, LoginTime, VisitId};
use headcount_presence::{DisconnectReason, PresenceRef, Result, Tracked};
use serde::Serialize;
use tokio::sync::SetOnce;

use super::backend::Backend;
use super::services::RosterServices;

/// Keeps a session in a [`Roster`](super::Roster) connected until it is dropped or its node stops. The
/// session is then away for the roster's [`reconnect_window`](super::Roster::reconnect_window).
#[must_use = "the session ends when this guard is dropped: keep it with `let _me = ..`, as \
              `let _ = ..` drops it at once"]
pub struct Guard<M> {
    connection: Arc<Connection>,
    backend: Backend,
    services: Arc<RosterServices>,
    is_released: AtomicBool,
    meta: PhantomData<fn(M)>,
}

/// The session behind a guard.
pub(crate) struct Connection {
    pub(crate) tracked: Tracked,
    pub(crate) roster: Arc<str>,
    pub(crate) player: Blob,
    pub(crate) time: LoginTime,
    pub(crate) is_exclusive: bool,
    pub(crate) seat_limit: Option<u32>,
    /// The visit that it has resumed, unless it is a login.
    pub(crate) resumed: Option<Box<VisitId>>,
    /// Set if one of the node's tasks has ended it.
    pub(crate) ended: SetOnce<Eviction>,
}

impl Connection {
    pub(crate) fn visit(&self) -> VisitId {
        let own = VisitId(self.tracked.reference().stored());
        self.resumed.as_deref().copied().unwrap_or(own)
    }

    /// What its session stores for this metadata.
    fn value<'a>(&self, meta: &'a [u8]) -> Cow<'a, [u8]> {
        (self.resumed.as_ref()).map_or(Cow::Borrowed(meta), |it| it.encode(meta).into())
    }
}

impl<M> Guard<M> {
    pub(crate) fn new(
        connection: Connection,
        backend: &Backend,
        services: &Arc<RosterServices>,
    ) -> Self {
        let connection = Arc::new(connection);
        backend.add_guard(&connection);
        Self {
            connection,
            backend: backend.clone(),
            services: Arc::clone(services),
            is_released: AtomicBool::new(false),
            meta: PhantomData,
        }
    }

    /// The identifier of this session in lists and updates.
    pub fn reference(&self) -> PresenceRef {
        self.connection.tracked.reference()
    }

    /// The text with which this session's client can [`resume`](super::Roster::resume) it. It has at most 42
    /// letters and digits, stays the same through resumes, and reveals neither a server nor a time.
    ///
    /// It is no credential, so authenticate the player all the same.
    pub fn token(&self) -> String {
        self.connection.visit().token(self.connection.seat_limit)
    }

    /// Waits until something other than this guard ends the session. Close the player's connection then.
    /// Cancel safe.
    ///
    /// | reason | cause | the client should |
    /// |---|---|---|
    /// | `Requested` | [`kick`](super::Roster::kick), which may have a [reason](Self::kick_reason) | not reconnect |
    /// | `Replaced` | a later login, if the roster is [`exclusive`](super::Roster::exclusive) | not reconnect |
    /// | `Resumed` | another connection has [resumed](super::Roster::resume) the session | not reconnect |
    /// | `SeatLost` | its [seat](super::Roster::try_track) was given away while this node was Down or cut off from Redis | choose another room, or ask again later |
    /// | `NodeStopped` | this node is leaving or has stopped | reconnect to another server |
    pub async fn ended(&self) -> DisconnectReason {
        tokio::select! {
            biased;
            eviction = self.eviction().wait() => eviction.reason,
            () = self.services.leaving.cancelled() => DisconnectReason::NodeStopped,
        }
    }

    /// The text of the [kick](super::Roster::kick_with_reason) that has ended the session, if it had one.
    pub fn kick_reason(&self) -> Option<&str> {
        self.eviction().get()?.kick_reason.as_deref()
    }

    pub(crate) fn eviction(&self) -> &SetOnce<Eviction> {
        let Connection { tracked, ended, .. } = &*self.connection;
        tracked.eviction().unwrap_or(ended)
    }

    /// Ends the session at once, with its player's sessions that are away, and waits until Redis or the
    /// other nodes have removed it. Its seat is then free there. Like [`Tracked::end`], it skips a node
    /// that is overdue, where the seat counts as taken until that node catches up.
    ///
    /// In a cluster, it spares other devices' sessions on a server that is Down and not yet Gone, because
    /// their guards may live. After a kick, a later login or a resume, it ends nothing.
    ///
    /// # Errors
    /// Those of [`Tracked::end`]. The session still ends, but its seat may count as taken for a while.
    ///
    /// [`Tracked::end`]: headcount_presence::Tracked::end
    pub async fn end(self) -> Result<()> {
        self.backend.end(&self.connection).await
    }

    /// Does what a drop does, or unless `may_linger` what [`end`](Self::end) does, without waiting.
    #[doc(hidden)] // for the npm package
    pub fn release(&self, may_linger: bool) {
        self.connection.tracked.finish(if !may_linger {
            Ending::Ended
        } else if self.services.leaving.is_cancelled() {
            Ending::NodeLeft
        } else {
            Ending::Dropped
        });
        if !self.is_released.swap(true, Ordering::Relaxed) {
            self.backend.remove_guard(&self.connection);
        }
    }

    /// Like [`update`](Self::update), with the JSON of an `M`.
    #[doc(hidden)] // for the npm package
    #[allow(clippy::missing_errors_doc)]
    pub async fn update_encoded(&self, meta: &[u8]) -> Result<()> {
        let value = self.connection.value(meta);
        self.backend.update(&self.connection, &value).await
    }
}

impl<M: Serialize> Guard<M> {
    /// Replaces the session's metadata. Every server stores it, so send positions and other frequent
    /// changes as messages instead.
    ///
    /// # Errors
    /// Those of [`Roster::track`](super::Roster::track), and [`Error::Closed`](headcount_presence::Error::Closed) after
    /// a kick, a later login, a resume or the loss of its seat has ended the session. A failed update is not retried.
    pub async fn update(&self, meta: &M) -> Result<()> {
        let meta = json::encode(meta)?;
        self.update_encoded(&meta).await
    }

    /// Like [`update`](Self::update), but never waits, for a game loop. On Redis, it queues the write
    /// and retries it until it succeeds or is replaced. The node's later calls wait for Redis' reply.
    ///
    /// # Errors
    /// Those of `update`.
    pub fn set_meta(&self, meta: &M) -> Result<()> {
        let meta = json::encode(meta)?;
        self.connection
            .tracked
            .set_meta(&*self.connection.value(&meta))
    }
}

impl<M> Drop for Guard<M> {
    fn drop(&mut self) {
        self.release(true);
    }
}

impl<M> fmt::Debug for Guard<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Guard").field(&self.reference()).finish()
    }
}
