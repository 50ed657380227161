//! A cluster's rosters in a simulation, which records their calls, and may delay or fail them as Redis would.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::api::simulated_call::{SimulatedCall, fail_in_outage};
use headcount_presence::api::track::{LocalHash, LocalTopic, Source};
use headcount_presence::internal::{
    Blob, Eviction, Login, Mark, SessionOptions, StoredRef, TopicListing, VisitId, VisitSession,
};
use headcount_presence::{ClusterPresence, CountUpdates, Present, Result, Tracked};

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

    async fn resume(
        &self,
        visit: Visit<'_>,
        previous: &VisitSession,
        options: SessionOptions,
        limit: Option<usize>,
    ) -> Result<Option<(Login, Tracked)>> {
        let mut written = self.backend.resume(visit, previous, options, limit).await?;
        if let Some((_, tracked)) = &mut written {
            tracked.record_changes();
        }
        Ok(written)
    }

    async fn order_login(&self, visit: Visit<'_>, id: VisitId, reference: StoredRef) -> Result<()> {
        self.backend.order_login(visit, id, reference).await
    }

    async fn visit_sessions(&self, visit: Visit<'_>) -> Result<Vec<VisitSession>> {
        self.may_fail("resume", visit.roster).await?;
        self.backend.visit_sessions(visit).await
    }

    async fn visit_end(&self, visit: Visit<'_>, name: &str) -> Result<Option<Eviction>> {
        self.backend.visit_end(visit, name).await
    }

    async fn fetch_sessions(&self, window: Duration) -> Result<()> {
        self.backend.fetch_sessions(window).await
    }

    async fn set_info(&self, roster: &str, info: &[u8]) -> Result<()> {
        let mut call = SimulatedCall::new("set_info", false);
        if self.has_delays {
            call.draw_failure(false);
        }
        call.args(&[roster.as_bytes(), info]);
        call.run(self.backend.set_info(roster, info)).await
    }

    async fn listing(&self, roster: &str) -> Result<Option<TopicListing>> {
        self.may_fail("read", roster).await?;
        self.backend.listing(roster).await
    }

    async fn listings(
        &self,
        prefix: &str,
        after: Option<&[u8]>,
        size: usize,
    ) -> Result<Vec<(Bytes, TopicListing)>> {
        self.may_fail("read", prefix).await?;
        self.backend.listings(prefix, after, size).await
    }

    async fn watch_listings(&self, prefix: &str) -> Result<CountUpdates> {
        self.may_fail("read", prefix).await?;
        self.backend.watch_listings(prefix).await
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
