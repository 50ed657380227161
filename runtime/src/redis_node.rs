//! Redis-backed node: the equivalent of a [`Node`](crate::Node) that uses Redis instead of a
//! cluster.
//!
//! It combines a `RedisPresence`, which holds a lease, with the list of the other nodes that hold
//! one. `RedisPresence` is a different type from a cluster node's presence handle because it
//! has no local replica. The node has no links and no digest for comparing
//! replicas, because Redis holds the only copy of the data. Dropping the last handle is
//! equivalent to a crash, and [`RedisNode::leave`] leaves gracefully. A drop has nothing to flush,
//! because a write returns only when Redis has executed it.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write as _};
use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::MemberState;
use headcount_presence::api::json::Codec;
use headcount_presence::{Error, Tracked};
use headcount_redis::{
    Membership, RedisBuilder, RedisMember, RedisMembers, RedisPresence, RedisStats,
};
use headcount_rooms::Application;
use headcount_rooms::rooms::{DirectoryStore, Namespaces, Rooms, RoomsError};
use headcount_rosters::{Roster, RosterServices, Rosters};
use headcount_rpc::Requests;
use tokio::sync::Mutex;
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, dispatcher, warn};

use crate::channel::Channel;
use crate::config::Config;
use crate::data::{Counter, Hash, Key, Set};
use crate::history::History;
use crate::node::{NodeBuilder, NodeError};

impl NodeBuilder {
    /// Uses Redis instead of a cluster. Accepts a URL such as `redis://127.0.0.1:6379/0`, or a
    /// [`RedisBuilder`]. Of this builder's settings, the name, the cluster's name and the limits listed
    /// at [`RedisBuilder::limits`] apply. A port or a `data_dir` stops the start, and a warning lists the
    /// settings by which the nodes of a cluster find and trust each other.
    ///
    /// ```no_run
    /// use headcount::{Node, Presence};
    ///
    /// # async fn start() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = Node::builder("game-1").redis("redis://127.0.0.1:6379/0").start().await?;
    /// node.presence().owned().sadd("lobby", "alice").await?; // removed when the lease expires
    /// node.leave().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn redis(self, redis: impl Into<RedisBuilder>) -> RedisNodeBuilder {
        let unused = self.config.idle_over_redis();
        if !unused.is_empty() {
            warn_of_lost_settings(&format!(
                "nodes on the Redis backend discover each other through Redis, so these settings \
                 have no effect: {}",
                unused.join(", ")
            ));
        }
        RedisNodeBuilder {
            config: self.config,
            options: redis.into(),
        }
    }
}

/// A builder for a [`RedisNode`].
#[derive(Debug, Clone)]
#[must_use]
pub struct RedisNodeBuilder {
    config: Config,
    options: RedisBuilder,
}

impl RedisNodeBuilder {
    /// Connects and acquires the node's lease. The caller's tokio runtime runs the connections, or
    /// a background thread if there is none.
    ///
    /// # Errors
    /// [`NodeError::Config`], and [`NodeError::Backend`] with the errors of
    /// [`RedisBuilder::connect`]. Nodes with the same key prefix must also have the same cluster name.
    pub async fn start(self) -> Result<RedisNode, NodeError> {
        self.config.check_nothing_is_lost()?;
        self.config.check_on_redis(&self.options)?;
        let me = self.config.redis_node_name(headcount_redis::random())?;
        let membership = Membership::start(
            me,
            &self.config.cluster,
            self.options,
            self.config.presence_limits(),
        )
        .await?;
        Ok(RedisNode {
            rosters: RosterServices::on_redis(&membership.presence),
            inner: Arc::new(membership),
            namespaces: Arc::default(),
            codec: Arc::default(),
            console_sessions: Arc::default(),
        })
    }
}

/// A node backed by Redis. Clones are handles to the same node, which stops when the last one is
/// dropped. [`NodeBuilder::redis`] shows how to start one.
#[derive(Clone)]
pub struct RedisNode {
    inner: Arc<Membership>,
    namespaces: Arc<Namespaces>,
    codec: Arc<Codec>,
    rosters: Arc<RosterServices>,
    /// The sessions of the console's `TRACK`, by topic, key and id.
    pub(crate) console_sessions: Arc<Mutex<BTreeMap<[Bytes; 3], Tracked>>>,
}

impl fmt::Debug for RedisNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisNode")
            .field("presence", &self.inner.presence)
            .finish_non_exhaustive()
    }
}

impl RedisNode {
    /// Like [`Node::roster`](crate::Node::roster).
    pub fn roster<M>(&self, name: impl AsRef<str>) -> Roster<M> {
        self.rosters.roster(&self.codec, name.as_ref())
    }

    /// Like [`Node::rosters`](crate::Node::rosters).
    pub fn rosters<I>(&self, prefix: impl AsRef<str>) -> Rosters<I> {
        Rosters::with_prefix_of(self.roster(prefix))
    }

    /// Like [`Node::channel`](crate::Node::channel).
    pub fn channel<T>(&self, name: impl AsRef<str>) -> Channel<T> {
        Channel::new(self.presence().into(), &self.codec, name.as_ref())
    }

    /// Like [`Node::history`](crate::Node::history).
    pub fn history<T>(&self, name: impl AsRef<str>) -> History<T> {
        History::new(self.presence().into(), &self.codec, name.as_ref())
    }

    /// Like [`Node::set`](crate::Node::set).
    pub fn set<T>(&self, name: impl AsRef<str>) -> Set<T> {
        Set::new(self.data_key(name.as_ref()))
    }

    /// Like [`Node::hash`](crate::Node::hash).
    pub fn hash<K, V>(&self, name: impl AsRef<str>) -> Hash<K, V> {
        Hash::new(self.data_key(name.as_ref()))
    }

    /// Like [`Node::counter`](crate::Node::counter).
    pub fn counter(&self, name: impl AsRef<str>) -> Counter {
        Counter(self.data_key(name.as_ref()))
    }

    pub(crate) fn data_key(&self, name: &str) -> Key {
        Key::new(self.presence().into(), &self.codec, name)
    }

    /// Returns a handle to the data and pub/sub. Clones are cheap.
    pub fn presence(&self) -> RedisPresence {
        self.inner.presence.clone()
    }

    /// Returns a handle for sending and serving requests. Clones are cheap and can be used from any
    /// thread.
    pub fn requests(&self) -> Requests {
        Requests::new(&self.inner.dispatcher)
    }

    /// Opens the rooms of a namespace, such as `"/"`. Rooms are stored in the layout of
    /// socket.io-redis, under [`RedisBuilder::key`].
    ///
    /// # Errors
    /// [`RoomsError::BadName`], [`RoomsError::Serve`].
    pub async fn rooms(&self, namespace: impl AsRef<str>) -> Result<Rooms, RoomsError> {
        let inner = &*self.inner;
        let store = DirectoryStore::Redis(self.presence(), inner.rooms_prefix.clone());
        (self.namespaces)
            .open(
                &Application::default(),
                namespace.as_ref(),
                inner.me.clone(),
                store,
                &inner.dispatcher,
            )
            .await
    }

    /// This node's name.
    pub fn name(&self) -> &str {
        self.inner.presence.name()
    }

    /// Returns the Redis address, without user and password.
    pub fn redis(&self) -> &str {
        self.inner.endpoint()
    }

    /// Returns the current members and a stream of later changes.
    pub fn members(&self) -> RedisMembers {
        self.inner.members()
    }

    /// Queries Redis for the nodes that currently have a lease.
    ///
    /// # Errors
    /// [`Error::Backend`] if Redis does not respond.
    pub async fn ask_members(&self) -> Result<Vec<(RedisMember, MemberState)>, Error> {
        self.inner.ask_members().await
    }

    /// Waits until this node holds its lease. A node holds it after starting, but can lose it if
    /// Redis loses its data or the process pauses for longer than the lease duration.
    ///
    /// # Errors
    /// [`Error::Closed`] if the node has left.
    pub async fn ready(&self) -> Result<(), Error> {
        self.inner.ready().await
    }

    /// Leaves gracefully. Further commands are rejected, subscriptions end, and the node's
    /// ephemeral entries are removed before this returns.
    ///
    /// # Errors
    /// [`Error::Backend`] if this did not finish within five command timeouts. The message says
    /// what remains and when it will be removed.
    pub async fn leave(self) -> Result<(), Error> {
        self.rosters.leave().await;
        self.inner.leave().await
    }

    /// Stops immediately without notifying anyone, like a crash. Dropping all handles has the same
    /// effect. The node's ephemeral entries are removed when its lease expires.
    pub fn kill(self) {
        self.inner.stop();
    }

    pub(crate) async fn stopped(&self) {
        self.inner.stopped().await;
    }

    /// Returns the node's metrics.
    pub fn stats(&self) -> RedisStats {
        self.inner.stats()
    }
}

/// Logs a warning, or prints it if the program has no log.
fn warn_of_lost_settings(message: &str) {
    if dispatcher::get_default(Dispatch::is::<NoSubscriber>) {
        let _ = writeln!(io::stderr(), "headcount: warning: {message}");
    } else {
        warn!("{message}");
    }
}
