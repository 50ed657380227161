//! Limits of the presence layer.
//!
//! Limits on which both sides of a link must agree are constants. The others are settings, with
//! defaults that suit a game server. Zero never means "unlimited": it means "none allowed".

use std::collections::BTreeSet;
use std::time::Duration;

use headcount_cluster::NodeId;
use headcount_cluster::primitives::limits::DEFAULT_GRACE;

use crate::types::home_requires::HomeRequires;

/// Target size of a frame of operations or messages, in bytes. A single operation may exceed it.
pub const FRAME_TARGET_BYTES: usize = 64 * 1024;

/// Messages larger than this many bytes are sent in parts of this size.
pub const PART_BYTES: usize = 256 * 1024;

/// Bytes of other frames after which one part of a queued message is sent, so that a busy link
/// cannot starve it.
pub const MAX_OVERTAKING_BYTES: usize = 1024 * 1024;

/// The longest message that a configuration may allow.
pub const MAX_CONFIGURABLE_MESSAGE_BYTES: usize = 64 * 1024 * 1024;

/// Maximum size of a reassembled message or frame from a peer: the longest message, plus its topic
/// and any request header.
pub const MAX_REASSEMBLED_BYTES: usize = MAX_CONFIGURABLE_MESSAGE_BYTES + 1024 * 1024;

/// The highest [`Limits::max_value_bytes`]. An atomic command can hold three values, and must fit
/// into [`MAX_REASSEMBLED_BYTES`].
pub const MAX_CONFIGURABLE_VALUE_BYTES: usize = 20 * 1024 * 1024;

/// The highest [`Limits::max_command_bytes`].
pub const MAX_CONFIGURABLE_COMMAND_BYTES: usize = 32 * 1024 * 1024;

/// Maximum bytes of events queued for one subscriber or watcher. Beyond it the oldest are dropped
/// and counted.
pub const MAX_MAILBOX_BYTES: usize = 64 * 1024 * 1024;

/// How long messages are held for a peer without a link. It covers an outage of 30 s, and the time
/// until the next dial.
pub const MAX_INTERRUPTION: Duration = Duration::from_secs(40);

/// Entries of one key of which watchers are notified one by one when a command changes them all at
/// once. Beyond it they get a gap: describing millions of changes would stall the node.
pub const MAX_WATCHED_ENTRIES: usize = 100_000;

/// Most players in one page of presences, which is read in one lock acquisition.
pub const MAX_PAGE_PLAYERS: usize = 10_000;

/// Maximum length of a counter's field name. Removing a counter repeats the name for each node that
/// incremented it.
pub const MAX_COUNTED_FIELD_BYTES: usize = 64 * 1024;

/// Entries in one snapshot chunk.
pub const SNAPSHOT_CHUNK_ENTRIES: usize = 512;

/// Entries that background work (applying, merging, dropping, sweeping) processes before it
/// releases the state lock.
pub const SLICE_ENTRIES: usize = 256;

/// Maximum bytes of names recorded for entries that operations add during a sweep. Beyond it the
/// sweep restarts.
pub const MAX_RESWEEP_BYTES: usize = 1024 * 1024;

/// The highest accepted sequence number of an operation or call. An origin that writes a billion
/// operations a second needs over a century to reach it, so a higher number is invalid. Arithmetic
/// below it cannot overflow.
pub const MAX_SEQUENCE: u64 = u64::MAX >> 2;

/// The highest accepted position of a list element. As with [`MAX_SEQUENCE`], only invalid input
/// exceeds it.
pub const MAX_POSITION: i64 = i64::MAX >> 2;

/// Other origins' contributions that one operation may list as observed. A removal that observed
/// more is split into several operations.
pub const MAX_OBSERVED_COUNTS: usize = 4096;

/// Maximum number of commands queued on the leader.
pub const MAX_PARKED_COMMANDS: usize = 100_000;

/// Maximum total bytes of the commands queued on the leader.
pub const MAX_PARKED_BYTES: usize = 64 * 1024 * 1024;

/// Number of recent pops remembered to detect that two leaders popped the same element, so that
/// it is requeued once.
pub const MAX_POPPED_ELEMENTS: usize = 100_000;

/// Maximum number of pops recorded for one element. An element that was popped this often is never
/// requeued.
pub const MAX_POPS_PER_ELEMENT: usize = 16;

/// Maximum blocked pops that the leader holds for one calling node. Further ones are ignored.
pub const MAX_WAITERS_PER_CALLER: usize = 1_000_000;

/// How long counter tombstones and dead origins are retained after a peer times out, since it may
/// return with stale data.
pub const TOMBSTONE_RETENTION: Duration = Duration::from_hours(24);

/// Counter tombstones may take `max_memory_bytes` divided by this, in addition to the data.
pub const TOMBSTONE_MEMORY_DIVISOR: usize = 2;

/// Bytes of field names in observed contributions after which a removal is split into several
/// operations.
pub const MAX_OBSERVED_BYTES: usize = 1024 * 1024;

/// Maximum bytes of members or fields in one operation, for commands that write more than their
/// arguments name.
pub const MAX_OP_BATCH_BYTES: usize = 1024 * 1024;

/// Timeout in gossip rounds. A snapshot transfer is abandoned after this many rounds without a
/// chunk. A stream that is blocked this long on a dependency that no peer seems to have triggers a
/// snapshot request to its author.
pub const STALL_TIMEOUT_ROUNDS: u64 = 25;

/// Gossip rounds without any peer after which a node whose seeds had responded considers itself
/// alone. Ten seconds at the default interval.
pub const ALONE_AFTER_ROUNDS: u64 = 50;

/// Maximum forgotten origins whose numbers are retained although no peer mentions them. Every
/// snapshot lists them.
pub const MAX_FORGOTTEN_ORIGINS: usize = 1024;

/// The same limit for a cluster with persistence. A data file that predates this many node starts
/// may resurrect removed entries.
pub const MAX_FORGOTTEN_WITH_PERSISTENCE: usize = 65_536;

/// Maximum bytes queued for a disk that has made no progress for [`DISK_STALL_TIMEOUT`]. Any other
/// disk gets twice the size of the data in addition. Beyond it they are dropped, and the data file
/// is rewritten.
pub const MAX_UNSAVED_BYTES: usize = 256 * 1024 * 1024;

/// See [`MAX_UNSAVED_BYTES`].
pub const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum frames, excluding messages, queued for a peer that is not reading. Beyond it the link is
/// closed.
pub const MAX_QUEUED_FRAMES: usize = 100_000;

/// Bytes of one origin's operations that can always be buffered until their causal dependencies
/// arrive. Beyond it, and beyond `oplog_bytes` for all origins, they are dropped and requested again.
pub const MAX_OP_BUFFER_BYTES: usize = 4 * 1024 * 1024;

/// Bytes of one transaction that a node buffers until its end arrives. It receives a larger one
/// through a snapshot.
pub const MAX_TRANSACTION_BUFFER_BYTES: usize = 256 * 1024 * 1024;

/// The largest set, in members, whose member list is cached between reads. The cache roughly
/// doubles the set's memory.
pub const MAX_CACHED_MEMBERS: usize = 4096;

/// The most messages that a topic's history may keep.
pub const MAX_HISTORY_LEN: usize = 100_000;

/// The highest age limit of a topic's history: ten years.
pub const MAX_HISTORY_AGE: Duration = Duration::from_hours(24 * 3653);

/// The most messages that one publish removes from a history, which bounds how long it holds the
/// state lock. Later ones remove the rest.
pub const MAX_TRIMMED_PER_PUBLISH: usize = 1024;

/// The least time for which a history keeps its last id after all its messages have expired.
pub const HISTORY_LINGER: Duration = Duration::from_mins(5);

/// Maximum number of configured voters. Most must respond before the leader replies, and five
/// already tolerate two failures.
pub const MAX_VOTERS: usize = 31;

/// Limits of one node's data and topics. Zero means "none allowed".
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// Longest key. Default 4 KiB.
    pub max_key_bytes: usize,
    /// Longest member, field name or value. Default 20 MiB, which is also the maximum.
    pub max_value_bytes: usize,
    /// Most values in one command. Default 1,000,000.
    pub max_arguments: usize,
    /// Most bytes of all values of one command. Default 32 MiB, which is also the maximum.
    pub max_command_bytes: usize,
    /// Longest topic or pattern. Default 64 KiB.
    pub max_topic_bytes: usize,
    /// Longest message, request and reply, at most [`MAX_CONFIGURABLE_MESSAGE_BYTES`]. Default 64
    /// MiB.
    pub max_message_bytes: usize,
    /// Most subscriptions on this node. Default 1,000,000.
    pub max_subscriptions: usize,
    /// Messages queued for one subscriber, up to [`MAX_MAILBOX_BYTES`] in total. Beyond it the
    /// oldest are dropped and counted. Default 65,536.
    pub subscriber_queue: usize,
    /// Bytes in the queues of all subscriptions and sockets of this node. Beyond it, the queues that
    /// have been behind for longest are replaced by a gap. Default 256 MiB.
    pub max_subscriber_memory_bytes: usize,
    /// Most watches of keys and prefixes on this node. Default 100,000.
    pub max_watches: usize,
    /// Changes queued for one watcher, up to [`MAX_MAILBOX_BYTES`] in total. Beyond it the oldest
    /// are dropped and counted. Default 1,024.
    pub watcher_queue: usize,
    /// Bytes of messages queued for one peer. Beyond it new ones are dropped and counted. Messages
    /// over [`PART_BYTES`] use a separate queue with the same limit, and an empty queue accepts a
    /// message of any length. The messages that are held for all peers without a link share one
    /// such limit. Default 64 MiB.
    pub peer_queue_bytes: usize,
    /// Bytes of operations that are kept for peers that missed them; a peer that missed more loads
    /// a snapshot. Default 64 MiB.
    pub oplog_bytes: usize,
    /// Bytes of keys and entries, by the node's own accounting. Beyond it writes that may add data
    /// fail with `OOM`; other commands still work. The node still applies its peers' writes, so set
    /// the same limit on all nodes. Default 4 GiB.
    pub max_memory_bytes: usize,
    /// Bytes in the buffers of all Redis clients, emitters and remote consoles of this node. Beyond
    /// it the clients with the largest buffers are disconnected. Default 512 MiB.
    pub max_client_memory_bytes: usize,
    /// Bytes of a snapshot that are held while it is being received. Default 4 GiB.
    pub snapshot_bytes: usize,
    /// How far a peer's clock may be ahead before this node's clock stops following it. Default 60
    /// s.
    pub max_clock_skew: Duration,
    /// The longest wait of `subscribe`, `login`, `end` and similar calls for peers to confirm.
    /// Default 2 s. Up to that, they skip a peer that has owed a confirmation for 450 ms, unless it
    /// holds their subject. A higher value makes them wait for every reachable peer, except that
    /// `subscribe` still skips one that sends nothing.
    pub subscribe_wait: Duration,
    /// Most pending atomic commands from this node. Default 10,000.
    pub max_atomic_calls: usize,
    /// Most blocked pops (`brpop`, `blpop`) of this node at once. Default 10,000.
    pub max_blocked_pops: usize,
    /// Most pending requests from this node to others. Default 100,000.
    pub max_open_requests: usize,
    /// Most requests of one name that this node handles concurrently. Beyond it callers get a busy
    /// error. Default 10,000.
    pub max_handled_requests: usize,
    /// How long an atomic command waits for the leader. Default 10 s, so that it outlasts failure
    /// detection.
    pub home_wait: Duration,
    /// Whether a minority may continue by itself. Must be the same on all nodes. Default `Majority`.
    pub home_requires: HomeRequires,
    /// The nodes that count towards a majority, at most [`MAX_VOTERS`]. Default: empty, so the cluster chooses up to five nodes.
    pub voters: BTreeSet<NodeId>,
    /// The expected cluster size. A node is ready once more than half of that many nodes have met.
    /// Default 0: no wait.
    pub cluster_size: usize,
    /// How long entries whose owner is not in the membership stay hidden before they are removed.
    /// Default 10 min.
    pub grace: Duration,
    /// How long the entries of a Redis client stay visible after it has lost its connection or its
    /// node. Default 5 s.
    pub client_grace: Duration,
    /// The time between two gossip rounds. Default 200 ms.
    pub gossip_interval: Duration,
    /// Whether this node may become the primary, which follows from the setting `resp.mode`.
    #[doc(hidden)]
    pub is_primary_candidate: bool,
    /// Whether stored hashes may be sorted sets that release 0.1.3 has written in primary mode, which was
    /// not its default.
    #[doc(hidden)]
    pub may_have_unmarked_sorted_sets: bool,
    /// The setting `zone`, over which voters are spread.
    #[doc(hidden)]
    pub zone: Option<String>,
}

impl Limits {
    const DEFAULT_SUBSCRIBE_WAIT: Duration = Duration::from_secs(2);

    /// A `subscribe_wait` above the default favours confirmation over latency.
    #[doc(hidden)]
    pub fn skips_overdue_peers(&self) -> bool {
        self.subscribe_wait <= Self::DEFAULT_SUBSCRIBE_WAIT
    }

    /// Returns the field [`max_atomic_calls`](field@Self::max_atomic_calls).
    pub fn max_atomic_calls(&self) -> usize {
        self.max_atomic_calls
    }

    /// Sets the field [`max_atomic_calls`](field@Self::max_atomic_calls).
    pub fn set_max_atomic_calls(&mut self, calls: usize) {
        self.max_atomic_calls = calls;
    }

    /// Returns the field [`cluster_size`](field@Self::cluster_size).
    pub fn cluster_size(&self) -> usize {
        self.cluster_size
    }

    /// Sets the field [`cluster_size`](field@Self::cluster_size).
    pub fn set_cluster_size(&mut self, nodes: usize) {
        self.cluster_size = nodes;
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_key_bytes: 4 * 1024,
            max_value_bytes: MAX_CONFIGURABLE_VALUE_BYTES,
            max_arguments: 1_000_000,
            max_command_bytes: MAX_CONFIGURABLE_COMMAND_BYTES,
            max_topic_bytes: 64 * 1024,
            max_message_bytes: MAX_CONFIGURABLE_MESSAGE_BYTES,
            max_subscriptions: 1_000_000,
            subscriber_queue: 65_536,
            max_subscriber_memory_bytes: 256 * 1024 * 1024,
            max_watches: 100_000,
            watcher_queue: 1024,
            peer_queue_bytes: 64 * 1024 * 1024,
            oplog_bytes: 64 * 1024 * 1024,
            max_memory_bytes: 4 * 1024 * 1024 * 1024,
            max_client_memory_bytes: 512 * 1024 * 1024,
            snapshot_bytes: 4 * 1024 * 1024 * 1024,
            max_clock_skew: Duration::from_mins(1),
            subscribe_wait: Self::DEFAULT_SUBSCRIBE_WAIT,
            max_atomic_calls: 10_000,
            max_blocked_pops: 10_000,
            max_open_requests: 100_000,
            max_handled_requests: 10_000,
            home_wait: Duration::from_secs(10),
            home_requires: HomeRequires::default(),
            voters: BTreeSet::new(),
            cluster_size: 0,
            grace: DEFAULT_GRACE,
            client_grace: Duration::from_secs(5),
            gossip_interval: Duration::from_millis(200),
            is_primary_candidate: false,
            may_have_unmarked_sorted_sets: false,
            zone: None,
        }
    }
}
