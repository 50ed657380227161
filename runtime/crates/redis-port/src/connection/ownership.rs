//! The session that owns one connection's ephemeral entries.
//!
//! A client that gets no reply closes its connection and writes its entries again through another
//! node. If this node was only paused, it later finds the old commands in its socket, and would
//! write them over the newer ones. Invariant: no ephemeral write is executed once the client has
//! closed the connection or has been silent for the liveness timeout.

use std::time::Duration;

use tokio::time::Instant;

use crate::ServerState;
use crate::protocol::error::RespResult;
use crate::protocol::stream::WeakStream;
use crate::store::{ClientSession, Owner, Store, Writer};

/// Why a silent client is disconnected, for the log.
const SILENT: &str = "owns ephemeral entries and sent nothing (resp.liveness_timeout)";

/// The shortest wait for the node's uptime to catch up with the clock.
const RECHECK_INTERVAL: Duration = Duration::from_millis(20);

const LOST: &str = "must write its ephemeral entries again, because this node was declared Gone";

/// Dropping it starts the grace period of the connection's entries.
pub(crate) struct Ownership {
    store: Store,
    liveness_timeout: Duration,
    /// Opened by the first ephemeral write, with the last time at which the client was active.
    session: Option<(ClientSession, Instant)>,
    /// The node's uptime at the last check before the client was active, and at the last check.
    active_uptime: Duration,
    checked_uptime: Duration,
    pub(crate) stream: WeakStream,
}

impl Ownership {
    pub(crate) fn new(server: &ServerState) -> Self {
        Self {
            store: server.store.clone(),
            liveness_timeout: server.settings.liveness_timeout,
            session: None,
            active_uptime: Duration::ZERO,
            checked_uptime: Duration::ZERO,
            stream: WeakStream::new(),
        }
    }

    /// Writes to the local replica on behalf of the connection's session.
    pub(crate) fn write<T>(
        &mut self,
        write: impl FnOnce(&mut Writer<'_>, Owner) -> RespResult<T>,
    ) -> RespResult<T> {
        self.store.write(|store| {
            // Checked under the lock, because the wait for the lock may be what paused the node.
            let stream = self.stream.upgrade();
            if stream.is_some_and(|stream| stream.lock().is_closed_by_peer()) {
                return Err(
                    "ERR the command was not executed, because the client has closed the \
                     connection that would own the entries; wait for the reply before closing"
                        .into(),
                );
            }
            let (session, _) = *self
                .session
                .get_or_insert_with(|| (store.open_client_session(), Instant::now()));
            self.checked_uptime = store.uptime();
            if store.is_session_lost(session) {
                return Err(format!("ERR this client {LOST}; reconnect first").into());
            }
            write(store, session.owner())
        })
    }

    /// Removes the connection's entries at once.
    pub(crate) fn end(&mut self) {
        if let Some((session, _)) = self.session.take() {
            self.store.write(|store| store.end_session(session.owner()));
        }
    }

    /// Restarts the liveness timeout.
    #[inline]
    pub(crate) fn record_activity(&mut self) {
        if let Some((_, active_at)) = &mut self.session {
            *active_at = Instant::now();
            self.active_uptime = self.checked_uptime;
        }
    }

    /// When the connection counts as broken, unless the client sends something.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.session
            .map(|(_, active_at)| active_at + self.liveness_timeout)
    }

    /// Fails with the reason if the connection must be closed without executing anything more.
    #[inline]
    pub(crate) fn check(&mut self) -> Result<(), &'static str> {
        let Some((session, active_at)) = self.session else {
            return Ok(());
        };
        let (is_lost, entries) = self.store.read(|store| {
            self.checked_uptime = store.uptime();
            (
                store.is_session_lost(session),
                store.count_owned(session.owner()),
            )
        });
        if is_lost {
            return Err(LOST);
        }
        if active_at.elapsed() < self.liveness_timeout {
            return Ok(());
        }
        // Uptime leaves out this node's pauses, during which the client could not be heard.
        let silence = self.checked_uptime.saturating_sub(self.active_uptime);
        if silence < self.liveness_timeout {
            let counted = silence.min(self.liveness_timeout.saturating_sub(RECHECK_INTERVAL));
            self.session = Some((
                session,
                Instant::now().checked_sub(counted).unwrap_or(active_at),
            ));
        } else if entries == 0 {
            self.end();
        } else {
            return Err(SILENT);
        }
        Ok(())
    }
}

impl Drop for Ownership {
    fn drop(&mut self) {
        if let Some((session, _)) = self.session {
            self.store.write(|store| store.disconnect_client(session));
        }
    }
}
