//! A presence handle of any backend, without generics.

use std::time::Duration;

use bytes::Bytes;
use headcount_presence::api::handle::HasHandle as _;
use headcount_presence::api::simulated_call::SimulatedCall;
use headcount_presence::{
    Ack, Arg, Args, ClusterPresence, CountUpdates, LocalPresence, Presence, PresenceCount,
    PresenceDiffs, PresencePage, Presences, Present, Result, Subscription, Tracked, Tracking, Ttl,
    Values,
};
#[cfg(feature = "redis")]
use headcount_redis::RedisPresence;

use crate::simulation;

/// A handle to the data, pub/sub and presence tracking of any backend, from
/// [`AnyNode::presence`](crate::AnyNode::presence) or by `From`. Clones are cheap.
///
/// It implements [`Presence`], and has the methods of [`Tracking`] as its own.
///
/// ```
/// use headcount::{AnyPresence, LocalPresence, Presence};
///
/// async fn join(presence: &AnyPresence, name: &str) -> Result<headcount::Tracked, headcount::Error> {
///     presence.incr("visits").await?;
///     presence.track("lobby", name, "").await
/// }
///
/// let presence = AnyPresence::from(LocalPresence::new());
/// let _alice = headcount::block_on(join(&presence, "alice"))?;
/// # Ok::<(), headcount::Error>(())
/// ```
///
/// # Presence queries on Redis
/// | query | cost | sees |
/// |---|---|---|
/// | `presences_of` | One round trip, for that player's sessions. | every node's completed writes |
/// | `presences`, `presence_count`, `presence_page` | Each reads the whole topic. A process's concurrent queries of one topic share their reads. | the same |
/// | `watch_presences` | The first one loads the topic. The process then keeps a copy, and receives only its changes. | its node's completed calls of `track`, and other changes shortly afterwards |
/// | `presence_counts`, `watch_presence_counts` | The first call for a prefix reads those counts, with one round trip for each 1,000 topics. The process then keeps a copy of them. | the same |
///
/// A copy is kept while it has a stream, and for 30 s after a query. While Redis is unreachable,
/// queries fail and streams are silent. The process then reads its copies again, and streams report
/// what has changed.
#[derive(Debug, Clone)]
pub struct AnyPresence(Backend);

#[derive(Debug, Clone)]
enum Backend {
    Replica(ClusterPresence),
    #[cfg(feature = "redis")]
    Redis(RedisPresence),
    /// A replica in a simulation, which records the calls and may delay them.
    Simulated {
        presence: ClusterPresence,
        has_delays: bool,
    },
}

/// Defines methods that call those of the same name on the backend. The futures for Redis and for
/// simulations are boxed, so that a replica's stays small.
macro_rules! delegate {
    (
        may_be_delayed: $may_be_delayed:literal;
        $($(#[$doc:meta])* $visibility:vis fn $name:ident($($arg:ident: $type:ty),*) -> $reply:ty;)*
    ) => {$(
        $(#[$doc])*
        $visibility async fn $name(&self, $($arg: $type),*) -> Result<$reply> {
            match &self.0 {
                Backend::Replica(presence) => presence.$name($($arg),*).await,
                #[cfg(feature = "redis")]
                Backend::Redis(presence) => Box::pin(presence.$name($($arg),*)).await,
                Backend::Simulated { presence, has_delays } => Box::pin(async move {
                    let mut call = SimulatedCall::new(stringify!($name), $may_be_delayed && *has_delays);
                    if *has_delays {
                        call.draw_failure($may_be_delayed);
                    }
                    $(record_argument!(call, $arg, $arg);)*
                    call.run(presence.$name($($arg),*)).await
                }).await,
            }
        }
    )*};
}

/// Adds an argument to the record of a call. Its name tells its type, which a macro cannot see.
macro_rules! record_argument {
    ($call:ident, keys, $arg:ident) => {
        $call.args(&$arg)
    };
    ($call:ident, members, $arg:ident) => {
        $call.args(&$arg)
    };
    ($call:ident, fields, $arg:ident) => {
        $call.args(&$arg)
    };
    ($call:ident, values, $arg:ident) => {
        $call.args(&$arg)
    };
    ($call:ident, pairs, $arg:ident) => {
        $call.pairs($arg)
    };
    ($call:ident, timeout, $arg:ident) => {
        $call.duration($arg)
    };
    ($call:ident, after, $arg:ident) => {
        $call.optional($arg)
    };
    ($call:ident, filter, $arg:ident) => {
        $call.optional($arg)
    };
    ($call:ident, expected, $arg:ident) => {
        $call.optional($arg)
    };
    ($call:ident, replacement, $arg:ident) => {
        $call.optional($arg)
    };
    ($call:ident, $other:ident, $arg:ident) => {
        $call.arg(&$arg)
    };
}

/// Defines methods that return another handle of the same backend.
macro_rules! derive_handles {
    ($(fn $name:ident($($arg:ident: $type:ty),*);)*) => {$(
        fn $name(&self, $($arg: $type),*) -> Self {
            Self(match &self.0 {
                Backend::Replica(presence) => Backend::Replica(presence.$name($($arg),*)),
                #[cfg(feature = "redis")]
                Backend::Redis(presence) => Backend::Redis(presence.$name($($arg),*)),
                &Backend::Simulated { ref presence, has_delays } => Backend::Simulated {
                    presence: presence.$name($($arg),*),
                    has_delays,
                },
            })
        }
    )*};
}

/// On Redis, these can also fail with [`Error::Backend`](crate::Error::Backend).
#[allow(clippy::missing_errors_doc)] // those of `Tracking`
impl AnyPresence {
    delegate! {
        may_be_delayed: true;
        /// Like [`Tracking::track`].
        pub fn track(topic: impl Arg, key: impl Arg, meta: impl Arg) -> Tracked;
        /// Like [`Tracking::presences`].
        pub fn presences(topic: impl Arg) -> Presences;
        /// Like [`Tracking::watch_presences`].
        pub fn watch_presences(topic: impl Arg) -> PresenceDiffs;
        /// Like [`Tracking::presence_count`]. On Redis, it reads the whole topic.
        pub fn presence_count(topic: impl Arg) -> PresenceCount;
        /// Like [`Tracking::presences_of`].
        pub fn presences_of(topic: impl Arg, key: impl Arg) -> Vec<Present>;
        /// Like [`Tracking::presence_page`]. On Redis, it reads the whole topic.
        pub fn presence_page(topic: impl Arg, after: Option<&[u8]>, size: usize) -> PresencePage;
        /// Like [`Tracking::presence_counts`].
        pub fn presence_counts(prefix: impl Arg) -> Vec<PresenceCount>;
        /// Like [`Tracking::watch_presence_counts`].
        pub fn watch_presence_counts(prefix: impl Arg) -> CountUpdates;
    }

    /// Like [`Tracking::topics_of`]. It always fails on Redis.
    pub async fn topics_of(&self, key: impl Arg) -> Result<Vec<Bytes>> {
        self.indexed()?.topics_of(key).await
    }

    /// Publishes messages to their topics in order, on Redis in one round trip. Returns the result of
    /// each.
    pub(crate) async fn publish_all(&self, messages: &[(Bytes, Bytes)]) -> Vec<Result<usize>> {
        match &self.0 {
            Backend::Replica(_) | Backend::Simulated { .. } => {
                let mut counts = Vec::new();
                for (topic, message) in messages {
                    counts.push(self.publish(topic, message).await);
                }
                counts
            }
            #[cfg(feature = "redis")]
            Backend::Redis(presence) => Box::pin(presence.publish_all(messages)).await,
        }
    }

    /// Chooses whether a simulation may delay this handle's calls.
    pub(crate) fn with_delays(mut self, are_allowed: bool) -> Self {
        if let Backend::Simulated { has_delays, .. } = &mut self.0 {
            *has_delays = are_allowed;
        }
        self
    }

    /// Whether a simulation may make this handle's calls fail, as they do without Redis.
    pub(crate) fn has_simulated_outages(&self) -> bool {
        matches!(
            self.0,
            Backend::Simulated {
                has_delays: true,
                ..
            }
        )
    }

    pub(crate) fn is_simulated(&self) -> bool {
        matches!(self.0, Backend::Simulated { .. })
    }

    /// The handle to the local replica, for the features that need one. `None` on Redis.
    pub fn cluster(&self) -> Option<&ClusterPresence> {
        match &self.0 {
            Backend::Replica(presence) | Backend::Simulated { presence, .. } => Some(presence),
            #[cfg(feature = "redis")]
            Backend::Redis(_) => None,
        }
    }

    /// The handle to Redis. `None` in a cluster.
    #[cfg(feature = "redis")]
    #[doc(hidden)] // for the npm package
    pub fn redis(&self) -> Option<&RedisPresence> {
        match &self.0 {
            Backend::Replica(_) | Backend::Simulated { .. } => None,
            Backend::Redis(presence) => Some(presence),
        }
    }

    #[cfg_attr(not(feature = "redis"), allow(clippy::unnecessary_wraps))]
    fn indexed(&self) -> Result<&ClusterPresence> {
        match &self.0 {
            Backend::Replica(presence) | Backend::Simulated { presence, .. } => Ok(presence),
            #[cfg(feature = "redis")]
            Backend::Redis(presence) => Err(presence.index_unsupported()),
        }
    }
}

impl Presence for AnyPresence {
    fn as_replica(&self) -> Option<&dyn std::any::Any> {
        self.cluster()?.as_replica()
    }

    delegate! {
        may_be_delayed: true;
        fn subscribe(topic: impl Arg) -> Subscription;
        fn psubscribe(pattern: impl Arg) -> Subscription;
        fn unsubscribe(topic: impl Arg) -> usize;
        fn publish(topic: impl Arg, message: impl Arg) -> usize;
        fn channels(filter: Option<&str>) -> Vec<Bytes>;
        fn exists(keys: impl Args) -> usize;
        fn set(key: impl Arg, value: impl Arg) -> ();
        fn setex(key: impl Arg, value: impl Arg, seconds: i64) -> ();
        fn expire(key: impl Arg, seconds: i64) -> bool;
        fn persist(key: impl Arg) -> bool;
        fn ttl(key: impl Arg) -> Ttl;
        fn get(key: impl Arg) -> Option<Bytes>;
        fn del(keys: impl Args) -> usize;
        fn sadd(key: impl Arg, members: impl Args) -> usize;
        fn smembers(key: impl Arg) -> Values;
        fn sismember(key: impl Arg, member: impl Arg) -> bool;
        fn srem(key: impl Arg, members: impl Args) -> usize;
        fn scard(key: impl Arg) -> usize;
        fn sinter(keys: impl Args) -> Vec<Bytes>;
        fn hset(key: impl Arg, field: impl Arg, value: impl Arg) -> bool;
        fn hset_multiple(key: impl Arg, pairs: &[(impl Arg + Sync, impl Arg + Sync)]) -> usize;
        fn hincrby(key: impl Arg, field: impl Arg, by: i64) -> i64;
        fn hincrbyex(key: impl Arg, field: impl Arg, by: i64, seconds: i64) -> i64;
        fn hget(key: impl Arg, field: impl Arg) -> Option<Bytes>;
        fn hgetall(key: impl Arg) -> Vec<(Bytes, Bytes)>;
        fn hexists(key: impl Arg, field: impl Arg) -> bool;
        fn hdel(key: impl Arg, fields: impl Args) -> usize;
        fn hlen(key: impl Arg) -> usize;
        fn incrby(key: impl Arg, by: i64) -> i64;
        fn incrby_expire_nx(key: impl Arg, by: i64, seconds: i64) -> i64;
        fn rpush(key: impl Arg, values: impl Args) -> usize;
        fn lpush(key: impl Arg, values: impl Args) -> usize;
        fn llen(key: impl Arg) -> usize;
        fn lrange(key: impl Arg, start: i64, stop: i64) -> Vec<Bytes>;
    }

    // These wait for the leader anyway, and a pop that is cancelled must lose no element.
    delegate! {
        may_be_delayed: false;
        fn rpop(key: impl Arg) -> Option<Bytes>;
        fn lpop(key: impl Arg) -> Option<Bytes>;
        fn brpop(keys: impl Args, timeout: Duration) -> Option<(Bytes, Bytes)>;
        fn blpop(keys: impl Args, timeout: Duration) -> Option<(Bytes, Bytes)>;
        fn set_nx(key: impl Arg, value: impl Arg) -> bool;
        fn set_nx_ex(key: impl Arg, value: impl Arg, seconds: i64) -> bool;
        fn getset(key: impl Arg, value: impl Arg) -> Option<Bytes>;
        fn compare_and_set(key: impl Arg, expected: Option<&[u8]>, replacement: Option<&[u8]>) -> bool;
        fn compare_and_set_ex(key: impl Arg, expected: Option<&[u8]>, new: impl Arg, seconds: i64) -> bool;
    }

    derive_handles! {
        fn atomic();
        fn acknowledged(ack: Ack, timeout: Duration);
        fn owned();
        fn session();
    }
}

impl From<ClusterPresence> for AnyPresence {
    fn from(presence: ClusterPresence) -> Self {
        Self(match simulation::current() {
            Some(_) => Backend::Simulated {
                presence,
                has_delays: false,
            },
            None => Backend::Replica(presence),
        })
    }
}

impl From<LocalPresence> for AnyPresence {
    fn from(presence: LocalPresence) -> Self {
        presence.handle().clone().into()
    }
}

#[cfg(feature = "redis")]
impl From<RedisPresence> for AnyPresence {
    fn from(presence: RedisPresence) -> Self {
        Self(Backend::Redis(presence))
    }
}
