//! Rosters on Redis, whose scripts decide seats and end the sessions that a kick or a login replaces.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::api::track::{LocalHash, LocalTopic, Source};
use headcount_presence::internal::{
    Blob, Eviction, Login, Mark, SessionOptions, StoredRef, TopicListing, VisitId, VisitSession,
};
use headcount_presence::{ClusterPresence, CountUpdates, Present, Result, Tracked};
use headcount_redis::RedisPresence;

use super::{RosterBackend, Visit};
use crate::guard::Connection;
use crate::login_clock::LoginClock;

pub(crate) struct RedisBackend {
    pub(super) presence: RedisPresence,
    /// It makes references unique, and orders the sessions of one visit. Redis orders logins by their arrival.
    clock: LoginClock,
}

impl RedisBackend {
    pub(super) fn new(presence: RedisPresence) -> Self {
        Self {
            presence,
            clock: LoginClock::default(),
        }
    }

    async fn log_in(
        &self,
        visit: Visit<'_>,
        meta: Bytes,
        options: SessionOptions,
        limit: Option<usize>,
        predecessor: Option<StoredRef>,
    ) -> Result<Option<(Login, Tracked)>> {
        let floor = predecessor.and_then(StoredRef::login).map(|it| it.time);
        let time = self.clock.next_time(self.presence.now(), floor);
        let login = Login { time, options };
        let names = (visit.roster.as_bytes(), visit.player.as_bytes());
        let tracked = self
            .presence
            .track_login(names, meta, login, limit, predecessor);
        Ok(tracked.await?.map(|it| (login, it)))
    }
}

impl RosterBackend for Arc<RedisBackend> {
    async fn track(
        &self,
        visit: Visit<'_>,
        meta: &[u8],
        options: SessionOptions,
    ) -> Result<(Login, Tracked)> {
        let written = self.log_in(visit, Bytes::copy_from_slice(meta), options, None, None);
        Ok(written.await?.expect("it has no limit"))
    }

    async fn take_seat(
        &self,
        visit: Visit<'_>,
        meta: Bytes,
        options: SessionOptions,
        limit: usize,
    ) -> Result<Option<(Login, Tracked)>> {
        self.log_in(visit, meta, options, Some(limit), None).await
    }

    async fn resume(
        &self,
        visit: Visit<'_>,
        previous: &VisitSession,
        options: SessionOptions,
        limit: Option<usize>,
    ) -> Result<Option<(Login, Tracked)>> {
        let value = previous.visit.encode(&previous.meta).into();
        (self.log_in(visit, value, options, limit, Some(previous.reference))).await
    }

    async fn order_login(&self, _: Visit<'_>, _: VisitId, _: StoredRef) -> Result<()> {
        Ok(())
    }

    async fn visit_sessions(&self, visit: Visit<'_>) -> Result<Vec<VisitSession>> {
        (self
            .presence
            .visit_sessions(visit.roster.as_bytes(), visit.player.as_bytes()))
        .await
    }

    async fn visit_end(&self, visit: Visit<'_>, name: &str) -> Result<Option<Eviction>> {
        (self
            .presence
            .visit_end(visit.roster.as_bytes(), visit.player.as_bytes(), name))
        .await
    }

    async fn fetch_sessions(&self, _: Duration) -> Result<()> {
        Ok(())
    }

    async fn set_info(&self, roster: &str, info: &[u8]) -> Result<()> {
        self.presence.set_roster_info(roster.as_bytes(), info).await
    }

    async fn listing(&self, roster: &str) -> Result<Option<TopicListing>> {
        self.presence.listing(roster.as_bytes()).await
    }

    async fn listings(
        &self,
        prefix: &str,
        after: Option<&[u8]>,
        size: usize,
    ) -> Result<Vec<(Bytes, TopicListing)>> {
        self.presence.listings(prefix.as_bytes(), after, size).await
    }

    async fn watch_listings(&self, prefix: &str) -> Result<CountUpdates> {
        self.presence.watch_presence_counts(prefix).await
    }

    async fn update(&self, connection: &Connection, meta: &[u8]) -> Result<()> {
        connection.tracked.update(meta).await
    }

    async fn end(&self, connection: &Connection) -> Result<()> {
        connection.tracked.end_in_place().await
    }

    async fn kick(&self, roster: &str, player: &str, reason: &str) -> Result<usize> {
        self.presence
            .kick(roster.as_bytes(), player.as_bytes(), reason)
            .await
    }

    async fn count(&self, roster: &str) -> Result<usize> {
        self.presence.count_players(roster.as_bytes()).await
    }

    async fn sessions_of(&self, roster: &str, player: &str) -> Result<Vec<Present>> {
        self.presence.presences_of(roster, player).await
    }

    async fn all_players(&self, roster: &str) -> Result<LocalTopic> {
        self.presence.local_topic(roster.as_bytes()).await
    }

    async fn followed_players(&self, roster: &str) -> Result<LocalTopic> {
        self.presence.followed_topic(roster.as_bytes()).await
    }

    async fn load_players(&self, roster: &str, players: &[Blob]) -> Result<Source> {
        let hold = self
            .presence
            .load_players(roster.as_bytes(), players.to_vec());
        Ok(Some(Arc::new(hold.await?)))
    }

    async fn marks(&self, roster: &str) -> Result<LocalHash> {
        self.presence.local_marks(roster.as_bytes()).await
    }

    async fn mark_count(&self, roster: &str) -> Result<usize> {
        self.presence.count_marks(roster.as_bytes()).await
    }

    fn now(&self) -> WallMs {
        self.presence.now()
    }

    fn max_key_bytes(&self) -> usize {
        self.presence.max_key_bytes()
    }

    /// A session's entry itself learns of its end.
    fn add_guard(&self, _: &Arc<Connection>) {}

    fn remove_guard(&self, _: &Connection) {}

    fn replace_mark(
        &self,
        roster: &str,
        player: &[u8],
        old: Option<&Bytes>,
        new: Option<Mark>,
    ) -> Result<()> {
        self.presence
            .replace_mark(roster.as_bytes(), player, old, new)
    }

    fn replica(&self) -> Option<&ClusterPresence> {
        None
    }
}
