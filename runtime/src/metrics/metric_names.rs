//! The names of a node's counters and gauges. Each has a name in `STATS`, and some also have a
//! Prometheus metric name.
//!
//! To add one, add a field to [`Stats`](crate::node::Stats) or [`ClusterStats`](crate::node::ClusterStats) and
//! an entry at the end of this table, because programs depend on the order of the released entries.
//! Metric names follow the Prometheus conventions: they include the unit, and counters end in
//! `_total`. Released names never change.

use crate::node::NodeStats;

/// The name in `STATS`, the value, and the metric's name and help text if it is exported.
pub(crate) type StatEntry = (&'static str, u64, Option<(&'static str, &'static str)>);

macro_rules! stat_entries {
    ($($name:ident = $value:expr $(=> $metric:ident $help:literal)?,)*) => {
        vec![$((stringify!($name), $value as u64, None$(.or(Some((stringify!($metric), $help))))?)),*]
    };
}

pub(crate) fn entries(NodeStats { presence, cluster }: &NodeStats) -> Vec<StatEntry> {
    stat_entries! {
        keys = presence.keys => headcount_keys "Non-empty keys, including hidden ones.",
        rows = presence.rows => headcount_rows "Entries in all keys, including hidden ones.",
        memory_bytes = presence.memory_bytes => headcount_memory_bytes
            "Memory used by keys and entries, as accounted by the node.",
        memory_limit = presence.memory_limit => headcount_memory_limit_bytes
            "The limit on headcount_memory_bytes, above which writes that may add data fail.",
        owned_rows = presence.owned_rows.iter().map(|(_, rows)| rows).sum::<usize>(),
        type_conflicts = presence.type_conflicts,
        origins = presence.origins => headcount_origins "Node incarnations that this node tracks.",
        subscriptions = presence.subscriptions => headcount_subscriptions "Local subscriptions.",
        watches = presence.watches => headcount_watches "Local watches of keys and prefixes.",
        oplog_bytes = presence.oplog_bytes => headcount_oplog_bytes
            "Size of the operation log, which is kept for peers that need to catch up.",
        open_calls = presence.open_calls => headcount_open_calls
            "Atomic commands and blocking pops in progress on this node.",
        calls_to_try_again = presence.calls_to_try_again => headcount_calls_to_try_again_total
            "Atomic commands that failed without effect.",
        calls_of_unknown_outcome = presence.calls_of_unknown_outcome => headcount_calls_of_unknown_outcome_total
            "Atomic commands that may or may not have been executed.",
        queued_bytes = presence.queued_bytes => headcount_queued_bytes "Size of the longest send queue to a peer.",
        unconfirmed_ops = presence.unconfirmed_ops => headcount_unconfirmed_operations
            "Local operations that the slowest live peer has not acknowledged.",
        local_ops = presence.local_ops => headcount_local_operations_total "Operations written on this node.",
        remote_ops = presence.remote_ops => headcount_remote_operations_total "Operations from peers applied on this \
            node.",
        duplicate_ops = presence.duplicate_ops,
        repaired_ops = presence.repaired_ops => headcount_repaired_operations_total
            "Operations resent to peers that had missed them.",
        repaired_bytes = presence.repaired_bytes,
        snapshots_loaded = presence.snapshots_loaded => headcount_snapshots_loaded_total "Snapshots loaded.",
        snapshots_served = presence.snapshots_served => headcount_snapshots_served_total "Snapshots served.",
        snapshot_bytes_served = presence.snapshot_bytes_served,
        messages_published = presence.messages_published => headcount_messages_published_total
            "Messages published on this node.",
        messages_delivered = presence.messages_delivered => headcount_messages_delivered_total
            "Messages delivered to local subscriptions.",
        messages_dropped = presence.messages_dropped => headcount_messages_dropped_total
            "Messages dropped because a peer or a subscriber was too slow.",
        changes_missed = presence.changes_missed => headcount_changes_missed_total
            "Changes dropped because a watcher was too slow.",
        garbage_frames = presence.garbage_frames + cluster.garbage_frames,
        clocks_ahead = presence.clocks_ahead,
        links_up = cluster.links_up => headcount_links "Links with other nodes.",
        links_lost = cluster.links_lost => headcount_links_lost_total "Links that were closed or lost.",
        known_incarnations = cluster.known_incarnations => headcount_known_incarnations
            "Incarnations tracked by gossip. At 500 the cluster refuses new nodes.",
        garbage_handshakes = cluster.garbage_handshakes => headcount_garbage_handshakes_total
            "Connections that did not begin with a valid node or client handshake.",
        garbage_datagrams = cluster.garbage_datagrams,
        dropped_connections = cluster.dropped_connections,
        refused_other_cluster = cluster.refused.other_cluster,
        refused_other_setting = cluster.refused.other_setting,
        refused_version = cluster.refused.incompatible_version,
        refused_name_in_use = cluster.refused.name_in_use,
        refused_cluster_full = cluster.refused.cluster_full,
        oversized_datagrams = cluster.oversized_datagrams,
        unsent_datagrams = cluster.unsent_datagrams,
        bytes_in = cluster.bytes_in => headcount_received_bytes_total "Bytes received on links.",
        bytes_out = cluster.bytes_out => headcount_sent_bytes_total "Bytes sent on links.",
        datagrams_in = cluster.datagrams_in,
        datagrams_out = cluster.datagrams_out,
        reincarnations = cluster.reincarnations => headcount_reincarnations_total
            "Times that this node rejoined with a new incarnation.",
        clients = cluster.clients => headcount_clients "Connected clients.",
        refused_clients = cluster.refused_clients,
        garbage_clients = cluster.garbage_clients,
        unsealed_datagrams = cluster.unsealed_datagrams => headcount_unsealed_datagrams_total
            "Datagrams that could not be decrypted with any cluster key.",
        refused_no_key = cluster.refused.no_key => headcount_refused_without_key_total
            "Connections refused because the cluster key was missing or wrong.",
        disk_bytes = presence.disk_bytes => headcount_disk_bytes "Size of this node's data file in data_dir.",
        disk_behind_seconds = presence.disk_behind_seconds => headcount_disk_behind_seconds
            "Time since this node's data file was last up to date.",
        disks_absent = presence.disks_absent => headcount_disks_absent
            "Nodes with a data_dir that stopped without handing over their data and have not returned.",
        actors = presence.actors => headcount_actors "Hosted actors on this node, matchmakers included.",
        actor_saved_bytes = presence.actor_saved_bytes => headcount_actor_saved_bytes_total
            "Bytes of snapshots saved by this node's actors.",
        actor_copies = presence.actor_copies => headcount_actor_copies
            "Snapshots that this node stores as a backup node for other hosts.",
        actor_copy_bytes = presence.actor_copy_bytes => headcount_actor_copy_bytes "Size of those snapshots.",
        resp_connections = presence.resp_connections => headcount_resp_connections "Connected Redis clients.",
        resp_commands = presence.resp_commands => headcount_resp_commands_total "Commands received from Redis clients. The primary also counts those that other nodes forward to it.",
        resp_dropped = presence.resp_dropped => headcount_resp_dropped_total
            "Redis clients that were refused, or disconnected for protocol errors or for not reading.",
        resp_wrong_logins = presence.resp_wrong_logins => headcount_resp_wrong_logins_total
            "Redis client logins with a wrong user or password.",
        resp_refused = presence.resp_refused => headcount_resp_refused_total
            "Redis client commands that failed with an error.",
        counter_tombstones = presence.counter_tombstones => headcount_counter_tombstones
            "Tombstones of deleted counters, kept until the node that incremented them has seen the deletion.",
        compared_rows = presence.compared_rows => headcount_compared_rows_total
            "Entries compared with a peer's in the background.",
        differing_rows = presence.differing_rows => headcount_differing_rows_total
            "Compared entries that the peer lacked or stored differently, although both had applied the same writes.",
        elections = presence.elections => headcount_elections_total "Raft elections in which this node was a candidate.",
        leader_changes = presence.leader_changes => headcount_leader_changes_total
            "New Raft leaders, or without Raft new primaries, that this node has seen after its first.",
        client_memory_bytes = presence.client_memory_bytes => headcount_client_memory_bytes
            "Size of the buffers of all clients, which max_client_memory_bytes limits.",
        client_evictions = presence.client_evictions => headcount_client_evictions_total
            "Clients disconnected, and forwarded replies dropped, at max_client_memory_bytes.",
        backlog_bytes = presence.backlog_bytes => headcount_backlog_bytes
            "Size of the messages that are kept until peers acknowledge them, or have a link again.",
        subscriber_memory_bytes = presence.subscriber_memory_bytes => headcount_subscriber_memory_bytes
            "Size of the queues of all subscriptions and sockets, which max_subscriber_memory_bytes limits.",
        replication_lag_seconds = presence.replication_lag_seconds => headcount_replication_lag_seconds
            "Time that this node takes to apply the writes that its peers have applied.",
        write_pauses = presence.write_pauses => headcount_write_pauses_total
            "Times that asynchronous writes were paused, because most peers had fallen behind.",
    }
}
