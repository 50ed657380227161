//! Redis-backed node: the equivalent of a [`Node`](crate::Node) that uses Redis instead of a
//! cluster.
//!
//! It combines a `RedisPresence`, which holds a lease, with the list of the other nodes that hold
//! one. `RedisPresence` is a different type from a cluster node's presence handle because it
//! supports neither `track` nor `watch`. The node has no links and no digest for comparing
//! replicas, because Redis holds the only copy of the data. As with a cluster node, dropping the
//! last handle is equivalent to a crash, and [`RedisNode::leave`] leaves gracefully.

use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use headcount_presence::{Error, Limits};
use tokio::time::MissedTickBehavior;
use tokio_util::task::AbortOnDropHandle;

use super::backend::Backend;
use super::members::{self, MemberList, RedisMember, RedisMembers};
use super::options::RedisBuilder;
use super::presence::{RedisPresence, default_limits};
use super::transport::RedisTransport;

use crate::config::Config;
use crate::game::rooms::{DirectoryStore, Namespaces, Rooms, RoomsError};
use crate::node::{NodeBuilder, NodeError};
use crate::{MemberState, NodeId};
use headcount_rpc::{Dispatcher, Requests};

impl NodeBuilder {
    /// Uses Redis instead of a cluster. Accepts a URL such as `redis://127.0.0.1:6379/0`, or a
    /// [`RedisBuilder`]. Of this builder's settings, only the name and the limits listed at
    /// [`RedisBuilder::limits`] apply.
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
    /// Connects and acquires the node's lease. Must be called within a tokio runtime, which then
    /// runs the connections.
    ///
    /// # Errors
    /// [`NodeError::Config`], and [`NodeError::Backend`] with the errors of
    /// [`RedisBuilder::connect`].
    pub async fn start(self) -> Result<RedisNode, NodeError> {
        let mut limits = self.config.presence_limits();
        if limits.max_blocked_pops == Limits::default().max_blocked_pops {
            limits.max_blocked_pops = default_limits().max_blocked_pops;
        }
        let mut options = self.options;
        options.limits.get_or_insert(limits);
        let me = self.config.redis_node_name(super::random())?;
        let options = options.name(me.whole());
        let (poll_interval, rooms_prefix) = (options.lease / 3, options.key.clone());
        // Boxed to keep this method's future small.
        let presence = Box::pin(options.connect()).await?;
        let member_list = MemberList::new();
        let backend = presence.backend();
        member_list.update(
            members::fetch(backend)
                .await
                .map_err(|fault| backend.error(fault))?,
        );
        let polling = AbortOnDropHandle::new(tokio::spawn(poll_members(
            Arc::downgrade(backend),
            Arc::clone(&member_list),
            poll_interval,
        )));
        let (transport, dispatcher) = RedisTransport::start(me.clone(), backend).await;
        let following = AbortOnDropHandle::new(tokio::spawn(RedisTransport::follow_members(
            Arc::downgrade(&transport),
            member_list.subscribe(),
        )));
        let namespaces = Namespaces::default();
        let inner = Inner {
            me,
            rooms_prefix,
            presence,
            members: member_list,
            transport,
            dispatcher,
            namespaces,
            _tasks: [polling, following],
        };
        Ok(RedisNode {
            inner: Arc::new(inner),
        })
    }
}

async fn poll_members(
    backend: Weak<Backend>,
    member_list: Arc<MemberList>,
    poll_interval: Duration,
) {
    let mut ticks = tokio::time::interval(poll_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(backend) = backend.upgrade() else {
            return;
        };
        match members::fetch(&backend).await {
            Ok(members) => member_list.update(members),
            Err(fault) => tracing::debug!(
                ?fault,
                "the members cannot be read from Redis at the moment"
            ),
        }
    }
}

/// A node backed by Redis. Clones are handles to the same node, which stops when the last one is
/// dropped.
#[derive(Clone)]
pub struct RedisNode {
    inner: Arc<Inner>,
}

/// The state shared by the node's handles.
struct Inner {
    me: NodeId,
    /// The key prefix for rooms.
    rooms_prefix: String,
    presence: RedisPresence,
    members: Arc<MemberList>,
    transport: Arc<RedisTransport>,
    dispatcher: Arc<Dispatcher>,
    namespaces: Namespaces,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl Inner {
    fn stop(&self) {
        self.presence.backend().stop();
        self.dispatcher.close();
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.stop();
    }
}

impl fmt::Debug for RedisNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisNode")
            .field("presence", &self.inner.presence)
            .finish_non_exhaustive()
    }
}

impl RedisNode {
    /// Returns a handle to the data and pub/sub. Clones are cheap.
    pub fn presence(&self) -> RedisPresence {
        self.inner.presence.clone()
    }

    /// Returns a handle for sending and serving requests. Clones are cheap and can be used from any
    /// thread.
    pub fn requests(&self) -> Requests {
        Requests::new(&self.inner.dispatcher)
    }

    /// Opens the rooms of a namespace, such as `"/"`. Must be called within a tokio runtime, which
    /// then delivers other nodes' packets to the local sockets. Rooms are stored in the layout of
    /// socket.io-redis, under [`RedisBuilder::key`].
    ///
    /// # Errors
    /// [`RoomsError::BadName`], [`RoomsError::Serve`].
    pub async fn rooms(&self, namespace: impl AsRef<str>) -> Result<Rooms, RoomsError> {
        let Inner {
            me,
            rooms_prefix,
            dispatcher,
            namespaces,
            ..
        } = &*self.inner;
        namespaces
            .open(
                namespace.as_ref(),
                me.clone(),
                DirectoryStore::Redis(self.presence(), rooms_prefix.clone()),
                dispatcher,
            )
            .await
    }

    /// This node's name.
    pub fn name(&self) -> &str {
        self.inner.presence.name()
    }

    /// Returns the Redis address, without user and password.
    pub fn redis(&self) -> &str {
        &self.inner.presence.backend().endpoint
    }

    /// Returns the current members and a stream of later changes.
    pub fn members(&self) -> RedisMembers {
        self.inner.members.subscribe()
    }

    /// Queries Redis for the nodes that currently have a lease.
    ///
    /// # Errors
    /// [`Error::Backend`] if Redis does not respond.
    pub async fn ask_members(&self) -> Result<Vec<(RedisMember, MemberState)>, Error> {
        let backend = self.inner.presence.backend();
        backend.check_open()?;
        members::fetch(backend)
            .await
            .map_err(|fault| backend.error(fault))
    }

    /// Waits until this node holds its lease. A node holds it after starting, but can lose it if
    /// Redis loses its data or the process pauses for longer than the lease duration.
    ///
    /// # Errors
    /// [`Error::Closed`] if the node has left.
    pub async fn ready(&self) -> Result<(), Error> {
        let backend = self.inner.presence.backend();
        backend.check_open()?;
        let mut lease_state = backend.lease_state.subscribe();
        // The sender is owned by the backend, which outlives this call.
        lease_state
            .wait_for(super::lease::RedisLeaseState::is_held)
            .await
            .map_err(|_| Error::Closed)?;
        Ok(())
    }

    /// Leaves gracefully. Further commands are rejected, subscriptions end, and the node's
    /// ephemeral entries are removed before this returns.
    ///
    /// # Errors
    /// [`Error::Backend`] if this did not finish within five command timeouts. The message says
    /// what remains and when it will be removed.
    pub async fn leave(self) -> Result<(), Error> {
        self.inner.transport.announce_leave().await;
        self.inner.dispatcher.close();
        self.presence().leave().await
    }

    /// Stops immediately without notifying anyone, like a crash. Dropping all handles has the same
    /// effect. The node's ephemeral entries are removed when its lease expires.
    pub fn kill(self) {
        self.inner.stop();
    }

    /// Returns the node's metrics.
    pub fn stats(&self) -> RedisStats {
        let backend = self.inner.presence.backend();
        let members = self.inner.members.subscribe().current();
        RedisStats {
            connected: backend.link.is_up(),
            lease_held: backend.lease_state.borrow().is_held()
                && backend
                    .lease_expiry
                    .lock()
                    .is_some_and(|until| tokio::time::Instant::now() < until),
            owned_rows: backend.owned_cache.lock().len(),
            topics: backend.topics.subscribers.names().len(),
            blocked_pops: backend.pops.active.load(Ordering::Acquire),
            members_up: members
                .iter()
                .filter(|(_, state)| *state == MemberState::Up)
                .count(),
        }
    }
}

/// Metrics of a [`RedisNode`]. For the number of keys and their memory use, see Redis's `INFO`
/// command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RedisStats {
    /// Whether the command connection is up.
    pub connected: bool,
    /// Whether this node holds its lease, which is required to own ephemeral entries.
    pub lease_held: bool,
    /// The number of ephemeral entries owned by this node and its sessions.
    pub owned_rows: usize,
    /// The number of topics and patterns that this node subscribes to.
    pub topics: usize,
    /// The number of blocking pops in progress. Each uses its own connection.
    pub blocked_pops: usize,
    /// The number of nodes with a valid lease at the last poll, including this one.
    pub members_up: usize,
}
