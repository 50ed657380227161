//! The per-node services of hosted actors, matchmaking, players and leaderboards.
//!
//! These features are built on [`Leases`], its `Store`, and requests. This module adds:
//!
//! - `threads`: the threads that run their tasks; `watchdog`: reports a blocked actor thread
//! - `counters`: the metrics of hosted actors
//! - `side`: this node's side of the last partition

pub(crate) mod counters;
pub(crate) mod side;
mod threads;
pub(crate) mod watchdog;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use headcount_cluster::platform::executor::{timeout, timeout_at};
use headcount_cluster::{Member, MemberDetails};
use headcount_locks::lease::{LeaseTiming, Leases};
use headcount_locks::store::Store;
use headcount_locks::topology::Topology;
use headcount_presence::{Change, ClusterPresence, Error};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::counters::KindCounters;
use self::side::SideHistory;
pub use self::threads::Threads;
use crate::copies::CopyStore;
use headcount_rpc::{Dispatcher, IncomingRequest, ReceiverEvent, Serving};

/// How long a leaving node waits for its actors to move, beyond the time that their handlers get.
/// `RELEASE_TIMEOUT` then bounds the lease release.
const HANDOVER_MARGIN: Duration = Duration::from_secs(1);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// Extends the node's [`Leases`], to which it dereferences.
pub struct NodeServices {
    pub leases: Arc<Leases>,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) threads: Threads,
    /// Tracks the hosts that have not finished handing over.
    pub(crate) hosts: TaskTracker,
    /// Tracks the calls to actors, which have no pending request between their attempts. A leave closes it,
    /// and waits for those that it has.
    pub calls: TaskTracker,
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
    pub actor_count: AtomicUsize,
    pub snapshot_bytes: AtomicU64,
    /// The snapshots that this node stores as a backup node.
    pub copies: Arc<CopyStore>,
    /// This node's `zone` setting.
    pub zone: Option<String>,
    pub(crate) side: Mutex<SideHistory>,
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
        let leases = Leases::new(
            me,
            zone.as_deref(),
            Store::new(presence),
            dispatcher.limits(),
            timing,
            threads.node.clone(),
        );
        Self {
            side: Mutex::new(SideHistory::new(&leases.store, &me.node)),
            leases: Arc::new(leases),
            copies,
            zone,
            dispatcher,
            threads,
            hosts: TaskTracker::new(),
            calls: TaskTracker::new(),
            forwarders: TaskTracker::new(),
            forwarding_ended: CancellationToken::new(),
            handover_timeout: Mutex::default(),
            kind_counters: Mutex::default(),
            offered_kinds: Mutex::default(),
            deadlock_logged_at: Mutex::default(),
            actor_count: AtomicUsize::new(0),
            snapshot_bytes: AtomicU64::new(0),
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
        self.set_topology(Topology::new(me, self.zone.as_deref(), others));
        self.side.lock().update(&self.store);
    }

    /// Whether the node runs in a simulation.
    pub fn is_simulated(&self) -> bool {
        self.threads.is_simulated()
    }

    /// Whether a persistent node is absent, whose data file may be newer than the cluster's data.
    pub(crate) fn is_missing_files(&self) -> bool {
        self.store.is_missing_files()
    }

    /// Returns the entries of all keys with a prefix. It reads all key names.
    pub(crate) fn entries_with_prefix(&self, prefix: &str) -> Result<Vec<Change>, Error> {
        let watch = self.store.watch_prefix_with_queue(prefix.as_bytes(), 1);
        watch?.current_before_ready()
    }

    /// Hands over all actors, then releases the lease so that other nodes need not wait for it to
    /// expire.
    pub async fn leave(&self) {
        self.leaving.cancel();
        self.hosts.close();
        let handover_timeout = *self.handover_timeout.lock() + HANDOVER_MARGIN;
        let _ = timeout(handover_timeout, self.hosts.wait()).await;
        // A handler that is blocking its thread may still act, so its actor must not move yet.
        if self.actor_count.load(Ordering::Acquire) == 0 {
            let _ = timeout(RELEASE_TIMEOUT, self.release_lease()).await;
        }
        // Peers revoke the lease as soon as this node has left.
        self.leases.close();
        // Callers can flush the held messages only until the node withdraws its request handlers.
        self.forwarders.close();
        let _ = timeout(HANDOVER_MARGIN, self.forwarders.wait()).await;
    }

    /// Waits until the one-way messages that this node holds have been sent on. At the deadline,
    /// the remaining ones are dropped, counted and logged.
    pub async fn finish_forwarding(&self, deadline: Instant) {
        let _ = timeout_at(deadline, self.forwarders.wait()).await;
        self.forwarding_ended.cancel();
        let _ = timeout(RELEASE_TIMEOUT, self.forwarders.wait()).await;
    }

    /// Stops the lease and all tasks. Called when the node has stopped.
    pub fn close(&self) {
        self.leases.close();
        self.threads.close();
    }
}

impl Deref for NodeServices {
    type Target = Arc<Leases>;

    fn deref(&self) -> &Self::Target {
        &self.leases
    }
}
