//! The replica: this node's copy of the data, and the commands on it.
//!
//! A command is evaluated once, against the local data, and its operation carries the result. Most
//! commands check sizes, purge the key if it has expired, check the type, record the entries they
//! observe, and commit. On error, nothing is written.
//!
//! A replica has no access to peers, the leader or topics. It collects the information that those
//! parts need about its writes, and `State` takes this information before it releases the lock. The
//! replica notifies watchers itself, because they see each operation of a command separately.

pub mod checks;
pub(crate) mod commands;
mod compaction;
mod identity;
pub(crate) mod merging;
pub(crate) mod origin;
mod persistent_nodes;
pub(crate) mod presences;
pub(crate) mod reads;
pub(crate) mod sessions;
pub(crate) mod store;
pub(crate) mod writes;

use std::collections::{BTreeMap, VecDeque};

use headcount_cluster::{HlcClock, Member, NodeId, Origin, WallMs};

use self::compaction::lost_origins::LostOrigins;
use self::reads::presence_queries::Indexer;
use self::sessions::client_sessions::ClientSessions;
use self::sessions::reconnect_windows::Losses;
use self::writes::transaction::TransactionStage;
use self::writes::write::EarlyErasure;
pub(crate) use self::writes::write::{AtomicWrite, CallContext};
use crate::collections::blob::Blob;
use crate::format::dot::{OriginIx, Owner};
use crate::format::journal::{Journal, JournalRecord};
use crate::format::wire::WireVector;
use crate::telemetry::hot_names::HotNames;
use crate::telemetry::stalls::Stalls;
use crate::telemetry::uptime::UptimeClock;
use crate::types::database::Database;
use crate::types::limits::Limits;
use origin::Origins;
use sessions::session_numbers::SessionNumbers;
use store::accounting::index_memory::IndexMemory;
use store::keyspace::Keyspace;

/// How far a replica may be behind data files and peers that it has not merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// The replica was restored from a file of unknown age, and the node is not ready yet.
    Restored,
    /// The node has recently become ready without most persistent nodes, and has never had their
    /// data.
    Minority,
    /// The node is joining, or lacks a persistent node's data.
    Incomplete,
    Current,
}

/// One node's copy of the data.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools)] // they are independent
pub struct Replica {
    /// The author of local writes: this node's origin, or during a round that of the Raft term.
    pub(crate) me: OriginIx,
    origin: Origin,
    /// The origin of the latest Raft term and its leader, used to report authors.
    pub(crate) leader: Option<(Origin, NodeId)>,
    /// This node's name; `None` where there will never be other replicas.
    pub(crate) node: Option<NodeId>,
    /// The names of the other replicas, used to report authors. No log is kept while there are
    /// none.
    pub(crate) others: BTreeMap<Origin, NodeId>,
    pub(crate) limits: Limits,
    pub(crate) clock: HlcClock,
    pub(crate) uptime: UptimeClock,
    pub(crate) stalls: Stalls,
    pub(crate) origins: Origins,
    pub(crate) keyspace: Keyspace,
    /// Local operations that erased entries that the version vector does not cover yet.
    pub(crate) early_erasures: Vec<EarlyErasure>,
    /// Gone origins whose ephemeral entries are still being dropped.
    pub(crate) pending_purge: VecDeque<OriginIx>,
    pub(crate) lost_origins: LostOrigins,
    pub(crate) closed: bool,
    /// Counts only local writes, so that the numbers of several nodes can be summed.
    pub(crate) hot_keys: HotNames,
    pub(crate) local_ops: u64,
    /// No later operation of this node's own stream changes data. A rollback may leave it too high.
    pub(crate) last_change_seq: u64,
    pub(crate) logged_bytes: usize,
    /// By how much the logs may exceed `oplog_bytes`, for a peer that is loading a snapshot.
    pub(crate) log_allowance_bytes: usize,
    pub(crate) changes_missed: u64,
    /// Output for replication: whether this node's log has grown.
    pub(crate) has_logged: bool,
    /// Whether any of those operations is *urgent*: anything but a change of tracked sessions.
    pub(crate) has_logged_urgent: bool,
    /// Output for atomic commands. A command writes at most one such operation.
    pub(crate) atomic_write: Option<AtomicWrite>,
    transaction: TransactionStage,
    /// During a round, its encoded operations.
    round_ops: Option<Vec<u8>>,
    pub(crate) staged_bytes: usize,
    ignores_memory_limit: bool,
    /// Input for writes that add data: a voter whose full volume makes them fail.
    pub(crate) disk_refusal: Option<NodeId>,
    /// What leaders have written for this node since its last [`fence`](writes::fence).
    pub(crate) unfenced: WireVector,
    /// Output for keyspace notifications: the expired keys that this node has removed.
    pub(crate) removed_expired: Vec<Blob>,
    /// Output for the data file, if this node has one.
    pub(crate) journal: Option<Journal>,
    pub(crate) freshness: Freshness,
    /// The numbers of the sessions in this process.
    pub(crate) sessions: SessionNumbers,
    pub(crate) clients: ClientSessions,
    losses: Losses,
    /// `None` until the first presence query.
    presence_indexer: Option<Box<Indexer>>,
}

impl Replica {
    pub(crate) fn new(
        origin: Origin,
        node: Option<NodeId>,
        limits: Limits,
        now: WallMs,
        seed: u64,
    ) -> Self {
        let mut origins = Origins::default();
        let uptime = UptimeClock::new(now, limits.gossip_interval);
        Self {
            me: origins.intern_own(origin, uptime.uptime()),
            origin,
            leader: None,
            node,
            others: BTreeMap::new(),
            clock: HlcClock::new(limits.max_clock_skew.as_millis() as u64),
            limits,
            uptime,
            stalls: Stalls::default(),
            origins,
            keyspace: Keyspace::new(seed),
            early_erasures: Vec::new(),
            pending_purge: VecDeque::new(),
            lost_origins: LostOrigins::default(),
            closed: false,
            hot_keys: HotNames::default(),
            local_ops: 0,
            last_change_seq: 0,
            logged_bytes: 0,
            log_allowance_bytes: 0,
            changes_missed: 0,
            has_logged: false,
            has_logged_urgent: false,
            atomic_write: None,
            transaction: TransactionStage::None,
            round_ops: None,
            staged_bytes: 0,
            ignores_memory_limit: false,
            disk_refusal: None,
            unfenced: WireVector::new(),
            removed_expired: Vec::new(),
            journal: None,
            freshness: Freshness::Current,
            sessions: SessionNumbers::new(Owner::SESSIONS),
            clients: ClientSessions::default(),
            losses: Losses::new(),
            presence_indexer: None,
        }
    }

    /// The index of an origin. A new origin starts out hidden.
    pub(crate) fn intern(&mut self, origin: Origin) -> OriginIx {
        self.origins.intern(origin, self.uptime.uptime())
    }

    /// Registers another replica, which may request this one's log and send snapshots.
    pub(crate) fn add_peer(&mut self, other: &Member) -> OriginIx {
        if self
            .others
            .insert(other.origin(), other.node.clone())
            .is_none()
        {
            self.record(&JournalRecord::Peer(other.origin()));
        }
        self.keyspace.keep_tombstones = true;
        self.keyspace.tombstones.set_own(self.me);
        self.intern(other.origin())
    }

    pub(crate) fn record(&mut self, record: &JournalRecord<'_>) {
        if let Some(journal) = &mut self.journal {
            journal.add(record);
        }
    }

    /// This node's origin.
    pub fn origin(&self) -> Origin {
        self.origin
    }

    /// The origin under which commands write. It differs from this node's only during a round.
    pub(crate) fn writer(&self) -> Origin {
        self.origins.name(self.me)
    }

    /// Takes a new origin. Returns the index of the old one.
    pub(crate) fn switch_origin(&mut self, new: Origin) -> OriginIx {
        let ix = self.origins.intern_own(new, self.uptime.uptime());
        self.origin = new;
        self.keyspace.tombstones.set_own(ix);
        std::mem::replace(&mut self.me, ix)
    }

    /// Whether this node has the name.
    pub fn is_own_name(&self, node: &NodeId) -> bool {
        self.node.as_ref() == Some(node)
    }

    /// This node's name, for logging. Empty for a standalone node.
    pub(crate) fn name(&self) -> &str {
        self.node.as_ref().map_or("", NodeId::whole)
    }

    /// The accounted size of all keys, entries and sorted indexes, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.keyspace.ledger.bytes_with_indexes()
    }

    /// The accounted size of all keys and entries, in bytes.
    pub fn data_bytes(&self) -> usize {
        self.keyspace.ledger.bytes()
    }

    /// Registers an index, so that its size counts towards [`memory_bytes`](Self::memory_bytes).
    pub fn index_memory(&self) -> IndexMemory {
        self.keyspace.ledger.index_memory()
    }

    /// Whether the node has closed or is closing.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// How long this node has been running, without its pauses. It advances with each gossip round.
    pub fn uptime(&self) -> std::time::Duration {
        self.uptime
            .uptime()
            .since(crate::telemetry::uptime::Uptime::default())
    }

    /// The configured limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// A hash of all entries, equal on nodes that hold the same entries. Scans the whole replica.
    pub fn digest(&self) -> u64 {
        self.keyspace.digest(&self.origins)
    }

    /// Counts possible changes to entries. While it is unchanged, so is [`digest`](Self::digest).
    pub fn changes(&self) -> u64 {
        self.keyspace.change_count
    }

    /// The version vector: the last applied sequence number of each origin.
    pub fn vector(&self) -> crdts::VClock<Origin> {
        self.origins.vector()
    }

    /// The last applied sequence numbers of origins that were removed from the version vector, as
    /// far as they are retained.
    pub fn forgotten(&self) -> crdts::VClock<Origin> {
        let mut forgotten = crdts::VClock::new();
        forgotten.dots.extend(self.origins.forgotten.iter());
        forgotten
    }

    /// Whether any key has a deadline, in which case reads need the current time.
    #[inline]
    pub fn needs_time(&self) -> bool {
        !self.keyspace.deadlines.is_empty()
    }

    /// The number of stored keys in a database, including hidden ones, and the number of their
    /// deadlines.
    pub fn stored_keys(&self, database: Database) -> (usize, usize) {
        (
            self.keyspace.ledger.keys_in(database),
            self.keyspace.deadlines.len_in(database),
        )
    }

    /// Allocates a session id that is not in use.
    pub(crate) fn open_session(&mut self) -> Owner {
        Owner(self.sessions.allocate())
    }

    /// Makes the id of an ended session available again.
    pub(crate) fn release_session(&mut self, session: Owner) {
        if session.is_client() {
            self.clients.numbers.release(session.0);
        } else {
            self.sessions.release(session.0);
        }
    }

    /// The sequence number of this node's last operation.
    pub fn last_seq(&self) -> u64 {
        self.origins.get(self.me).applied
    }

    /// Whether this node is a tool.
    pub(crate) fn is_tool(&self) -> bool {
        self.node.as_ref().is_some_and(NodeId::is_tool)
    }
}
