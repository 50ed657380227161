//! The `RedisPresence` handle and its lifecycle.
//!
//! Handles share one backend and differ in who owns the entries and subscriptions that they create.
//! A session ends when its last handle is dropped: its subscriptions end immediately, and the lease
//! task removes its entries before any later call is sent. The backend stops without notifying Redis
//! once every handle has been dropped. Only `leave` is graceful, because leaving takes time and can
//! fail, which a destructor cannot handle.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use headcount_cluster::MemberState;
use headcount_cluster::platform::executor;
use headcount_presence::api::presence::Result;
use headcount_presence::internal::SessionNumbers;
use headcount_presence::types::reserved_keys::{FAILOVER_TOPIC, RESERVED_PREFIX};
use headcount_presence::{Ack, Error, Limits};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use super::backend::{Backend, EntryOwner, LeaseRequest};
use super::background_writes::{BackgroundWrites, PendingWrite};
use super::blocking_pops::PopPool;
use super::error::backend_error;
use super::options::{Dialers, RedisBuilder, connect_error};
use super::scripts::Scripts;
use crate::call_order::{self, CallOrder};
use crate::clock::RedisClock;
use crate::connections::command_connection::RedisLink;
use crate::connections::permissions;
use crate::connections::server_checks::check_server;
use crate::installation::{self, Installation};
use crate::ownership::lease::{self, LeaseManager, RedisLeaseState};
use crate::ownership::members::{self, RedisMember};
use crate::ownership::owned_cache::OwnedCache;
use crate::rosters::{self, Rosters};
use crate::topics::pubsub::RedisPubSub;
use crate::write_queue::WriteQueue;
#[cfg(doc)]
use headcount_presence::Presence;

/// An implementation of [`Presence`] backed by Redis. Clones are cheap and can be used from any
/// thread.
///
/// It differs from a cluster node in four ways: [`acknowledged`](Presence::acknowledged) accepts
/// only [`Ack::Local`], because there are no peers; list elements cannot be ephemeral;
/// [`atomic`](Presence::atomic) has no effect; and it can neither watch keys nor list a player's
/// topics. It has the other methods of [`Tracking`](headcount_presence::Tracking) as its own.
///
/// Dropping the last clone looks like a crash to other nodes: this node's ephemeral entries remain
/// until its lease expires. Call [`leave`](Self::leave) to remove them immediately.
#[derive(Clone)]
pub struct RedisPresence {
    pub(super) scope: Arc<RedisScope>,
    pub(super) ack: Ack,
}

/// The owner for which a handle writes and subscribes.
pub(super) struct RedisScope {
    backend: Arc<Backend>,
    /// The tasks of rosters keep the backend, so they end with its last handle.
    tasks: Arc<DropGuard>,
    pub(super) owner: EntryOwner,
    pub(super) handle_id: u64,
    /// Whether Redis may have entries of this session.
    pub(super) has_written: AtomicBool,
    /// The removal of its entries, if the session has ended for its user while a task still has it.
    removal: Mutex<Option<PendingWrite>>,
}

impl Drop for RedisScope {
    fn drop(&mut self) {
        let EntryOwner::Session(session @ 1..) = self.owner else {
            return;
        };
        let backend = &self.backend;
        backend.topics.subscribers.end_session(session);
        if !*self.has_written.get_mut() {
            return backend.sessions.lock().release(session);
        }
        let removal =
            (self.removal.get_mut().take()).unwrap_or_else(|| backend.background_writes.begin());
        // If the lease task is gone, the presence has stopped and its entries are removed with its
        // lease.
        let _ = (backend.lease_requests).send(LeaseRequest::EndSession(session, removal));
    }
}

impl fmt::Debug for RedisPresence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RedisScope { backend, owner, .. } = &*self.scope;
        f.debug_struct("RedisPresence")
            .field("address", &backend.description)
            .field("name", &backend.name)
            .field("belongs", owner)
            .finish_non_exhaustive()
    }
}

impl RedisPresence {
    /// Returns a builder with default settings. Call [`RedisBuilder::connect`] to connect.
    pub fn builder() -> RedisBuilder {
        RedisBuilder::default()
    }

    pub(super) async fn connect(options: RedisBuilder, dialers: Dialers) -> Result<Self> {
        let endpoint = dialers.data.endpoint();
        let description = format!("Redis at {endpoint}");
        let limits = options.limits.clone().unwrap_or_else(default_limits);
        let timeouts = options.timeouts;
        let connect_link = |dialer, companion| {
            let description = &description;
            let failover_channel = [&options.key_prefix[..], FAILOVER_TOPIC].concat();
            async move {
                let link = RedisLink::connect(dialer, timeouts, companion, failover_channel).await;
                link.map(Arc::new)
                    .map_err(|error| connect_error(description, &error))
            }
        };
        let publish_link = match dialers.publish {
            Some(dialer) => Some(connect_link(dialer, None).await?),
            None => None,
        };
        let link = connect_link(dialers.data.clone(), publish_link.clone()).await?;
        check_server(&link, &description, &dialers.data, &options.key_prefix).await?;
        let installation = Installation {
            database: dialers.data.database(),
            cluster: options.cluster,
        };
        let (lease_requests, requests) = mpsc::unbounded_channel();
        let no_lease = RedisLeaseState::Lost {
            reason: "the node has not acquired one yet".into(),
        };
        let publishing = Arc::clone(publish_link.as_ref().unwrap_or(&link));
        let runtime = executor::with_runtime(async { Handle::current() }).await;
        let id = super::random();
        let backend = Arc::new(Backend {
            id,
            lease: options.lease,
            rosters: Rosters::new(
                &options.key_prefix,
                id,
                options.settling_time.min(options.lease),
            ),
            clock: RedisClock::default(),
            meta_prefix: [&options.key_prefix[..], RESERVED_PREFIX].concat(),
            name: options
                .name
                .unwrap_or_else(|| format!("node-{:016x}", super::random::<u64>())),
            timeouts,
            link,
            publish_link,
            scripts: Scripts::new(),
            append_script: crate::history::append_script(),
            writes: WriteQueue::start(timeouts.command),
            background_writes: BackgroundWrites::default(),
            call_order: CallOrder::default(),
            runtime,
            topics: RedisPubSub::start(
                dialers.subscribe,
                publishing,
                &options.key_prefix,
                limits.clone(),
                timeouts,
            ),
            pops: PopPool::new(dialers.data),
            owned_cache: Mutex::new(OwnedCache::default()),
            lease_state: watch::Sender::new(no_lease),
            heartbeat: watch::Sender::default(),
            lease_expiry: Mutex::new(None),
            lease_check: watch::Sender::default(),
            lease_requests,
            closed: AtomicBool::new(false),
            stopped: CancellationToken::new(),
            displaced_by: watch::Sender::default(),
            next_handle_id: AtomicU64::new(1),
            sessions: Mutex::new(SessionNumbers::new(1..=u32::MAX - 1)),
            lease_task: Mutex::new(None),
            endpoint,
            description,
            prefix: options.key_prefix,
            limits,
        });
        installation::claim_channels(&backend, &installation).await?;
        permissions::check_commands(&backend).await?;
        let lease_manager = LeaseManager::start(&backend, options.lease).await?;
        // First, because a conversion can outlast the lease, and a failed write waits for a heartbeat.
        *backend.lease_task.lock() = Some(AbortOnDropHandle::new(executor::spawn(
            lease_manager.run(Arc::downgrade(&backend), requests),
        )));
        let tasks = Arc::new(Box::pin(rosters::start(&backend)).await?);
        installation::check_not_displaced(&backend, &installation)?;
        Ok(Self {
            scope: RedisScope::new(&backend, tasks, EntryOwner::Shared),
            ack: Ack::Local,
        })
    }

    /// Returns this node's name.
    pub fn name(&self) -> &str {
        &self.scope.backend.name
    }

    /// Leaves gracefully. Further commands are rejected, subscriptions end, and the ephemeral
    /// entries of this node and its sessions are removed before this returns.
    ///
    /// # Errors
    /// [`Error::Backend`] if this did not finish within five command timeouts. The message says
    /// what remains and when it will be removed.
    pub async fn leave(self) -> Result<()> {
        (self.backend().rosters).begin_leaving();
        if !self.backend().stop() {
            return Ok(());
        }
        // A task, because a successor waits for the name even if the caller stops polling.
        let leaving = executor::spawn(async move {
            rosters::leave(self.backend()).await;
            lease::leave(self.backend()).await
        });
        leaving.await.unwrap_or(Err(Error::Closed))
    }
}

/// A node's default limits, except for blocking pops, which need one connection each here.
pub(super) fn default_limits() -> Limits {
    let mut limits = Limits::default();
    limits.max_blocked_pops = 256;
    limits
}

impl RedisScope {
    fn new(backend: &Arc<Backend>, tasks: Arc<DropGuard>, owner: EntryOwner) -> Arc<Self> {
        let handle_id = backend.next_handle_id.fetch_add(1, Ordering::Relaxed);
        Arc::new(Self {
            backend: Arc::clone(backend),
            tasks,
            owner,
            handle_id,
            has_written: AtomicBool::new(false),
            removal: Mutex::default(),
        })
    }
}

impl RedisPresence {
    pub(super) fn backend(&self) -> &Arc<Backend> {
        &self.scope.backend
    }

    /// Fails if the node has left.
    #[doc(hidden)]
    pub fn check_open(&self) -> Result<()> {
        self.backend().check_open()
    }

    /// Makes later calls wait for the removal of this session's entries, which begins when its last
    /// handle is dropped. Only tasks that are about to end may still have one.
    #[doc(hidden)] // for rooms
    pub fn begin_ending(&self) {
        (self.scope.removal.lock()).get_or_insert_with(|| self.backend().background_writes.begin());
    }

    /// Queries Redis for the nodes that have a lease.
    #[doc(hidden)] // for rooms
    pub async fn ask_members(&self) -> Result<Vec<(RedisMember, MemberState)>> {
        let backend = self.backend();
        backend.check_open()?;
        members::fetch(backend)
            .await
            .map_err(|fault| backend.error(fault))
    }

    /// The runtime of the node's connections. That of a caller may block or stop.
    #[doc(hidden)] // for rooms and rosters
    pub fn runtime(&self) -> &Handle {
        &self.backend().runtime
    }

    /// Waits until Redis has answered the earlier calls of `set_meta`, and has removed the entries of
    /// the sessions that have ended. Every call that uses Redis does this before it is sent, unless it
    /// is [ordered](call_order).
    pub(super) async fn await_earlier_writes(&self) -> Result<()> {
        let backend = self.backend();
        let answered = backend.rosters.unanswered.all_finished();
        self.await_earlier_removals().await?;
        let answered = answered.filter(|_| !call_order::is_ordered());
        (backend.await_writes(answered).await).map_err(|fault| backend.error(fault))
    }

    /// The same for the entries of sessions only. The writes of rosters share a queue, which orders them.
    pub(super) async fn await_earlier_removals(&self) -> Result<()> {
        let backend = self.backend();
        if call_order::is_ordered() {
            return backend.check_open();
        }
        // In this order, so that a session's last writes never wait for its own removal.
        let position = backend.background_writes.position();
        if self.scope.removal.lock().is_some() {
            return Ok(());
        }
        let finished = backend.await_background_writes(position).await;
        finished.map_err(|fault| backend.error(fault))?;
        backend.check_open()
    }

    /// The error for an attempt to watch keys, which this backend does not support.
    #[doc(hidden)]
    pub fn watch_unsupported(&self) -> Error {
        backend_error(format!(
            "{} does not report changes, so keys cannot be watched; poll them, or use the cluster \
             backend",
            self.backend().description
        ))
    }

    /// The error for a query of a player's topics.
    #[doc(hidden)]
    pub fn index_unsupported(&self) -> Error {
        backend_error(format!(
            "{} has no index of each player's topics; store the room in the player's metadata, \
             query or watch each topic, or use the cluster backend",
            self.backend().description
        ))
    }

    /// Returns a handle with a different owner.
    pub(super) fn with_scope(&self, owner: EntryOwner) -> Self {
        Self {
            scope: RedisScope::new(self.backend(), Arc::clone(&self.scope.tasks), owner),
            ack: self.ack,
        }
    }
}
