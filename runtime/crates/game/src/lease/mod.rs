//! Node leases and other services shared by hosted actors, locks and leaderboards.
//!
//! These features are built on the `Store` and on requests. This module adds:
//!
//! - `renewal`: the node's lease, which bounds how long it may hold actors and locks without
//!   renewal
//! - `threads`: the threads that run their tasks; `watchdog`: reports a blocked actor thread
//! - `counters`: the metrics of hosted actors; `topology`: the zones of the nodes
//! - `side`: this node's side of the last partition

pub(crate) mod counters;
pub mod renewal;
pub(crate) mod side;
mod threads;
pub(crate) mod topology;
pub(crate) mod watchdog;

use std::any::{Any, TypeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use headcount_cluster::platform::executor::{sleep, timeout, timeout_at};
pub(crate) use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_cluster::{Member, MemberDetails, NodeId, Origin};
use headcount_presence::{Change, ClusterPresence, Error, HomeRequires};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::counters::KindCounters;
use self::renewal::{LeaseState, LeaseTiming};
use self::side::SideHistory;
pub use self::threads::Threads;
use self::topology::Topology;
use crate::copies::CopyStore;
use crate::store::Store;
use headcount_rpc::{Dispatcher, IncomingRequest, ReceiverEvent, Serving};

/// How long a leaving node waits for its actors to move, beyond the time that their handlers get.
/// `RELEASE_TIMEOUT` then bounds the lease release.
const HANDOVER_MARGIN: Duration = Duration::from_secs(1);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

type SharedInstances = BTreeMap<(TypeId, String), Weak<dyn Any + Send + Sync>>;

/// The locks that this node holds or is acquiring.
#[derive(Default)]
pub(crate) struct HeldLocks {
    pub(crate) values: BTreeSet<String>,
    /// Whether a task releases this node's other values.
    pub(crate) is_watched: bool,
}

pub struct NodeServices {
    pub me: NodeId,
    pub(crate) store: Store,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) threads: Threads,
    pub leases: LeaseState,
    /// Cancelled to make the hosts hand over their actors.
    pub(crate) leaving: CancellationToken,
    /// Tracks the hosts that have not finished handing over.
    pub(crate) hosts: TaskTracker,
    /// Tracks the tasks that hold one-way messages for moving actors.
    pub(crate) forwarders: TaskTracker,
    /// Cancelled when a leave can wait no longer for those tasks.
    pub(crate) forwarding_ended: CancellationToken,
    /// The longest time that a host on this node gives its handlers when it stops.
    pub(crate) handover_timeout: Mutex<Duration>,
    /// By escaped kind name.
    pub(crate) kind_counters: Mutex<BTreeMap<String, Arc<KindCounters>>>,
    /// The escaped kinds of which this node has offered game servers.
    pub(crate) offered_kinds: Mutex<BTreeSet<String>>,
    pub(crate) deadlock_logged_at: Mutex<Option<Instant>>,
    pub(crate) locks: Mutex<HeldLocks>,
    pub actor_count: AtomicUsize,
    pub snapshot_bytes: AtomicU64,
    /// The snapshots that this node stores as a backup node.
    pub copies: Arc<CopyStore>,
    /// This node's `zone` setting.
    pub zone: Option<String>,
    topology: Mutex<Arc<Topology>>,
    pub(crate) side: Mutex<SideHistory>,
    initial_origin: Origin,
    next_token: AtomicU64,
    instances: Mutex<SharedInstances>,
}

impl NodeServices {
    pub fn new(
        me: &Member,
        presence: &ClusterPresence,
        dispatcher: Arc<Dispatcher>,
        threads: Threads,
        timing: LeaseTiming,
        copies: Arc<CopyStore>,
        zone: Option<String>,
    ) -> Self {
        let store = Store::new(presence);
        Self {
            topology: Mutex::new(Arc::new(Topology::new(me, zone.as_deref(), &[]))),
            side: Mutex::new(SideHistory::new(&store, &me.node)),
            leases: LeaseState::new(timing, dispatcher.limits().home_requires),
            copies,
            zone,
            me: me.node.clone(),
            store,
            dispatcher,
            threads,
            leaving: CancellationToken::new(),
            hosts: TaskTracker::new(),
            forwarders: TaskTracker::new(),
            forwarding_ended: CancellationToken::new(),
            handover_timeout: Mutex::default(),
            kind_counters: Mutex::default(),
            offered_kinds: Mutex::default(),
            deadlock_logged_at: Mutex::default(),
            locks: Mutex::default(),
            actor_count: AtomicUsize::new(0),
            snapshot_bytes: AtomicU64::new(0),
            initial_origin: me.origin(),
            next_token: AtomicU64::new(1),
            instances: Mutex::default(),
        }
    }

    /// Serves requests with a handler that never waits.
    pub(crate) async fn serve(
        self: &Arc<Self>,
        name: &str,
        handle: fn(&Self, IncomingRequest),
    ) -> Option<Serving> {
        // The services own the dispatcher, which owns this receiver.
        let weak = Arc::downgrade(self);
        let receiver = move |event| {
            if let (ReceiverEvent::Request(request), Some(services)) = (event, weak.upgrade()) {
                handle(&services, request);
            }
        };
        // This fails only if the node is stopping.
        (self.dispatcher.serve(name, Arc::new(receiver)).await).ok()
    }

    /// Records the current members.
    pub fn update_topology(&self, me: &Member, others: &[MemberDetails]) {
        *self.topology.lock() = Arc::new(Topology::new(me, self.zone.as_deref(), others));
        self.side.lock().update(&self.store);
    }

    /// The members and their zones, at most one gossip interval ago.
    pub(crate) fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.lock())
    }

    /// Whether a member runs a release that knows no copies, sleep or alarms.
    pub(crate) fn has_older_peer(&self) -> bool {
        self.store.has_peer_before_0_1_4()
    }

    /// Whether the node runs in a simulation.
    pub fn is_simulated(&self) -> bool {
        self.threads.is_simulated()
    }

    /// Whether a graceful leave has begun.
    pub fn is_leaving(&self) -> bool {
        self.leaving.is_cancelled()
    }

    /// Returns a token that is unique across all nodes and restarts.
    pub(crate) fn unique_token(&self) -> String {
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
    pub(crate) fn shared_instance<T: Any + Send + Sync>(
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
    pub(crate) async fn wait_until_ready(&self) -> bool {
        let mut backoff = RETRY_BACKOFF;
        while !self.leaving.is_cancelled() && !self.store.is_ready() {
            sleep(backoff.next_span()).await;
        }
        !self.leaving.is_cancelled()
    }

    /// Whether [`unique_token`](Self::unique_token) has returned this in this process.
    pub(crate) fn is_own_token(&self, token: &str) -> bool {
        token.starts_with(&format!("{:016x}", self.initial_origin.0))
    }

    pub(crate) fn requires_majority(&self) -> bool {
        self.dispatcher.limits().home_requires == HomeRequires::Majority
    }

    /// Whether a minority of the nodes may be running behind a partition, and restoring actors there.
    pub(crate) fn may_be_on_larger_side(&self) -> bool {
        let topology = self.topology();
        self.store.read(|view| {
            if view.may_be_cut_off() {
                return false;
            }
            // The topology does not show yet that a node has just been marked Down.
            let running = view.running_nodes();
            let mut peers = topology.peers.iter();
            peers.any(|(node, peer)| !running.contains(node) && !view.has_crashed(peer.origin))
        })
    }

    /// Whether this node may be on a side of a partition that is not the largest.
    pub(crate) fn is_in_minority(&self) -> bool {
        self.store.read(|view| !view.sees_majority())
    }

    /// Whether a persistent node is absent, whose data file may be newer than the cluster's data.
    pub(crate) fn is_missing_files(&self) -> bool {
        self.store.is_missing_files()
    }

    /// Returns the entries of all keys with a prefix. It reads all key names.
    pub(crate) fn entries_with_prefix(&self, prefix: &str) -> Result<Vec<Change>, Error> {
        let watch = self.store.watch_prefix_with_queue(prefix.as_bytes(), 1);
        watch?.current()
    }

    /// Hands over all actors, then releases the lease so that other nodes need not wait for it to
    /// expire.
    pub async fn leave(&self) {
        self.leaving.cancel();
        self.hosts.close();
        let handover_timeout = *self.handover_timeout.lock() + HANDOVER_MARGIN;
        let _ = timeout(handover_timeout, self.hosts.wait()).await;
        // Keep the lease while any actor remains: a handler that is blocking its thread may still
        // act.
        if self.actor_count.load(Ordering::Acquire) == 0 {
            let _ = timeout(RELEASE_TIMEOUT, self.release_lease()).await;
        }
    }

    /// Waits until the one-way messages that this node holds have been sent on. At the deadline,
    /// the remaining ones are dropped, counted and logged.
    pub async fn finish_forwarding(&self, deadline: Instant) {
        self.forwarders.close();
        let _ = timeout_at(deadline, self.forwarders.wait()).await;
        self.forwarding_ended.cancel();
        let _ = timeout(RELEASE_TIMEOUT, self.forwarders.wait()).await;
    }

    /// Stops the lease and all tasks. Called when the node has stopped.
    pub fn close(&self) {
        self.leaving.cancel();
        self.leases.close();
        self.threads.close();
    }
}
