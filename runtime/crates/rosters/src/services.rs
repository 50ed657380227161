//! What a node's rosters share: their backend, and the handlers of offline events.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use headcount_cluster::platform::executor::timeout;
use headcount_presence::ClusterPresence;
use headcount_presence::api::json::Codec;
#[cfg(feature = "redis")]
use headcount_redis::RedisPresence;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::backend::Backend;
use crate::offline::{DRAIN_TIMEOUT, UnhandledMarks};
use crate::roster::Roster;
use crate::tasks::Tasks;

/// How long a node that leaves waits for its handlers to release their leases.
const RESIGN_TIMEOUT: Duration = Duration::from_millis(500);

/// The rosters of one node.
pub struct RosterServices {
    /// The node's name, and something that a restart under that name changes.
    pub(crate) process: String,
    /// A simulation neither delays nor records its calls.
    pub(crate) backend: Backend,
    pub(crate) unhandled_marks: UnhandledMarks,
    /// It is cancelled when the node begins to leave, or stops.
    pub(crate) leaving: CancellationToken,
    pub(crate) tasks: Tasks,
    handlers: TaskTracker,
    streams_opened: AtomicU64,
}

impl RosterServices {
    /// Those of a cluster's node. `spawn` runs a task on the node's own runtime.
    pub fn in_cluster(
        (node, process_id): (&str, u64),
        presence: ClusterPresence,
        stopped: CancellationToken,
        spawn: impl Fn(BoxFuture<'static, ()>) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let tasks = Tasks::new(stopped, spawn);
        Self::new(
            (node, process_id),
            Backend::cluster(presence, tasks.clone()),
            tasks,
        )
    }

    /// Those of a node on Redis.
    #[cfg(feature = "redis")]
    pub fn on_redis(presence: &RedisPresence) -> Arc<Self> {
        let runtime = presence.runtime().clone();
        let tasks = Tasks::new(presence.stop_signal(), move |task| {
            drop(runtime.spawn(task));
        });
        Self::new(
            (presence.name(), presence.process_id()),
            Backend::redis(presence.clone()),
            tasks,
        )
    }

    fn new((node, process_id): (&str, u64), backend: Backend, tasks: Tasks) -> Arc<Self> {
        Arc::new(Self {
            process: format!("{node} {process_id:016x}"),
            backend,
            unhandled_marks: UnhandledMarks::default(),
            leaving: tasks.stopped.child_token(),
            tasks,
            handlers: TaskTracker::new(),
            streams_opened: AtomicU64::default(),
        })
    }

    /// Opens a roster.
    pub fn roster<M>(self: &Arc<Self>, codec: &Arc<Codec>, name: &str) -> Roster<M> {
        Roster::new(self.backend.clone(), self, codec, name)
    }

    /// The same in a simulation, which records its calls. With `has_delays`, they can also wait and fail, as
    /// they do on Redis.
    pub fn simulated_roster<M>(
        self: &Arc<Self>,
        codec: &Arc<Codec>,
        name: &str,
        has_delays: bool,
    ) -> Roster<M> {
        Roster::new(self.backend.simulated(has_delays), self, codec, name)
    }

    /// The marks in this node's reporting rosters that have no handler. `None` if it has marked nobody.
    pub fn unhandled_marks(&self) -> Option<u64> {
        self.unhandled_marks.count()
    }

    /// Tells the guards, lets the handlers finish their events, and hands their rosters over.
    pub async fn leave(&self) {
        self.leaving.cancel();
        self.handlers.close();
        if !self.handlers.is_empty() {
            drop(timeout(DRAIN_TIMEOUT + RESIGN_TIMEOUT, self.handlers.wait()).await);
        }
    }

    pub(crate) fn next_stream_number(&self) -> u64 {
        self.streams_opened.fetch_add(1, Ordering::Relaxed)
    }

    /// Runs a task that a leave waits for.
    pub(crate) fn spawn_handler(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.handlers.track_future(task));
    }
}
