//! The guard that keeps a session in a roster.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use headcount_presence::api::track::Ending;
use headcount_presence::{DisconnectReason, PresenceRef, Result};
use serde::Serialize;

use super::logins::Connection;
use super::services::RosterServices;
use crate::json;
use crate::simulation::fail_in_outage;

/// Keeps a session in a [`Roster`](super::Roster) connected until it is dropped or its node stops. The
/// session is then away for the roster's [`reconnect_window`](super::Roster::reconnect_window).
#[must_use = "the session ends when this guard is dropped: keep it with `let _me = ..`, as \
              `let _ = ..` drops it at once"]
pub struct Guard<M> {
    connection: Arc<Connection>,
    services: Arc<RosterServices>,
    meta: PhantomData<fn(M)>,
}

impl<M> Guard<M> {
    pub(super) fn new(
        connection: Connection,
        is_seat: bool,
        services: &Arc<RosterServices>,
    ) -> Self {
        let connection = Arc::new(connection);
        services.logins.insert(Arc::clone(&connection));
        services.follow_kicks();
        // An order that has arrived during the login has not found this guard.
        let order = services.kick_order(&connection.roster, &connection.player);
        if order >= Some(connection.time) {
            (services.logins).evict(&connection, DisconnectReason::Requested);
        }
        if is_seat {
            services.check_seat(&connection);
        }
        Self {
            connection,
            services: Arc::clone(services),
            meta: PhantomData,
        }
    }

    /// The identifier of this session in lists and updates.
    pub fn reference(&self) -> PresenceRef {
        self.connection.tracked.reference()
    }

    /// Waits until something other than this guard ends the session. Close the player's connection then.
    /// Cancel safe.
    ///
    /// | reason | cause | the client should |
    /// |---|---|---|
    /// | `Requested` | [`kick`](super::Roster::kick) | not reconnect |
    /// | `Replaced` | a later login, if the roster is [`exclusive`](super::Roster::exclusive) | not reconnect |
    /// | `SeatLost` | its [seat](super::Roster::try_track) was given away while this node was Down | choose another room, or ask again later |
    /// | `NodeStopped` | this node is leaving or has stopped | reconnect to another server |
    pub async fn ended(&self) -> DisconnectReason {
        tokio::select! {
            biased;
            reason = self.connection.ended.wait() => *reason,
            () = self.services.leaving.cancelled() => DisconnectReason::NodeStopped,
        }
    }

    /// Ends the session at once, with its player's sessions that are away, and waits until Redis or the
    /// other nodes have removed it. Its seat is then free there. Like [`Tracked::end`], it skips a node
    /// that is overdue, where the seat counts as taken until that node catches up.
    ///
    /// In a cluster, it spares the sessions of a server that is Down and not yet Gone, because their
    /// guards may live. After a kick or a later login, it ends nothing.
    ///
    /// # Errors
    /// Those of [`Tracked::end`]. The session still ends, but its seat may count as taken for a while.
    ///
    /// [`Tracked::end`]: crate::Tracked::end
    pub async fn end(self) -> Result<()> {
        self.connection.tracked.end_in_place().await?;
        if self.connection.has_simulated_outages {
            fail_in_outage("end", &self.connection.roster).await?;
        }
        Ok(())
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
        self.services.logins.remove(&self.connection);
    }

    /// Like [`update`](Self::update), with the JSON of an `M`.
    #[doc(hidden)] // for the npm package
    #[allow(clippy::missing_errors_doc)]
    pub async fn update_encoded(&self, meta: &[u8]) -> Result<()> {
        self.connection.tracked.update(meta).await
    }
}

impl<M: Serialize> Guard<M> {
    /// Replaces the session's metadata. Every server stores it, so send positions and other frequent
    /// changes as messages instead.
    ///
    /// # Errors
    /// Those of [`Roster::track`](super::Roster::track), and [`Error::Closed`](crate::Error::Closed) after
    /// a kick, a later login or the loss of its seat has ended the session. A failed update is not retried.
    pub async fn update(&self, meta: &M) -> Result<()> {
        let meta = json::encode(meta)?;
        if self.connection.has_simulated_outages {
            fail_in_outage("update", &self.connection.roster).await?;
        }
        self.connection.tracked.update(meta).await
    }

    /// Like [`update`](Self::update), but never waits, for a game loop. On Redis, it queues the write
    /// and retries it until it succeeds or is replaced. The node's later calls wait for Redis' reply.
    ///
    /// # Errors
    /// Those of `update`.
    pub fn set_meta(&self, meta: &M) -> Result<()> {
        let meta = json::encode(meta)?;
        self.connection.tracked.set_meta(meta)
    }
}

impl<M> Drop for Guard<M> {
    fn drop(&mut self) {
        self.release(true);
        if self.connection.is_exclusive {
            self.services.remove_exclusive(&self.connection.roster);
        }
    }
}

impl<M> fmt::Debug for Guard<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Guard").field(&self.reference()).finish()
    }
}
