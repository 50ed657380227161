//! Rosters in a cluster. The leader decides seats, and each node ends its own `guards`: for `kicks`, for the
//! `successors` of a login or a resume, and for `lost_seats`. It also removes `obsolete_info`, and runs
//! `info_repair`. A task starts with the first call that needs it.

mod guards;
mod info_repair;
mod kicks;
mod lost_seats;
mod obsolete_info;
mod successors;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::api::track::{LocalHash, LocalTopic, Source};
use headcount_presence::internal::{
    Blob, Eviction, KickOrder, Login, LoginTime, Mark, OrderTarget, SessionOptions, StoredRef,
    TopicListing, VisitId, VisitSession, marks_key,
};
use headcount_presence::{
    ClusterPresence, CountUpdates, DisconnectReason, Error, Presence as _, Present, Result,
    Tracked, Tracking as _,
};

use self::guards::Guards;
use self::info_repair::InfoCopies;
use self::successors::WatchedRosters;
use super::{RosterBackend, Visit};
use crate::guard::Connection;
use crate::login_clock::LoginClock;
use crate::resumption::refusal;
use crate::tasks::Tasks;

pub(crate) struct ClusterBackend {
    /// Its calls do not wait until the node is ready. It serves the tasks, and writes that have had their turn.
    pub(super) presence: ClusterPresence,
    /// The application's handle, whose calls do.
    waiting: ClusterPresence,
    tasks: Tasks,
    clock: LoginClock,
    guards: Guards,
    watched: WatchedRosters,
    info_copies: InfoCopies,
    kicks_task: OnceLock<()>,
    lost_seats_task: OnceLock<()>,
    info_tasks: OnceLock<()>,
}

impl ClusterBackend {
    pub(super) fn new(presence: ClusterPresence, tasks: Tasks) -> Self {
        Self {
            presence: presence.before_ready(),
            waiting: presence,
            tasks,
            clock: LoginClock::default(),
            guards: Guards::default(),
            watched: WatchedRosters::default(),
            info_copies: InfoCopies::default(),
            kicks_task: OnceLock::new(),
            lost_seats_task: OnceLock::new(),
            info_tasks: OnceLock::new(),
        }
    }

    pub(super) async fn begin_login(
        &self,
        visit: Visit<'_>,
        options: SessionOptions,
    ) -> Result<Login> {
        if options.is_exclusive || options.lingers {
            // A node's first query builds the index, in which the guard finds its player's sessions.
            Box::pin(self.presence.count_players(visit.roster.as_bytes())).await?;
        }
        self.discard_obsolete_info(visit.roster.as_bytes());
        let list = || {
            self.topic(visit.roster)
                .sessions_of(visit.player.as_bytes())
        };
        let listed = options.is_exclusive.then(list).unwrap_or_default();
        let time = self.time_after(visit.roster, visit.player, &listed);
        Ok(Login { time, options })
    }

    pub(super) fn write_login(
        &self,
        visit: Visit<'_>,
        meta: &[u8],
        login: Login,
    ) -> impl Future<Output = Result<Tracked>> {
        (self.presence).track_login(
            visit.roster.as_bytes(),
            visit.player.as_bytes(),
            meta,
            login,
        )
    }

    pub(super) async fn request_seat(
        self: &Arc<Self>,
        visit: Visit<'_>,
        meta: Bytes,
        login: Login,
        limit: usize,
    ) -> Result<Option<Tracked>> {
        self.follow_lost_seats();
        let (roster, player) = (visit.roster.as_bytes(), visit.player.as_bytes());
        let seat = self.presence.take_seat(roster, player, meta, limit, login);
        (self.tasks.stopped.run_until_cancelled(seat).await).unwrap_or(Err(Error::Closed))
    }

    async fn write_successor(
        self: &Arc<Self>,
        visit: Visit<'_>,
        previous: &VisitSession,
        options: SessionOptions,
        limit: Option<usize>,
    ) -> Result<(Login, Tracked)> {
        let (roster, player) = (visit.roster.as_bytes(), visit.player.as_bytes());
        if let Some(end) = self.ordered_end((roster, player), previous.visit, true) {
            return Err(end.refusal());
        }
        if options.is_exclusive && self.has_later_visit(visit, previous) {
            return Err(refusal(DisconnectReason::Replaced));
        }
        let listed = self.topic(visit.roster).sessions_of(player);
        let time = self.time_after(visit.roster, visit.player, &listed);
        let (login, value) = (
            Login { time, options },
            previous.visit.encode(&previous.meta),
        );
        let tracked = match limit {
            Some(limit) => (self.request_seat(visit, value.into(), login, limit).await?)
                .ok_or_else(|| refusal(DisconnectReason::SeatLost))?,
            None => self.write_login(visit, &value, login).await?,
        };
        Ok((login, tracked))
    }

    /// Makes sure that this node removes and repairs info.
    fn maintain_info(self: &Arc<Self>) {
        self.info_tasks.get_or_init(|| {
            self.tasks.spawn(Arc::clone(self).remove_obsolete_info());
            self.tasks.spawn(Arc::clone(self).repair_info());
        });
    }

    /// A new login time, which is later than the player's kick order and than these sessions.
    fn time_after(&self, roster: &str, player: &str, sessions: &[Present]) -> LoginTime {
        let logins = sessions
            .iter()
            .filter_map(|it| it.reference.stored().login());
        let order = self
            .presence
            .kick_order(roster.as_bytes(), player.as_bytes());
        let floor = logins.map(|it| it.time).max().max(order.map(|it| it.time));
        self.clock.next_time(self.presence.shared().now(), floor)
    }

    fn topic(&self, roster: &str) -> LocalTopic {
        LocalTopic {
            presence: self.presence.clone(),
            topic: Bytes::copy_from_slice(roster.as_bytes()),
            source: None,
        }
    }

    fn hash(&self, key: Bytes) -> LocalHash {
        LocalHash {
            presence: self.presence.clone(),
            key,
            source: None,
        }
    }
}

impl RosterBackend for Arc<ClusterBackend> {
    async fn track(
        &self,
        visit: Visit<'_>,
        meta: &[u8],
        options: SessionOptions,
    ) -> Result<(Login, Tracked)> {
        let login = self.begin_login(visit, options).await?;
        Ok((login, self.write_login(visit, meta, login).await?))
    }

    async fn take_seat(
        &self,
        visit: Visit<'_>,
        meta: Bytes,
        options: SessionOptions,
        limit: usize,
    ) -> Result<Option<(Login, Tracked)>> {
        let login = self.begin_login(visit, options).await?;
        let seat = Box::pin(self.request_seat(visit, meta, login, limit)).await?;
        Ok(seat.map(|tracked| (login, tracked)))
    }

    async fn resume(
        &self,
        visit: Visit<'_>,
        previous: &VisitSession,
        options: SessionOptions,
        limit: Option<usize>,
    ) -> Result<Option<(Login, Tracked)>> {
        Box::pin(self.write_successor(visit, previous, options, limit))
            .await
            .map(Some)
    }

    async fn order_login(&self, visit: Visit<'_>, id: VisitId, reference: StoredRef) -> Result<()> {
        let names = (visit.roster.as_bytes(), visit.player.as_bytes());
        self.replace_earlier_sessions(names, id, reference)?;
        self.presence.shared().wait_for_replication().await;
        Ok(())
    }

    async fn visit_sessions(&self, visit: Visit<'_>) -> Result<Vec<VisitSession>> {
        let (roster, player) = (visit.roster.as_bytes(), visit.player.as_bytes());
        // It builds the index.
        self.presence.count_players(roster).await?;
        Ok(self.presence.visit_sessions(roster, player))
    }

    async fn visit_end(&self, _: Visit<'_>, name: &str) -> Result<Option<Eviction>> {
        Ok((self.presence.end_order(OrderTarget::Visit(name))).map(|it| it.cause))
    }

    async fn fetch_sessions(&self, window: Duration) -> Result<()> {
        self.presence.fetch_sessions(window).await
    }

    async fn set_info(&self, roster: &str, info: &[u8]) -> Result<()> {
        self.maintain_info();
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
        let sessions = self.presence.presences_of(roster, player).await?;
        let order = KickOrder {
            time: self.time_after(roster, player, &sessions),
            reason: Bytes::copy_from_slice(reason.as_bytes()),
        };
        // Some node must remove the order when it has expired.
        self.follow_kicks();
        let (roster, player) = (roster.as_bytes(), player.as_bytes());
        self.presence
            .kick(roster, player, &order, &sessions)
            .await?;
        self.execute_order(roster, player, &order);
        Ok(sessions.len())
    }

    async fn count(&self, roster: &str) -> Result<usize> {
        Ok(self.waiting.presence_count(roster).await?.players)
    }

    async fn sessions_of(&self, roster: &str, player: &str) -> Result<Vec<Present>> {
        self.waiting.presences_of(roster, player).await
    }

    async fn all_players(&self, roster: &str) -> Result<LocalTopic> {
        Ok(LocalTopic {
            presence: self.waiting.clone(),
            ..self.topic(roster)
        })
    }

    async fn followed_players(&self, roster: &str) -> Result<LocalTopic> {
        self.all_players(roster).await
    }

    async fn load_players(&self, _: &str, _: &[Blob]) -> Result<Source> {
        Ok(None)
    }

    async fn marks(&self, roster: &str) -> Result<LocalHash> {
        Ok(self.hash(marks_key(roster.as_bytes())))
    }

    async fn mark_count(&self, roster: &str) -> Result<usize> {
        self.presence.hlen(marks_key(roster.as_bytes())).await
    }

    fn now(&self) -> WallMs {
        self.presence.shared().now()
    }

    fn max_key_bytes(&self) -> usize {
        (self.presence.shared()).read(|state, _| state.limits().max_key_bytes)
    }

    fn add_guard(&self, connection: &Arc<Connection>) {
        self.guards.insert(Arc::clone(connection));
        self.follow_kicks();
        self.maintain_info();
        // An order that has arrived during the login has not found this guard.
        let (names, can_be_replaced) = (connection.names(), connection.can_be_replaced());
        let session = OrderTarget::Session(connection.reference());
        let order = || can_be_replaced.then(|| self.presence.end_order(session))?;
        let end = self.ordered_end(names, connection.visit(), can_be_replaced);
        if let Some(end) = end.or_else(|| order().map(|it| it.cause)) {
            self.evict(connection, end);
        }
        if connection.seat_limit.is_some() {
            self.check_seat(connection);
        }
        if can_be_replaced {
            self.watch_successors(&connection.roster, &connection.player);
        }
    }

    fn remove_guard(&self, connection: &Connection) {
        self.guards.remove(connection);
        if connection.can_be_replaced() {
            self.unwatch_successors(&connection.roster);
        }
    }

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
        Some(&self.waiting)
    }
}
