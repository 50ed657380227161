//! What a node's rosters share: its guards, and the tasks behind kicks, exclusive logins, lost seats
//! and offline events. A task starts with the first call that needs it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use headcount_cluster::platform::executor::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::exclusive::ExclusiveRosters;
use super::kicks::KickOrders;
use super::logins::Logins;
use super::offline::{DRAIN_TIMEOUT, UnhandledMarks};
use crate::any_presence::AnyPresence;

/// How long a node that leaves waits for its handlers to release their leases.
const RESIGN_TIMEOUT: Duration = Duration::from_millis(500);

type Spawn = Box<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>;

pub(crate) struct RosterServices {
    /// The node's name, and something that a restart under that name changes.
    pub(super) process: String,
    /// A handle whose calls a simulation neither delays nor records.
    pub(super) presence: AnyPresence,
    pub(super) logins: Logins,
    pub(super) kicks: KickOrders,
    pub(super) exclusive: ExclusiveRosters,
    pub(super) lost_seats_task: OnceLock<()>,
    pub(crate) unhandled_marks: UnhandledMarks,
    /// It is cancelled when the node begins to leave, or stops.
    pub(super) leaving: CancellationToken,
    pub(super) stopped: CancellationToken,
    spawn: Spawn,
    handlers: TaskTracker,
    streams_opened: AtomicU64,
}

impl RosterServices {
    /// `spawn` runs a task on the node's own runtime.
    pub(crate) fn new(
        (node, process_id): (&str, u64),
        presence: &AnyPresence,
        stopped: CancellationToken,
        spawn: impl Fn(BoxFuture<'static, ()>) + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            process: format!("{node} {process_id:016x}"),
            presence: presence.without_simulation(),
            logins: Logins::default(),
            kicks: KickOrders::default(),
            exclusive: ExclusiveRosters::default(),
            lost_seats_task: OnceLock::new(),
            unhandled_marks: UnhandledMarks::default(),
            leaving: stopped.child_token(),
            stopped,
            spawn: Box::new(spawn),
            handlers: TaskTracker::new(),
            streams_opened: AtomicU64::default(),
        })
    }

    /// Tells the guards, lets the handlers finish their events, and hands their rosters over.
    pub(crate) async fn leave(&self) {
        self.leaving.cancel();
        self.handlers.close();
        if !self.handlers.is_empty() {
            drop(timeout(DRAIN_TIMEOUT + RESIGN_TIMEOUT, self.handlers.wait()).await);
        }
    }

    pub(super) fn next_stream_number(&self) -> u64 {
        self.streams_opened.fetch_add(1, Ordering::Relaxed)
    }

    /// Runs a task until the node stops.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.stopped.clone().run_until_cancelled_owned(task);
        (self.spawn)(task.map(drop).boxed());
    }

    /// The same for a task that a leave waits for.
    pub(super) fn spawn_handler(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(self.handlers.track_future(task));
    }
}
