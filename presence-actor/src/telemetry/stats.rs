//! Node metrics. The table in `runtime/src/metrics/metric_names.rs` exposes them in `STATS` and as
//! exported metrics.

/// Counters and gauges for a node's data and topics. A counter starts at zero when the node starts
/// and only increases; a gauge is the current value.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct Stats {
    /// Gauge: keys that hold something, hidden ones included.
    pub keys: usize,
    /// Gauge: entries of all keys, including hidden ones.
    pub rows: usize,
    /// Gauge: bytes used by keys, entries and indexes, by the node's own accounting; limited by
    /// `max_memory_bytes`.
    pub memory_bytes: usize,
    /// Gauge: the limit of `memory_bytes`.
    pub memory_limit: usize,
    /// Gauge: ephemeral entries for each owning origin, this node first.
    #[serde(serialize_with = "sum")]
    pub owned_rows: Vec<(headcount_cluster::Origin, usize)>,
    /// Gauge: keys with entries of two types, one of which is hidden.
    pub type_conflicts: usize,
    /// Gauge: incarnations of nodes that this node keeps track of, including dead ones that it has
    /// not forgotten yet.
    pub origins: usize,
    /// Gauge: local subscriptions.
    pub subscriptions: usize,
    /// Gauge: pending atomic commands and blocked pops, both from this node and served by it for
    /// others.
    pub open_calls: usize,
    /// Gauge: local watches of keys and prefixes.
    pub watches: usize,
    /// Gauge: bytes of operations kept for repair.
    pub oplog_bytes: usize,
    /// Gauge: bytes of messages in the longest queue to a peer; limited by `peer_queue_bytes`.
    pub queued_bytes: usize,
    /// Gauge: bytes of messages that are kept until peers acknowledge them, or have a link again.
    pub backlog_bytes: usize,
    /// Gauge: bytes in the queues of subscriptions and sockets; limited by
    /// `max_subscriber_memory_bytes`.
    pub subscriber_memory_bytes: usize,
    /// Gauge: own operations that the slowest live peer has not yet confirmed.
    pub unconfirmed_ops: u64,
    /// Gauge: bytes of this node's file in `data_dir`.
    pub disk_bytes: u64,
    /// Gauge: whole seconds since this node's file was last up to date.
    pub disk_behind_seconds: u64,
    /// Gauge: nodes with a `data_dir` that stopped without handing over their data and have not
    /// returned.
    pub disks_absent: usize,
    /// Gauge: hosted actors on this node, matchmakers included.
    pub actors: usize,
    /// Counter: bytes that hosted actors have saved here.
    pub actor_saved_bytes: u64,
    /// Gauge: snapshots that this node stores as a backup node for other hosts.
    pub actor_copies: usize,
    /// Gauge: bytes of those snapshots.
    pub actor_copy_bytes: usize,
    /// Gauge: Redis protocol connections.
    pub resp_connections: usize,
    /// Counter: commands received over the Redis protocol.
    pub resp_commands: u64,
    /// Counter: Redis protocol connections that were refused, or closed because of a client fault.
    pub resp_dropped: u64,
    /// Counter: logins of Redis clients with a wrong user or password.
    pub resp_wrong_logins: u64,
    /// Counter: commands of Redis clients that failed with an error.
    pub resp_refused: u64,
    /// Counter: operations written here.
    pub local_ops: u64,
    /// Counter: operations of peers applied here.
    pub remote_ops: u64,
    /// Counter: operations that arrived a second time and were ignored.
    pub duplicate_ops: u64,
    /// Counter: operations served to peers that had missed them.
    pub repaired_ops: u64,
    /// Counter: bytes of operations served to peers that had missed them.
    pub repaired_bytes: u64,
    /// Counter: snapshots loaded.
    pub snapshots_loaded: u64,
    /// Counter: snapshots served.
    pub snapshots_served: u64,
    /// Counter: bytes of snapshots served.
    pub snapshot_bytes_served: u64,
    /// Counter: atomic commands that failed with `TRYAGAIN`.
    pub calls_to_try_again: u64,
    /// Counter: atomic commands that may or may not have been executed.
    pub calls_of_unknown_outcome: u64,
    /// Counter: messages published here.
    pub messages_published: u64,
    /// Counter: messages handed to local subscriptions.
    pub messages_delivered: u64,
    /// Counter: messages dropped because a peer or a subscriber was too slow.
    pub messages_dropped: u64,
    /// Counter: changes dropped because a watcher was too slow.
    pub changes_missed: u64,
    /// Counter: malformed frames from peers.
    pub garbage_frames: u64,
    /// Counter: writes of peers whose clock is too far ahead.
    pub clocks_ahead: u64,
    /// Gauge: records of deleted counters, kept until the node that counted has seen the deletion.
    pub counter_tombstones: usize,
    /// Counter: entries that were compared with a peer's in the background.
    pub compared_rows: u64,
    /// Counter: compared entries that the peer lacked or stored differently, although both had
    /// applied the same writes.
    pub differing_rows: u64,
    /// Counter: Raft elections in which this node was a candidate.
    pub elections: u64,
    /// Counter: new leaders that this node has seen after its first.
    pub leader_changes: u64,
    /// Gauge: bytes in the buffers of clients, which `max_client_memory_bytes` limits.
    pub client_memory_bytes: usize,
    /// Counter: clients that were disconnected, and forwarded replies that were dropped, at that limit.
    pub client_evictions: u64,
    /// Gauge: whole seconds that this node takes to apply the writes that its peers have applied.
    pub replication_lag_seconds: u64,
    /// Counter: times that asynchronous writes were paused, because most peers had fallen behind.
    pub write_pauses: u64,
}

/// Serializes only the total, because origin numbers are meaningless outside the process.
fn sum<S: serde::Serializer>(
    entries: &[(headcount_cluster::Origin, usize)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(entries.iter().map(|(_, entries)| *entries as u64).sum())
}
