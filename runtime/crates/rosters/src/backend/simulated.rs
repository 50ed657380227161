//! A cluster's rosters in a simulation, which records their calls, and may delay or fail them as Redis would.

use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::api::simulated_call::{SimulatedCall, fail_in_outage};
use headcount_presence::api::track::{LocalHash, LocalTopic, Source};
use headcount_presence::internal::{Blob, Login, Mark, SessionOptions, StoredRef};
use headcount_presence::{ClusterPresence, Present, Result, Tracked};

use super::cluster::ClusterBackend;
use super::{RosterBackend, Visit};
use crate::guard::Connection;

#[derive(Clone)]
pub(crate) struct SimulatedBackend {
    pub(super) backend: Arc<ClusterBackend>,
    pub(super) has_delays: bool,
}

impl SimulatedBackend {
    async fn may_fail(&self, method: &'static str, roster: &str) -> Result<()> {
        if self.has_delays {
            fail_in_outage(method, roster).await?;
        }
        Ok(())
    }
}

impl RosterBackend for SimulatedBackend {
    async fn track(
        &self,
        visit: Visit<'_>,
        meta: &[u8],
        options: SessionOptions,
    ) -> Result<(Login, Tracked)> {
        let login = self.backend.begin_login(visit, options).await?;
        let mut call = SimulatedCall::new("track", self.has_delays);
        if self.has_delays {
            call.draw_failure(true);
        }
        call.args(&[visit.roster.as_bytes(), visit.player.as_bytes(), meta]);
        Ok((
            login,
            call.run(self.backend.write_login(visit, meta, login))
                .await?,
        ))
    }

    async fn take_seat(
        &self,
        visit: Visit<'_>,
        meta: Bytes,
        options: SessionOptions,
        limit: usize,
    ) -> Result<Option<(Login, Tracked)>> {
        let login = self.backend.begin_login(visit, options).await?;
        let mut call = SimulatedCall::new("try_track", false);
        if self.has_delays {
            call.draw_failure(false);
        }
        call.args(&[visit.roster.as_bytes(), visit.player.as_bytes(), &meta]);
        call.arg(&limit);
        let seat = call
            .run(self.backend.request_seat(visit, meta, login, limit))
            .await?;
        Ok(seat.map(|tracked| (login, tracked)))
    }

    async fn order_login(&self, visit: Visit<'_>, reference: StoredRef) -> Result<()> {
        self.backend.order_login(visit, reference).await
    }

    async fn update(&self, connection: &Connection, meta: &[u8]) -> Result<()> {
        self.may_fail("update", &connection.roster).await?;
        self.backend.update(connection, meta).await
    }

    async fn end(&self, connection: &Connection) -> Result<()> {
        self.backend.end(connection).await?;
        self.may_fail("end", &connection.roster).await
    }

    async fn kick(&self, roster: &str, player: &str, reason: &str) -> Result<usize> {
        let mut call = SimulatedCall::new("kick", false);
        if self.has_delays {
            call.draw_failure(false);
        }
        call.args(&[roster.as_bytes(), player.as_bytes()]);
        if !reason.is_empty() {
            call.arg(&reason);
        }
        call.run(self.backend.kick(roster, player, reason)).await
    }

    async fn count(&self, roster: &str) -> Result<usize> {
        self.may_fail("read", roster).await?;
        self.backend.count(roster).await
    }

    async fn sessions_of(&self, roster: &str, player: &str) -> Result<Vec<Present>> {
        self.may_fail("read", roster).await?;
        self.backend.sessions_of(roster, player).await
    }

    async fn all_players(&self, roster: &str) -> Result<LocalTopic> {
        self.may_fail("read", roster).await?;
        self.backend.all_players(roster).await
    }

    async fn followed_players(&self, roster: &str) -> Result<LocalTopic> {
        self.may_fail("read", roster).await?;
        self.backend.followed_players(roster).await
    }

    async fn load_players(&self, roster: &str, players: &[Blob]) -> Result<Source> {
        self.backend.load_players(roster, players).await
    }

    async fn marks(&self, roster: &str) -> Result<LocalHash> {
        self.backend.marks(roster).await
    }

    /// A roster counts its marks when it opens a stream of offline events.
    async fn mark_count(&self, roster: &str) -> Result<usize> {
        self.may_fail("offline", roster).await?;
        self.backend.mark_count(roster).await
    }

    fn now(&self) -> WallMs {
        self.backend.now()
    }

    fn max_key_bytes(&self) -> usize {
        self.backend.max_key_bytes()
    }

    fn add_guard(&self, connection: &Arc<Connection>) {
        self.backend.add_guard(connection);
    }

    fn remove_guard(&self, connection: &Connection) {
        self.backend.remove_guard(connection);
    }

    fn replace_mark(
        &self,
        roster: &str,
        player: &[u8],
        old: Option<&Bytes>,
        new: Option<Mark>,
    ) -> Result<()> {
        self.backend.replace_mark(roster, player, old, new)
    }

    fn replica(&self) -> Option<&ClusterPresence> {
        self.backend.replica()
    }
}
