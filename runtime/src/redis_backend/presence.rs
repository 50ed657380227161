//! The `RedisPresence` handle and its lifecycle.
//!
//! Handles share one backend and differ in who owns the entries and subscriptions that they create. A session ends when
//! its last handle is dropped: its subscriptions end immediately, and the lease task is told to remove its entries. The
//! backend stops when the last handle of all is dropped, without notifying Redis. Only `leave` is graceful, because
//! leaving takes time and can fail, which a destructor cannot handle.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use headcount_presence::api::Result;
use headcount_presence::{Ack, Error, Limits};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

use super::backend::{Backend, Belongs};
use super::blocking_pops::Pops;
use super::connection::Link;
use super::error::backend;
use super::lease::{self, Holding, Keeper};
use super::options::{Dialers, RedisBuilder, not_connected};
use super::owned_cache::Belongings;
use super::pubsub::Topics;
use super::scripts::Scripts;
use super::server_checks::survey;
#[cfg(doc)]
use crate::Presence;

/// An implementation of [`Presence`] backed by Redis. Clones are cheap and can be used from any thread of the tokio
/// runtime on which it was connected.
///
/// It differs from a cluster node in four ways: [`acknowledged`](Presence::acknowledged) accepts only [`Ack::Local`],
/// because there are no peers; list elements cannot be ephemeral; [`atomic`](Presence::atomic) has no effect; and
/// [`Tracking`](crate::Tracking) and [`Watching`](crate::Watching) are not implemented.
///
/// Dropping the last clone looks like a crash to other nodes: this node's ephemeral entries remain until its lease
/// expires. Call [`leave`](Self::leave) to remove them immediately.
#[derive(Clone)]
pub struct RedisPresence {
    pub(super) scope: Arc<Scope>,
    pub(super) ack: Ack,
}

/// The owner for which a handle writes and subscribes.
pub(super) struct Scope {
    backend: Arc<Backend>,
    pub(super) belongs: Belongs,
    pub(super) family: u64,
}

impl Drop for Scope {
    fn drop(&mut self) {
        if let Belongs::Session(session @ 1..) = self.belongs {
            self.backend.topics.subscribers.end_session(session);
            // If the lease task is gone, the presence has stopped and its entries are removed with its lease.
            let _ = self.backend.ended.send(session);
        }
    }
}

impl fmt::Debug for RedisPresence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Scope { backend, belongs, .. } = &*self.scope;
        f.debug_struct("RedisPresence")
            .field("address", &backend.address)
            .field("name", &backend.name)
            .field("belongs", belongs)
            .finish_non_exhaustive()
    }
}

impl RedisPresence {
    /// Returns a builder with default settings. Call [`RedisBuilder::connect`] to connect.
    pub fn builder() -> RedisBuilder {
        RedisBuilder::default()
    }

    pub(super) async fn connect(options: RedisBuilder, dialers: Dialers) -> Result<Self> {
        let place = dialers.data.place();
        let address = format!("Redis at {place}");
        let limits = options.limits.clone().unwrap_or_else(default_limits);
        let timeouts = options.timeouts;
        let linked = |dialer, companion| {
            let address = &address;
            async move {
                let link = Link::connect(dialer, timeouts, companion).await;
                link.map(Arc::new).map_err(|error| not_connected(address, &error))
            }
        };
        let publishing = match dialers.publish {
            Some(dialer) => Some(linked(dialer, None).await?),
            None => None,
        };
        let link = linked(dialers.data.clone(), publishing.clone()).await?;
        survey(&link, &address, &dialers.data, &options.key_prefix).await?;
        let (ended, ends) = mpsc::unbounded_channel();
        let none_yet = Holding::Lost { why: "the node has not acquired one yet".into() };
        let backend = Arc::new(Backend {
            meta: [&options.key_prefix[..], b"headcount:"].concat(),
            name: options.name.unwrap_or_else(|| format!("node-{:016x}", super::random::<u64>())),
            timeouts,
            link,
            publishing,
            scripts: Scripts::new(),
            topics: Topics::start(dialers.subscribe, &options.key_prefix, limits.clone(), timeouts),
            pops: Pops::new(dialers.data),
            belongings: Mutex::new(Belongings::default()),
            holding: watch::Sender::new(none_yet),
            good_until: Mutex::new(None),
            met: watch::Sender::default(),
            ended,
            closed: AtomicBool::new(false),
            families: AtomicU64::new(1),
            sessions: AtomicU32::new(0),
            keeper: Mutex::new(None),
            place,
            address,
            prefix: options.key_prefix,
            limits,
        });
        let keeper = Keeper::take(&backend, options.lease).await?;
        *backend.keeper.lock() =
            Some(AbortOnDropHandle::new(tokio::spawn(keeper.keep(Arc::downgrade(&backend), ends))));
        Ok(Self { scope: Scope::new(&backend, Belongs::Everybody), ack: Ack::Local })
    }

    /// Returns this node's name.
    pub fn name(&self) -> &str {
        &self.scope.backend.name
    }

    /// Leaves gracefully. Further commands are rejected, subscriptions end, and the ephemeral entries of this node and
    /// its sessions are removed before this returns.
    ///
    /// # Errors
    /// [`Error::Backend`] if this did not finish within five command timeouts. The message says what remains and when
    /// it will be removed.
    pub async fn leave(self) -> Result<()> {
        let backend = &self.scope.backend;
        if !backend.stop() {
            return Ok(());
        }
        lease::leave(backend).await
    }
}

/// A node's default limits, except for blocking pops, which need one connection each here.
pub(super) fn default_limits() -> Limits {
    let mut limits = Limits::default();
    limits.max_blocked_pops = 256;
    limits
}

impl Scope {
    fn new(backend: &Arc<Backend>, belongs: Belongs) -> Arc<Self> {
        let family = backend.families.fetch_add(1, Ordering::Relaxed);
        Arc::new(Self { backend: Arc::clone(backend), belongs, family })
    }
}

impl RedisPresence {
    pub(super) fn backend(&self) -> &Arc<Backend> {
        &self.scope.backend
    }

    /// Fails if the node has left.
    pub(crate) fn check_open(&self) -> Result<()> {
        self.backend().check_open()
    }

    /// The error for an attempt to watch keys, which this backend does not support.
    pub(crate) fn cannot_be_watched(&self) -> Error {
        backend(format!(
            "{} does not report changes, so keys cannot be watched; poll them, or use the cluster backend",
            self.backend().address
        ))
    }

    /// Returns a handle with a different owner.
    pub(super) fn with_scope(&self, belongs: Belongs) -> Self {
        Self { scope: Scope::new(self.backend(), belongs), ack: self.ack }
    }
}
