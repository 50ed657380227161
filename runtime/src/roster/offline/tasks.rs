//! A node's tasks for offline events: the handlers, and the check that each reporting roster has one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use headcount_cluster::platform::executor::{sleep, timeout};
use headcount_presence::internal::marks_key;
use headcount_presence::{Error, Presence as _, Result};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::handler::lease_key;
use crate::any_presence::AnyPresence;

/// How long a node that leaves waits for its handlers to release their leases.
const RESIGN_TIMEOUT: Duration = Duration::from_millis(500);

/// It exceeds a failover, so a roster that has no handler at two checks has none at all.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

const WARNING_INTERVAL: Duration = Duration::from_mins(10);

type Spawn = Box<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>;

pub(crate) struct OfflineTasks {
    node: String,
    spawn: Spawn,
    tracker: TaskTracker,
    leaving: CancellationToken,
    handlers_started: AtomicU64,
    /// `None` until this node has marked a player.
    reporting: Mutex<Option<Reporting>>,
}

#[derive(Default)]
struct Reporting {
    /// The rosters in which this node has marked players, until they have no marks.
    rosters: BTreeMap<Arc<str>, Marks>,
    unhandled_marks: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Marks {
    /// Marked since the last check.
    New,
    Checked,
}

impl OfflineTasks {
    /// `spawn` runs a task on the node's own runtime.
    pub(crate) fn new(
        node: &str,
        spawn: impl Fn(BoxFuture<'static, ()>) + Send + Sync + 'static,
    ) -> Self {
        Self {
            node: node.to_owned(),
            spawn: Box::new(spawn),
            tracker: TaskTracker::new(),
            leaving: CancellationToken::new(),
            handlers_started: AtomicU64::default(),
            reporting: Mutex::default(),
        }
    }

    /// Ends the streams, and hands their rosters over to other servers.
    pub(crate) async fn leave(&self) {
        self.leaving.cancel();
        self.tracker.close();
        if !self.tracker.is_empty() {
            drop(timeout(RESIGN_TIMEOUT, self.tracker.wait()).await);
        }
    }

    /// The marks in this node's reporting rosters that have no handler. `None` if it has marked nobody.
    #[cfg_attr(not(any(feature = "http", feature = "metrics")), allow(dead_code))]
    pub(crate) fn unhandled_marks(&self) -> Option<u64> {
        Some(self.reporting.lock().as_ref()?.unhandled_marks)
    }

    /// Notes that this node has marked a player of a roster.
    pub(in crate::roster) fn note_mark(
        self: &Arc<Self>,
        presence: &AnyPresence,
        roster: &Arc<str>,
    ) {
        let mut reporting = self.reporting.lock();
        let reporting = reporting.get_or_insert_with(|| {
            let checking = Arc::clone(self).check_handlers(presence.without_simulation());
            self.spawn(
                self.leaving
                    .clone()
                    .run_until_cancelled_owned(checking)
                    .map(drop),
            );
            Reporting::default()
        });
        reporting.rosters.insert(Arc::clone(roster), Marks::New);
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        (self.spawn)(self.tracker.track_future(task).boxed());
    }

    pub(super) fn leaving(&self) -> &CancellationToken {
        &self.leaving
    }

    pub(super) fn new_handler_name(&self) -> String {
        let number = self.handlers_started.fetch_add(1, Ordering::Relaxed);
        format!("{} {number}", self.node)
    }

    async fn check_handlers(self: Arc<Self>, presence: AnyPresence) {
        let (mut before, mut warned_at) = (BTreeMap::new(), None::<Instant>);
        loop {
            sleep(CHECK_INTERVAL).await;
            let unhandled = match self.find_unhandled(&presence).await {
                Ok(unhandled) => unhandled,
                Err(Error::Closed) => return,
                Err(_) => continue,
            };
            let lasting = || {
                unhandled
                    .iter()
                    .filter(|(roster, _)| before.contains_key(*roster))
            };
            if let Some(reporting) = &mut *self.reporting.lock() {
                reporting.unhandled_marks = lasting().map(|(_, marks)| *marks as u64).sum();
            }
            if let Some((roster, marks)) = lasting().next()
                && warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
            {
                warned_at = Some(Instant::now());
                tracing::warn!(
                    ?roster,
                    marks,
                    "no server handles the offline events of a roster, so each of its players keeps a \
                     mark; call `offline` on some servers, or stop reporting"
                );
            }
            before = unhandled;
        }
    }

    /// The number of marks in each roster that has some, and no handler.
    async fn find_unhandled(&self, presence: &AnyPresence) -> Result<BTreeMap<Arc<str>, usize>> {
        let mut unhandled = BTreeMap::new();
        let rosters = self.with_rosters(|all| {
            for marks in all.values_mut() {
                *marks = Marks::Checked;
            }
            all.keys().cloned().collect::<Vec<_>>()
        });
        for roster in rosters {
            let marks = presence.hlen(marks_key(roster.as_bytes())).await?;
            if marks == 0 {
                self.with_rosters(|all| {
                    if all.get(&roster) == Some(&Marks::Checked) {
                        all.remove(&roster);
                    }
                });
            } else if presence.exists(lease_key(&roster)).await? == 0 {
                unhandled.insert(roster, marks);
            }
            tokio::task::consume_budget().await;
        }
        Ok(unhandled)
    }

    fn with_rosters<T>(&self, access: impl FnOnce(&mut BTreeMap<Arc<str>, Marks>) -> T) -> T {
        access(&mut self.reporting.lock().get_or_insert_default().rosters)
    }
}
