//! Node leases, and the state that their users on one node share.
//!
//! A node's lease bounds how long it may hold locks and actors without renewal. `renewal` has the
//! protocol.

mod renewal;

use std::any::{Any, TypeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use headcount_cluster::platform::executor::sleep;
use headcount_cluster::platform::spawner::Spawner;
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_cluster::{Member, NodeId, Origin};
use headcount_presence::{HomeRequires, Limits};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use self::renewal::LeaseState;
pub use self::renewal::{LeaseTerm, LeaseTiming, parse_origin};
use crate::store::Store;
use crate::topology::Topology;

/// Renews this node's lease, and revokes the expired leases of other nodes.
pub struct Leases {
    pub me: NodeId,
    pub store: Store,
    /// Cancelled to end the waits for locks, and to make the hosts hand over their actors.
    pub leaving: CancellationToken,
    pub(crate) node_thread: Spawner,
    pub(crate) locks: Mutex<HeldLocks>,
    pub(crate) home_wait: Duration,
    home_requires: HomeRequires,
    state: LeaseState,
    topology: Mutex<Arc<Topology>>,
    initial_origin: Origin,
    next_token: AtomicU64,
    instances: Mutex<SharedInstances>,
}

type SharedInstances = BTreeMap<(TypeId, String), Weak<dyn Any + Send + Sync>>;

/// The locks that this node holds or is acquiring.
#[derive(Default)]
pub(crate) struct HeldLocks {
    pub(crate) values: BTreeSet<String>,
    /// Whether a task releases this node's other values.
    pub(crate) is_watched: bool,
}

impl Leases {
    pub fn new(
        me: &Member,
        zone: Option<&str>,
        store: Store,
        limits: &Limits,
        timing: LeaseTiming,
        node_thread: Spawner,
    ) -> Self {
        Self {
            me: me.node.clone(),
            store,
            leaving: CancellationToken::new(),
            node_thread,
            locks: Mutex::default(),
            home_wait: limits.home_wait,
            home_requires: HomeRequires::Majority,
            state: LeaseState::new(timing, HomeRequires::Majority),
            topology: Mutex::new(Arc::new(Topology::new(me, zone, &[]))),
            initial_origin: me.origin(),
            next_token: AtomicU64::new(1),
            instances: Mutex::default(),
        }
    }

    pub fn set_topology(&self, topology: Topology) {
        *self.topology.lock() = Arc::new(topology);
    }

    /// The members and their zones, at most one gossip interval ago.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.lock())
    }

    /// Whether a graceful leave has begun.
    pub fn is_leaving(&self) -> bool {
        self.leaving.is_cancelled()
    }

    /// Returns a token that is unique across all nodes and restarts.
    pub fn unique_token(&self) -> String {
        self.token_of(self.initial_origin)
    }

    /// Returns a unique token that begins with an origin of this node.
    pub(crate) fn token_of(&self, origin: Origin) -> String {
        format!(
            "{:016x}{:x}",
            origin.0,
            self.next_token.fetch_add(1, Ordering::Relaxed)
        )
    }

    /// Whether [`unique_token`](Self::unique_token) has returned this in this process.
    pub(crate) fn is_own_token(&self, token: &str) -> bool {
        token.starts_with(&format!("{:016x}", self.initial_origin.0))
    }

    /// Returns this node's shared instance of `T` for `name`, creating it if needed. It lives while
    /// it is referenced.
    pub fn shared_instance<T: Any + Send + Sync>(
        &self,
        name: &str,
        make: impl FnOnce() -> T,
    ) -> Arc<T> {
        let (mut instances, key) = (self.instances.lock(), (TypeId::of::<T>(), name.to_owned()));
        instances
            .get(&key)
            .and_then(|instance| instance.upgrade()?.downcast().ok())
            .unwrap_or_else(|| {
                let instance = Arc::new(make());
                let replaced = instances.insert(key, Arc::downgrade(&instance) as _);
                if replaced.is_none() {
                    instances.retain(|_, instance| instance.strong_count() > 0);
                }
                instance
            })
    }

    /// Waits until the node has loaded the cluster's data. Returns false if it leaves or stops
    /// first.
    pub async fn wait_until_ready(&self) -> bool {
        let mut backoff = RETRY_BACKOFF;
        while !self.leaving.is_cancelled() && !self.store.is_ready() {
            sleep(backoff.next_span()).await;
        }
        // The application's calls follow a moment later, which is worth no further backoff.
        while !self.leaving.is_cancelled() && self.store.holds_calls() {
            let opened = self.store.wait_for_ready();
            drop(self.leaving.run_until_cancelled(opened).await);
        }
        !self.leaving.is_cancelled()
    }

    pub fn requires_majority(&self) -> bool {
        self.home_requires == HomeRequires::Majority
    }

    /// Ends this node's term without releasing its lease. Called when the node has stopped.
    pub fn close(&self) {
        self.leaving.cancel();
        self.state.close();
    }
}
