//! The protocol: the core state machine, which connects a [`Replica`] to its peers.
//!
//! The core has no I/O, clock or task. Its inputs are commands, frames, link events, membership
//! changes and time. Its outputs are frames ([`State::poll_stream`], [`State::poll_bulk`]) and
//! events ([`State::poll_event`]). After every input, the shell polls for outputs until there are
//! none.

pub(crate) mod atomic;
mod atomic_driver;
pub(crate) mod consensus;
mod disk;
mod event;
mod maintenance;
mod membership;
mod messaging;
pub(crate) mod monitoring;
mod peers;
pub(crate) mod replication;
mod returning_nodes;
pub(crate) mod seats;
mod snapshot_scan;
mod staging;
#[cfg(test)]
mod tests;
mod tools;
mod topics;

use std::ops::Deref;

use bytes::Bytes;
use headcount_cluster::{Member, NodeId, Origin, WallMs};
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use self::atomic::AtomicState;
use self::consensus::Consensus;
pub use self::consensus::{
    Confirmation, LogWrite, Remedy, RoundStart, Shortfall, StoredLog, Voters,
};
use self::disk::DiskState;
pub use self::disk::{Checkpoint, FileOwner, FileWait, Restore, SkipReason, UnusedFile};
use self::event::Events;
pub use self::event::StateEvent;
use self::maintenance::expiry::ExpiryChecks;
use self::maintenance::timers::ClockCheck;
use self::monitoring::health_checks::HealthHistory;
use self::monitoring::notices::Notices;
use self::monitoring::slow_nodes::SlowNodes;
pub use self::monitoring::view::{ClusterView, PeerView};
pub use self::peers::PATIENCE;
use self::peers::Peers;
pub(crate) use self::peers::{Audience, Awaited, Recipients};
use self::replication::comparison::Comparison;
use self::replication::gc_holds::GcHolds;
use self::replication::incoming_ops::IncomingOps;
pub use self::replication::lag::Lag;
use self::replication::lag::LagMonitor;
use self::replication::origin_gc::OriginGc;
use self::replication::pulls::Pulls;
use self::replication::readiness::Readiness;
use self::replication::snapshot_load::SnapshotLoader;
pub use self::replication::startup_quorum::QuorumShortfall;
pub use self::replication::startup_wait::StartupWait;
pub use self::replication::write_mark::WriteMark;
use self::returning_nodes::ReturningNodes;
use self::seats::Seats;
pub use self::tools::Outage;
use self::topics::PubSub;
use crate::format::dot::Owner;
pub use crate::format::journal::Journal;
use crate::format::op::Action;
use crate::replica::AtomicWrite;
pub use crate::replica::Replica;
use crate::replica::reads::inspect::{InspectLimits, KeyInfo};
use crate::telemetry::hot_names::{HotNames, READS_PER_SAMPLE};
use crate::telemetry::stats::Stats;
pub use crate::telemetry::uptime::TICK_INTERVAL;
use crate::types::batch_sizes::BatchSizes;
use crate::types::limits::Limits;

/// The complete state of one node.
#[derive(Debug)]
pub struct State {
    /// The data, and the commands on it.
    pub replica: Replica,
    batch_sizes: BatchSizes,
    pub(crate) pubsub: PubSub,
    atomic: AtomicState,
    consensus: Consensus,
    seats: Seats,
    slow_nodes: SlowNodes,
    pub(crate) peers: Peers,
    returning: ReturningNodes,
    /// The last local operation that any peer has acknowledged. That peer may be Gone by now.
    max_acked: u64,
    origin_gc: OriginGc,
    gc_holds: GcHolds,
    pulls: Pulls,
    lag: LagMonitor,
    /// The peers that have yet to get the version vector in this cycle of gossip rounds.
    gossip_cycle: Vec<Origin>,
    incoming: IncomingOps,
    snapshot_loader: SnapshotLoader,
    comparison: Comparison,
    readiness: Readiness,
    clock_check: ClockCheck,
    expiry: ExpiryChecks,
    disk: DiskState,
    /// The pops of a staged transaction, which are recorded at its commit.
    held_pops: Vec<AtomicWrite>,
    events: Events,
    rng: SmallRng,
    stats: Stats,
    notices: Notices,
    /// It has its own lock, because readers share the state lock.
    hot_reads: Mutex<HotNames>,
    health: HealthHistory,
    /// Where the sweep of the marks of sorted sets continues.
    mark_cursor: u32,
}

/// Gives every part read access to the replica. Writes must go through `self.replica` explicitly.
impl Deref for State {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl State {
    /// Creates a standalone node that never has peers. `seed` seeds the hashing of names.
    pub fn local(limits: Limits, seed: u64) -> Self {
        Self::with_origin(Origin(0), None, limits, WallMs(0), seed)
    }

    /// Creates a cluster node. `seed` seeds the hashing of names and the choice of peers for
    /// anti-entropy. Keep it secret if names come from untrusted input.
    pub fn clustered(me: &Member, limits: Limits, now: WallMs, seed: u64) -> Self {
        let mut state = Self::with_origin(me.origin(), Some(me.node.clone()), limits, now, seed);
        state.begin_membership(me);
        state
    }

    /// Prepares a new or restored state to run as a member of a cluster.
    fn begin_membership(&mut self, me: &Member) {
        self.atomic.primary.incarnation = Some(me.incarnation);
        self.consensus = Consensus::new(me.origin());
        self.consensus.machine = me.addr.ip();
        self.pubsub.expect_peers();
    }

    fn with_origin(
        origin: Origin,
        node: Option<NodeId>,
        limits: Limits,
        now: WallMs,
        seed: u64,
    ) -> Self {
        Self {
            pubsub: PubSub::new(&limits, seed),
            replica: Replica::new(origin, node, limits, now, seed),
            batch_sizes: BatchSizes::default(),
            atomic: AtomicState::default(),
            consensus: Consensus::new(origin),
            seats: Seats::default(),
            slow_nodes: SlowNodes::default(),
            peers: Peers::default(),
            returning: ReturningNodes::new(),
            max_acked: 0,
            origin_gc: OriginGc::default(),
            gc_holds: GcHolds::default(),
            incoming: IncomingOps::default(),
            snapshot_loader: SnapshotLoader::default(),
            comparison: Comparison::default(),
            pulls: Pulls::default(),
            lag: LagMonitor::default(),
            gossip_cycle: Vec::new(),
            readiness: Readiness::default(),
            clock_check: ClockCheck::default(),
            expiry: ExpiryChecks::default(),
            disk: DiskState::default(),
            held_pops: Vec::new(),
            events: Events::new(),
            rng: SmallRng::seed_from_u64(seed),
            stats: Stats::default(),
            notices: Notices::default(),
            hot_reads: Mutex::default(),
            health: HealthHistory::default(),
            mark_cursor: 0,
        }
    }

    /// How many times a member has been marked Down. While this is unchanged, every node that was
    /// Up is still Up or is Gone.
    pub fn suspicions(&self) -> u64 {
        self.peers.suspicions()
    }

    /// Returns the next event for the shell.
    pub fn poll_event(&mut self) -> Option<StateEvent> {
        self.events.pop_front()
    }

    /// Returns whether there may be something to send, and clears that flag.
    #[inline]
    pub fn take_output(&mut self) -> bool {
        self.notify_removed_expired();
        self.mark_peers_after_write();
        self.peers.take_output()
    }

    /// Like [`take_output`](Self::take_output), but leaves the flag for the shell's other work.
    #[inline]
    pub(crate) fn take_frame_output(&mut self) -> bool {
        self.notify_removed_expired();
        self.mark_peers_after_write();
        self.peers.take_frame_output()
    }

    /// Takes the few peers for which the last input queued a frame, if nothing else is queued. The
    /// caller must send the frames.
    #[inline]
    pub(crate) fn take_recipients(&mut self) -> Recipients {
        self.peers.take_recipients()
    }

    #[inline]
    fn mark_peers_after_write(&mut self) {
        if std::mem::take(&mut self.replica.has_logged) {
            let is_urgent = std::mem::take(&mut self.replica.has_logged_urgent);
            self.peers
                .handle_local_write(self.replica.last_seq(), is_urgent);
        }
    }

    /// Describes the visible contents of a key. Returns `None` if the key does not exist.
    pub fn inspect(&self, key: &[u8], limit: InspectLimits, now: WallMs) -> Option<KeyInfo> {
        self.describe_key(key, self.executor(), limit, now)
    }

    /// The keys that this node recently wrote most and the topics that it published to most, each
    /// with its approximate rate per second.
    pub fn hottest(&self, limit: usize) -> [Vec<(Bytes, f64)>; 2] {
        [&self.hot_keys, self.pubsub.hot_topics()]
            .map(|hot| hot.top(limit, self.limits.gossip_interval))
    }

    /// Counts [`READS_PER_SAMPLE`] reads of a key.
    pub fn record_read_sample(&self, key: &[u8]) {
        self.hot_reads.lock().record(key);
    }

    /// Like [`hottest`](Self::hottest), for the keys whose reads were sampled most.
    pub fn most_read(&self, limit: usize) -> Vec<(Bytes, f64)> {
        self.hot_reads
            .lock()
            .top(limit, self.limits.gossip_interval / READS_PER_SAMPLE)
    }

    /// Whether a snapshot is being loaded. Its entries become visible before the version vector
    /// covers them.
    pub fn is_loading(&self) -> bool {
        self.snapshot_loader.is_active()
    }

    /// Does less background work in each lock acquisition, because a game loop waits for it.
    pub(crate) fn shorten_slices(&mut self) {
        const MAX_ENTRIES: usize = 64;
        let sizes = &mut self.batch_sizes;
        sizes.slice_entries = sizes.slice_entries.min(MAX_ENTRIES);
        sizes.chunk_entries = sizes.chunk_entries.min(2 * MAX_ENTRIES);
    }

    /// Ends a session and removes its entries and subscriptions on all nodes.
    pub fn end_session(&mut self, session: Owner, now: WallMs) {
        if self.closed {
            return;
        }
        if self.keyspace.ledger.owns_any(self.me, session) {
            self.replica.commit(now, Action::EndSession { session });
        }
        self.pubsub.end_session(&mut self.peers, session);
        self.replica.release_session(session);
    }

    /// Ends the sessions of disconnected clients whose grace period is over, until about one slice
    /// of entries is removed.
    fn end_expired_clients(&mut self, now: WallMs) {
        let mut budget = self.batch_sizes.slice_entries;
        while budget > 0
            && let Some(session) = self.replica.pop_expired_client(now)
        {
            budget = budget.saturating_sub(self.count_owned(session).max(1));
            self.end_session(session, now);
        }
    }

    /// Closes the node: all further commands fail. Entries are left unchanged. Subscriptions and
    /// watches end when the result is dropped, which takes long and needs no lock.
    pub fn close(&mut self) -> impl Send + use<> {
        self.record_stop();
        self.replica.closed = true;
        self.request_acks();
        let subscriptions = self.pubsub.close(&mut self.peers);
        self.close_atomic();
        (subscriptions, self.replica.keyspace.watches.close())
    }

    /// Takes data that is expensive to drop. The caller should drop it where that blocks nothing
    /// else.
    pub fn take_deferred_drop(&mut self) -> Option<impl Send + use<>> {
        self.snapshot_loader.take_deferred_drop()
    }

    /// Does one bounded slice of background work. Returns whether more remains.
    pub fn work(&mut self, now: WallMs) -> bool {
        self.detect_stall(now);
        self.update_overdue(now);
        self.work_on_backlog(now);
        self.replica.sweep_presences(self.batch_sizes.slice_entries);
        self.replica
            .purge_gone_entries(self.batch_sizes.slice_entries);
        let has_pubsub_work = self.pubsub.work(self.batch_sizes.slice_entries);
        self.end_expired_clients(now);
        self.merge_slice(now);
        self.measure_lag(now);
        self.replica.notify_watchers(None, now);
        self.handle_time(now);
        self.drive_atomic(now);
        let due = self.keyspace.deadlines.is_due(now) || self.has_atomic_work();
        due || self.has_backlog()
            || has_pubsub_work
            || !self.pending_purge.is_empty()
            || !self.keyspace.watches.presences.sweeps.is_empty()
            || self.has_expired_client(now)
            || self.snapshot_loader.is_merging()
    }

    /// Returns the node's metrics.
    pub fn stats(&self) -> Stats {
        let mine = self.origins.get(self.me);
        let mut owned_entries: Vec<(Origin, usize)> = vec![(mine.origin, 0)];
        for (&ix, &slots) in self.keyspace.ledger.owned().origin_counts() {
            match self.origins.name(ix) {
                origin if ix == self.me => owned_entries[0] = (origin, slots),
                origin => owned_entries.push((origin, slots)),
            }
        }
        Stats {
            keys: self.keyspace.keys.len(),
            rows: self.keyspace.ledger.entries(),
            memory_bytes: self.keyspace.ledger.bytes_with_indexes(),
            memory_limit: self.limits.max_memory_bytes,
            owned_rows: owned_entries,
            type_conflicts: self.keyspace.type_conflicts(),
            origins: self.origins.len(),
            subscriptions: self.pubsub.subscription_count(),
            open_calls: self.open_calls(),
            watches: self.keyspace.watches.count(),
            oplog_bytes: self
                .origins
                .iter()
                .map(|(_, state)| state.log.bytes())
                .sum(),
            queued_bytes: self
                .peers
                .values()
                .map(|peer| peer.outbox().message_bytes())
                .max()
                .unwrap_or(0),
            backlog_bytes: (self.peers.values())
                .map(|peer| peer.outbox().backlog_bytes())
                .sum(),
            subscriber_memory_bytes: self.pubsub.queue_budget().used_bytes(),
            unconfirmed_ops: self.unacked_ops(),
            replication_lag_seconds: self.lag().map_or(0, |lag| lag.time.as_secs()),
            disk_behind_seconds: self.disk_lag().as_secs(),
            disks_absent: self.absent_persistent_nodes().len(),
            counter_tombstones: self.keyspace.tombstones.len(),
            local_ops: self.local_ops,
            changes_missed: self.changes_missed,
            ..self.stats.clone()
        }
    }
}
