//! The handle to a Redis, and how it comes and goes.
//!
//! Handles share one backend and differ in the owner of the rows and subscriptions that they make. A session ends with
//! its last handle: its subscriptions at once, its rows with the word that its keeper gets. The backend ends with the
//! last handle of all, without a word to Redis; only `leave` says goodbye, because that can fail and takes time, which
//! a drop cannot tell or take.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use headcount_presence::api::Result;
use headcount_presence::{Ack, Error, Limits};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

use super::backend::{Backend, Belongs};
use super::belongings::Belongings;
use super::fault::backend;
use super::lease::{self, Holding, Keeper};
use super::link::Link;
use super::options::{Dialers, RedisBuilder, not_connected};
use super::pops::Pops;
use super::scripts::Scripts;
use super::survey::survey;
use super::topics::Topics;
#[cfg(doc)]
use crate::Presence;

/// [`Presence`] over a Redis. Clones are cheap, and any thread of the tokio runtime that connected it may use them.
///
/// It differs from a node in this: no peer can confirm a write
/// ([`acknowledged`](Presence::acknowledged) takes [`Ack::Local`] only), elements of lists have no owners,
/// [`homed`](Presence::homed) changes nothing, and there is no [`Tracking`](crate::Tracking) and no
/// [`Watching`](crate::Watching).
///
/// Dropping the last clone is a crash to others: what this node owned goes when its lease ends. [`leave`](Self::leave)
/// lets it go at once.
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
            // Without its keeper the presence has left, and its rows with it.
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
    /// With all defaults; [`RedisBuilder::connect`] connects.
    pub fn builder() -> RedisBuilder {
        RedisBuilder::default()
    }

    pub(super) async fn connect(options: RedisBuilder, dialers: Dialers) -> Result<Self> {
        let place = dialers.data.place();
        let address = format!("the Redis at {place}");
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
        let none_yet = Holding::Lost { why: "the node has not taken one yet".into() };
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

    /// This node's name on the Redis.
    pub fn name(&self) -> &str {
        &self.scope.backend.name
    }

    /// Leaves: commands are refused from now on, subscriptions end, and what this node and its sessions owned goes
    /// before this returns.
    ///
    /// # Errors
    /// [`Error::Backend`] when it could not be done within five command timeouts: says what is left, and when it goes.
    pub async fn leave(self) -> Result<()> {
        let backend = &self.scope.backend;
        if !backend.stop() {
            return Ok(());
        }
        lease::leave(backend).await
    }
}

/// A node's, but for blocked pops: each has a connection of its own here.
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

    /// Whether the node has not left.
    pub(crate) fn check_open(&self) -> Result<()> {
        self.backend().check_open()
    }

    /// Why changes cannot be followed.
    pub(crate) fn cannot_be_watched(&self) -> Error {
        backend(format!(
            "{} does not tell what changes there; ask for what is there, or use a cluster of nodes",
            self.backend().address
        ))
    }

    /// A handle for other rows.
    pub(super) fn with_scope(&self, belongs: Belongs) -> Self {
        Self { scope: Scope::new(self.backend(), belongs), ack: self.ack }
    }
}
