//! Node leases, and the state that their users on one node share.
//!
//! A node's lease bounds how long it may hold locks and actors without renewal. `renewal` has the
//! protocol.

mod absences;
mod observation;
mod renewal;

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use headcount_cluster::platform::executor::sleep;
use headcount_cluster::platform::spawner::Spawner;
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_cluster::{Member, NodeId, Origin};
use headcount_presence::Limits;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::absences::Absences;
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
    /// By value, the keys of the locks that this node holds or is acquiring.
    pub(crate) locks: Mutex<BTreeMap<String, String>>,
    pub(crate) has_used_locks: Once,
    pub(crate) home_wait: Duration,
    state: LeaseState,
    topology: Mutex<Arc<Topology>>,
    absences: Mutex<Absences>,
    reassertions: watch::Sender<()>,
    initial_origin: Origin,
    next_token: AtomicU64,
    instances: Mutex<SharedInstances>,
}

type SharedInstances = BTreeMap<(TypeId, String), Weak<dyn Any + Send + Sync>>;

impl Leases {
    /// Call it before the data of any peer arrives.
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
            state: LeaseState::new(timing, &store),
            store,
            leaving: CancellationToken::new(),
            node_thread,
            locks: Mutex::default(),
            has_used_locks: Once::new(),
            home_wait: limits.home_wait,
            topology: Mutex::new(Arc::new(Topology::new(me, zone, &[]))),
            absences: Mutex::default(),
            reassertions: watch::Sender::new(()),
            initial_origin: me.origin(),
            next_token: AtomicU64::new(1),
            instances: Mutex::default(),
        }
    }

    pub fn set_topology(&self, topology: Topology) {
        let mut absences = self.absences.lock();
        if self.store.read(|view| absences.update(&topology, view)) {
            self.reassertions.send_replace(());
        }
        *self.topology.lock() = Arc::new(topology);
    }

    /// Changes whenever this node must write its locks and claims again, because a missing node may be
    /// running behind a partition.
    pub fn reassertions(&self) -> watch::Receiver<()> {
        self.reassertions.subscribe()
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

    /// Ends this node's term without releasing its lease. Call it before the node's sockets close,
    /// because peers then revoke the lease at once.
    pub fn close(&self) {
        self.leaving.cancel();
        self.state.close();
    }

    /// Returns a guard that calls [`close`](Self::close), also during a panic.
    pub fn close_on_drop(self: &Arc<Self>) -> impl Sized + use<> {
        struct Guard(Arc<Leases>);

        impl Drop for Guard {
            fn drop(&mut self) {
                self.0.close();
            }
        }

        Guard(Arc::clone(self))
    }
}
