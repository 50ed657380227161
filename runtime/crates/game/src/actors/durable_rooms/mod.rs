//! Durable rooms: hosted actors whose code runs outside Rust, as the Colyseus rooms of the npm
//! package do. This API is for that package, and may change with any release.
//!
//! The rooms with one name are the actors of the kind `colyseus/NAME`, so the ordinary host claims,
//! places, supervises and rebalances them. It starts a [`DurableRoom`] in place of an `actix` task.
//!
//! - `room`: one run of a room on this node
//! - `watchdog`: detects a stalled event loop
//! - `migration`: the rooms that release 0.1.3 stored under keys of its own

mod migration;
mod room;
mod watchdog;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use headcount_presence::Error;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::migration::{Migration, OldClaim};
use self::room::Room;
pub use self::room::{DurableRoom, RoomExit};
use super::ActorError;
use super::calls::router::ActorRouter;
use super::calls::wire::ActorCall;
use super::host::{DEFAULT_BACKUP_NODES, HostOptions, HostSignals, Runner, start_host};
use super::instance::failed::FailureRecord;
use super::placement::cold_start::ColdStart;
use super::placement::host_status::HostStatus;
use super::placement::kind::ActorKind;
use crate::services::NodeServices;

/// How long a host waits before it tries again to restore a room. The cause may be temporary, such
/// as a database that `onCreate` could not reach.
const RESTORE_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// A handle to the durable rooms with one name.
pub struct DurableRooms {
    name: String,
    kind: Arc<ActorKind>,
    cold_start: Arc<ColdStart>,
    signals: HostSignals,
    awaits_pong: AtomicBool,
    /// The version of the rooms that this node creates.
    version: AtomicU32,
}

/// How a node hosts the rooms with one name. The options are those of [`Actors`](super::Actors) and
/// [`Hosted`](super::Hosted).
#[derive(Debug, Clone, Copy, Default)]
#[allow(missing_docs)]
pub struct RoomOptions {
    pub capacity: Option<usize>,
    pub handover_timeout: Duration,
    pub backup_nodes: Option<usize>,
    pub version: u32,
}

/// What a host asks of the code that runs its rooms. A number is that of a [`DurableRoom`].
#[derive(Debug)]
pub enum RoomEvent {
    /// Start a room from this snapshot. An earlier run of the same room has been aborted.
    Start(DurableRoom, Bytes),
    /// Another host has fewer rooms. Call [`DurableRoom::accept_move`], or ignore this.
    Rebalance(u64),
    /// Stop the room with a final snapshot, within the handover timeout.
    Move(u64),
    /// Save the room, because the other side of a partition has overwritten its snapshot.
    Save(u64),
    /// The room is no longer this node's. Stop it at once.
    Abort(u64),
}

/// The events of a host. The node stops hosting when this is dropped.
#[derive(Debug)]
pub struct RoomEvents {
    receiver: mpsc::UnboundedReceiver<RoomEvent>,
    _stop: DropGuard,
}

/// Where a room is, according to the local replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoomStatus {
    /// It has ended or failed, or never existed.
    Absent,
    /// A host with a lease has claimed it.
    Claimed,
    /// Another host has claimed it, but its event loop is not responding.
    Stalled,
    /// It waits for a host.
    Unclaimed,
    /// It waits for a missing persistent node, for at most this long.
    Suspended(Duration),
}

impl DurableRooms {
    #[doc(hidden)]
    pub fn new(services: &Arc<NodeServices>, name: &str) -> Self {
        let kind = ActorKind::new(services, &format!("colyseus/{name}"));
        let claims = || kind.claim_terms().chain(OldClaim::terms(services));
        Self {
            name: name.to_owned(),
            cold_start: Arc::new(ColdStart::begin(services, claims)),
            signals: HostSignals::new(services.leaving.child_token()),
            awaits_pong: AtomicBool::new(false),
            version: AtomicU32::new(0),
            kind,
        }
    }

    /// Makes this node a host, until [`stop`](Self::stop).
    ///
    /// # Errors
    /// [`ActorError::Invalid`] if this node already hosts these rooms, or [`ActorError::Node`].
    pub async fn host(&self, options: RoomOptions) -> Result<RoomEvents, ActorError> {
        let services = &self.kind.services;
        if !services.wait_until_ready().await {
            return Err(Error::Closed.into());
        }
        let (sender, receiver) = mpsc::unbounded_channel();
        let events = RoomEvents {
            receiver,
            _stop: self.signals.stop.clone().drop_guard(),
        };
        let has_stopped = CancellationToken::new();
        let mut runner = Runner::new::<Room>(Arc::clone(&self.kind));
        runner.start = Box::new({
            let sender = sender.clone();
            let guard = has_stopped.clone().drop_guard();
            move |task| {
                // The host drops this closure when it has stopped.
                let _ = &guard;
                room::start(task, options.version, sender.clone());
            }
        });
        runner.thread = Some(services.threads.for_node());
        runner.retry_unreadable_after = Some(RESTORE_RETRY_INTERVAL);
        runner.version = options.version;
        self.version.store(options.version, Ordering::Relaxed);
        let options = HostOptions {
            capacity: options.capacity,
            handover_timeout: options.handover_timeout,
            backup_nodes: options.backup_nodes.unwrap_or(DEFAULT_BACKUP_NODES),
        };
        start_host(runner, Arc::new(()), options, self.signals.clone()).await?;

        let migration = Migration {
            name: self.name.clone(),
            kind: Arc::clone(&self.kind),
            cold_start: Arc::clone(&self.cold_start),
        };
        let stop = self.signals.stop.clone();
        let hosting = services.hosts.token();
        services.threads.node.spawn(async move || {
            migration.run(&stop).await;
            has_stopped.cancelled().await;
            drop((hosting, sender));
        });
        Ok(events)
    }

    /// Creates a room unless it exists: on this node, or on another if this one is draining or
    /// full. Its host receives [`RoomEvent::Start`] with this snapshot.
    ///
    /// # Errors
    /// [`ActorError::Failed`] if a failed room has this id, [`ActorError::NotReached`] if no host
    /// has room, or any other error of a call.
    pub async fn create(&self, id: &str, snapshot: &[u8]) -> Result<(), ActorError> {
        if let Some(FailureRecord { reason, .. }) = FailureRecord::read(&self.kind, id) {
            let id = id.to_owned();
            return Err(ActorError::Failed { id, reason });
        }
        if OldClaim::read(&self.kind.services, id).is_some() {
            return Ok(());
        }
        let router = ActorRouter::new(Arc::clone(&self.kind)).creating_locally();
        let snapshot = room::with_header(self.version.load(Ordering::Relaxed), snapshot);
        // A player is waiting, and the call would retry these two failures until its timeout.
        router.host_for_create(id)?;
        let limit = self.kind.services.dispatcher.limits().max_value_bytes;
        if snapshot.len() > limit {
            return Err(ActorError::invalid(format!(
                "the snapshot of the room {id} has {} bytes, but max_value_bytes is {limit}",
                snapshot.len()
            )));
        }
        router.call(id, ActorCall::Create, &snapshot).await?;
        Ok(())
    }

    /// Returns where a room is.
    pub fn status(&self, id: &str) -> RoomStatus {
        let services = &self.kind.services;
        // A migration writes the new claim before it deletes the old one.
        let old = OldClaim::read(services, id);
        let claim = self.kind.claim(id).ok().flatten();
        let is_stalled = (claim.as_ref())
            .filter(|claim| claim.node != services.me)
            .and_then(|claim| HostStatus::read(&self.kind, &claim.node))
            .is_some_and(|status| status.is_stalled);
        let (text, term) = match (claim.filter(|it| !self.kind.has_ended(it)), old) {
            (Some(claim), _) => (claim.to_string().into(), Some(claim.term.into())),
            (None, Some(old)) => (old.text.clone(), old.host_term().map(str::to_owned)),
            (None, None) => return RoomStatus::Absent,
        };
        let text: Bytes = text;
        match self.cold_start.time_left(services, &text) {
            Some(time_left) => RoomStatus::Suspended(time_left),
            None if term.is_some_and(|term: String| services.is_lease_visible(&term)) => {
                if is_stalled {
                    RoomStatus::Stalled
                } else {
                    RoomStatus::Claimed
                }
            }
            None => RoomStatus::Unclaimed,
        }
    }

    /// Records that an exception of a room is ending this process, even if the room has stopped
    /// here since. After the second, the room fails instead of being restored. The future waits for
    /// the record to replicate, and need not be polled.
    pub fn report_crash(&self, id: &str, error: &str) -> impl Future<Output = ()> + Send + use<> {
        // These fail only if the node has closed.
        if let Ok(Some(claim)) = self.kind.claim(id) {
            drop(self.kind.record_crash(&claim, error));
        }
        let services = Arc::clone(&self.kind.services);
        async move { services.store.wait_for_replication().await }
    }

    /// Whether any node subscribes to a topic. Colyseus does so while a room can take requests.
    pub fn has_subscriber(&self, topic: &str) -> bool {
        let store = &self.kind.services.store;
        store.read(|view| view.subscribers(topic.as_bytes()) > 0)
    }

    /// Stops creating rooms on this host, and waits until it has none.
    pub async fn drain(&self) {
        self.signals.drain.cancel();
        self.signals.drained.cancelled().await;
    }

    /// Moves this host's rooms to other hosts. Its events end when that is complete.
    pub fn stop(&self) {
        self.signals.stop.cancel();
    }
}

impl RoomEvents {
    /// Returns the next event, or `None` once the host has stopped.
    pub async fn recv(&mut self) -> Option<RoomEvent> {
        self.receiver.recv().await
    }
}

impl fmt::Debug for DurableRooms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableRooms")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
