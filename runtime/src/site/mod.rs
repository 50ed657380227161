//! What hosted actors, locks and rankings need of their node.
//!
//! They stand on the public API of presence, on requests, and on two things of their own:
//!
//! - `lease`: the time for which the fleet leaves something to this node
//! - `threads`: where their tasks run

pub(crate) mod lease;
mod threads;

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use headcount_cluster::{Member, NodeId, Origin};
use headcount_presence::ClusterPresence;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::lease::Leases;
#[cfg(feature = "resp")]
pub(crate) use self::threads::Spawner;
pub(crate) use self::threads::Threads;
use crate::requests::Exchange;

/// How long a leaving node waits for its actors to move, and then for the end of its lease.
const HANDOVER: Duration = Duration::from_secs(3);
const LAST_CALL: Duration = Duration::from_secs(1);

type Parts = BTreeMap<(TypeId, String), Weak<dyn Any + Send + Sync>>;

pub(crate) struct Site {
    pub(crate) me: NodeId,
    pub(crate) presence: ClusterPresence,
    pub(crate) exchange: Arc<Exchange>,
    pub(crate) threads: Threads,
    pub(crate) leases: Leases,
    /// Tells hosts to hand their actors over,
    pub(crate) leaving: CancellationToken,
    /// and knows when all have.
    pub(crate) hosts: TaskTracker,
    pub(crate) actors: AtomicUsize,
    pub(crate) saved_bytes: AtomicU64,
    started_as: Origin,
    tokens: AtomicU64,
    parts: Mutex<Parts>,
}

impl Site {
    pub(crate) fn new(
        me: &Member,
        presence: ClusterPresence,
        exchange: Arc<Exchange>,
        threads: Threads,
        detection_time: Duration,
    ) -> Self {
        Self {
            me: me.node.clone(),
            presence,
            exchange,
            threads,
            leases: Leases::new(detection_time),
            leaving: CancellationToken::new(),
            hosts: TaskTracker::new(),
            actors: AtomicUsize::new(0),
            saved_bytes: AtomicU64::new(0),
            started_as: me.origin(),
            tokens: AtomicU64::new(1),
            parts: Mutex::default(),
        }
    }

    /// A word that no node gives again.
    pub(crate) fn token(&self) -> String {
        format!("{:016x}{:x}", self.started_as.0, self.tokens.fetch_add(1, Ordering::Relaxed))
    }

    /// This node's one value of a type and a name, which lives while it is used.
    pub(crate) fn part<T: Any + Send + Sync>(&self, name: &str, make: impl FnOnce() -> T) -> Arc<T> {
        let (mut parts, key) = (self.parts.lock(), (TypeId::of::<T>(), name.to_owned()));
        parts.get(&key).and_then(|part| part.upgrade()?.downcast().ok()).unwrap_or_else(|| {
            let part = Arc::new(make());
            parts.retain(|_, part| part.strong_count() > 0);
            parts.insert(key, Arc::downgrade(&part) as _);
            part
        })
    }

    /// Waits until the node has the cluster's data. Returns false when it leaves or ends first.
    pub(crate) async fn ready(&self) -> bool {
        let mut backoff = Backoff::default();
        while !self.leaving.is_cancelled() && self.presence.shared().read(|state, _| state.ready().is_none()) {
            backoff.wait().await;
        }
        !self.leaving.is_cancelled()
    }

    /// Hands all actors over, and ends the lease so that no node waits for it to lapse.
    pub(crate) async fn leave(&self) {
        self.leaving.cancel();
        self.hosts.close();
        let _ = timeout(HANDOVER, self.hosts.wait()).await;
        // A handler that blocks its thread may still act.
        if self.actors.load(Ordering::Acquire) == 0 {
            let _ = timeout(LAST_CALL, self.end_lease()).await;
        }
    }

    /// The node has ended.
    pub(crate) fn close(&self) {
        self.leaving.cancel();
        self.leases.close();
        self.threads.close();
    }
}

/// The answer to a command that this node's replica gives at once.
pub(crate) fn at_once<T>(command: impl Future<Output = T>) -> T {
    command.now_or_never().expect("a command that needs no home and no confirmation does not wait")
}

/// The waits between attempts: short at first, because most obstacles are a write that is on its way.
#[derive(Default)]
pub(crate) struct Backoff(Duration);

impl Backoff {
    pub(crate) async fn wait(&mut self) {
        self.0 = (self.0 * 2).clamp(Duration::from_millis(1), Duration::from_millis(100));
        sleep(self.0).await;
    }
}
