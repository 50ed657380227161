//! What rosters need of a backend: the steps that store sessions, and those that must be atomic.
//!
//! A `cluster` has a local replica, and its nodes agree through login times. On `redis`, a script decides. A
//! `simulated` backend decorates a cluster's with the delays and failures of Redis, and records its calls.

mod cluster;
#[cfg(feature = "redis")]
mod redis;
mod simulated;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::api::track::{LocalHash, LocalTopic, Source};
use headcount_presence::internal::{
    Blob, Eviction, Login, Mark, SessionOptions, StoredRef, TopicListing, VisitId, VisitSession,
};
use headcount_presence::{ClusterPresence, CountUpdates, Presence, Present, Result, Tracked};

use self::cluster::ClusterBackend;
#[cfg(feature = "redis")]
use self::redis::RedisBackend;
use self::simulated::SimulatedBackend;
use crate::guard::Connection;
use crate::tasks::Tasks;

/// The login of one player to one roster.
#[derive(Clone, Copy)]
pub(crate) struct Visit<'a> {
    pub(crate) roster: &'a str,
    pub(crate) player: &'a str,
}

/// Defines the trait, and the same methods on [`Backend`]. The futures for Redis and for simulations are
/// boxed, so that a cluster's stay small.
macro_rules! backend {
    (
        async { $($(#[$async_doc:meta])* fn $async_name:ident($($async_arg:ident: $async_type:ty),*) -> $async_result:ty;)* }
        sync { $($(#[$doc:meta])* fn $name:ident($($arg:ident: $type:ty),*) -> $result:ty;)* }
    ) => {
        trait RosterBackend {
            $($(#[$async_doc])* async fn $async_name(&self, $($async_arg: $async_type),*) -> $async_result;)*
            $($(#[$doc])* fn $name(&self, $($arg: $type),*) -> $result;)*
        }

        impl Backend {
            $(pub(crate) async fn $async_name(&self, $($async_arg: $async_type),*) -> $async_result {
                match self {
                    Self::Cluster(it) => it.$async_name($($async_arg),*).await,
                    #[cfg(feature = "redis")]
                    Self::Redis(it) => Box::pin(it.$async_name($($async_arg),*)).await,
                    Self::Simulated(it) => Box::pin(it.$async_name($($async_arg),*)).await,
                }
            })*

            $(pub(crate) fn $name(&self, $($arg: $type),*) -> $result {
                match self {
                    Self::Cluster(it) => it.$name($($arg),*),
                    #[cfg(feature = "redis")]
                    Self::Redis(it) => it.$name($($arg),*),
                    Self::Simulated(it) => it.$name($($arg),*),
                }
            })*
        }
    };
}

backend! {
    async {
        /// Writes a session.
        fn track(visit: Visit<'_>, meta: &[u8], options: SessionOptions) -> Result<(Login, Tracked)>;
        /// The same, unless the roster has `limit` other players.
        fn take_seat(visit: Visit<'_>, meta: Bytes, options: SessionOptions, limit: usize) -> Result<Option<(Login, Tracked)>>;
        /// Writes the successor of a session, unless that is no longer there.
        fn resume(visit: Visit<'_>, previous: &VisitSession, options: SessionOptions, limit: Option<usize>) -> Result<Option<(Login, Tracked)>>;
        /// Makes an exclusive or resumed session replace the earlier ones, and waits until a later one would replace it.
        fn order_login(visit: Visit<'_>, id: VisitId, reference: StoredRef) -> Result<()>;
        fn visit_sessions(visit: Visit<'_>) -> Result<Vec<VisitSession>>;
        /// The kick or the login that has ended the visit with this name.
        fn visit_end(visit: Visit<'_>, name: &str) -> Result<Option<Eviction>>;
        /// Waits for what other servers have written. Fails if one may have a session that this one lacks.
        fn fetch_sessions(window: Duration) -> Result<()>;
        fn set_info(roster: &str, info: &[u8]) -> Result<()>;
        fn listing(roster: &str) -> Result<Option<TopicListing>>;
        /// Up to `size` occupied rosters, in byte order.
        fn listings(prefix: &str, after: Option<&[u8]>, size: usize) -> Result<Vec<(Bytes, TopicListing)>>;
        fn watch_listings(prefix: &str) -> Result<CountUpdates>;
        fn update(connection: &Connection, meta: &[u8]) -> Result<()>;
        fn end(connection: &Connection) -> Result<()>;
        /// Returns the number of sessions that it has ended.
        fn kick(roster: &str, player: &str, reason: &str) -> Result<usize>;
        fn count(roster: &str) -> Result<usize>;
        fn sessions_of(roster: &str, player: &str) -> Result<Vec<Present>>;
        /// Where this process can read all players.
        fn all_players(roster: &str) -> Result<LocalTopic>;
        /// Where its followers can read theirs.
        fn followed_players(roster: &str) -> Result<LocalTopic>;
        /// Waits until these players are there, for as long as the result is kept.
        fn load_players(roster: &str, players: &[Blob]) -> Result<Source>;
        /// Where it can read the marks. A copy of Redis catches up first, and so does that of the players.
        fn marks(roster: &str) -> Result<LocalHash>;
        fn mark_count(roster: &str) -> Result<usize>;
    }
    sync {
        /// The time of the cluster or of Redis.
        fn now() -> WallMs;
        fn max_key_bytes() -> usize;
        /// From now on, a kick, a later login, a resume or the loss of its seat reaches this session's guard.
        fn add_guard(connection: &Arc<Connection>) -> ();
        fn remove_guard(connection: &Connection) -> ();
        /// Writes or removes a player's mark, unless it no longer has the value `old`.
        fn replace_mark(roster: &str, player: &[u8], old: Option<&Bytes>, new: Option<Mark>) -> Result<()>;
        /// The local replica, which can be behind the others or cut off from them.
        fn replica() -> Option<&ClusterPresence>;
    }
}

#[derive(Clone)]
pub(crate) enum Backend {
    Cluster(Arc<ClusterBackend>),
    #[cfg(feature = "redis")]
    Redis(Arc<RedisBackend>),
    Simulated(SimulatedBackend),
}

/// Evaluates an expression with the backend's handle for ordinary commands, which is never simulated.
macro_rules! with_data {
    ($backend:expr, |$data:ident| $command:expr) => {
        match $backend {
            Backend::Cluster(backend) | Backend::Simulated(SimulatedBackend { backend, .. }) => {
                let $data = &backend.presence;
                $command.await
            }
            #[cfg(feature = "redis")]
            Backend::Redis(backend) => {
                let $data = &backend.presence;
                Box::pin($command).await
            }
        }
    };
}

impl Backend {
    pub(crate) fn cluster(presence: ClusterPresence, tasks: Tasks) -> Self {
        Self::Cluster(Arc::new(ClusterBackend::new(presence, tasks)))
    }

    #[cfg(feature = "redis")]
    pub(crate) fn redis(presence: headcount_redis::RedisPresence) -> Self {
        Self::Redis(Arc::new(RedisBackend::new(presence)))
    }

    /// A simulation has no Redis.
    pub(crate) fn simulated(&self, has_delays: bool) -> Self {
        match self {
            Self::Cluster(backend) | Self::Simulated(SimulatedBackend { backend, .. }) => {
                Self::Simulated(SimulatedBackend {
                    backend: Arc::clone(backend),
                    has_delays,
                })
            }
            #[cfg(feature = "redis")]
            Self::Redis(_) => self.clone(),
        }
    }

    pub(crate) fn is_simulated(&self) -> bool {
        matches!(self, Self::Simulated(_))
    }

    /// Whether a player that this node does not list is probably offline.
    pub(crate) fn can_judge_absence(&self) -> bool {
        self.replica()
            .is_none_or(ClusterPresence::can_judge_absence)
    }

    pub(crate) async fn lease_holder(&self, key: &str) -> Result<Option<Bytes>> {
        with_data!(self, |data| data.get(key))
    }

    pub(crate) async fn acquire_lease(
        &self,
        key: &str,
        holder: &str,
        time: Duration,
    ) -> Result<bool> {
        with_data!(self, |data| data.set_nx_ex(
            key,
            holder,
            time.as_secs().cast_signed()
        ))
    }

    pub(crate) async fn renew_lease(
        &self,
        key: &str,
        holder: &str,
        time: Duration,
    ) -> Result<bool> {
        let (holder, seconds) = (holder.as_bytes(), time.as_secs().cast_signed());
        with_data!(self, |data| data.compare_and_set_ex(
            key,
            Some(holder),
            holder,
            seconds
        ))
    }

    pub(crate) async fn release_lease(&self, key: &str, holder: &str) -> Result<bool> {
        with_data!(self, |data| data.compare_and_set(
            key,
            Some(holder.as_bytes()),
            None
        ))
    }
}
