//! The figures of a node for its operators' graphs and alerts.
//!
//! `/metrics` and the `metrics` facade show them under the same names. Names follow Prometheus' conventions: the unit
//! stands in the name, and what only grows ends in `_total`. A name that was released stays.

#[cfg(feature = "metrics")]
pub(crate) mod facade;

use headcount_cluster::{MemberDetails, MemberState};

use self::Metric::{Counter, Gauge};
use crate::{Node, NodeStats};

type Read = fn(&NodeStats) -> f64;
type ReadMember = fn(&MemberDetails) -> Option<f64>;

/// Its name, what it means, and how to read it.
enum Metric {
    Counter(&'static str, &'static str, Read),
    Gauge(&'static str, &'static str, Read),
}

const OF_NODE: &[Metric] = &[
    Gauge("headcount_keys", "Keys that hold something, hidden ones included.", |of| of.presence.keys as f64),
    Gauge("headcount_rows", "Rows of all keys, hidden ones included.", |of| of.presence.rows as f64),
    Gauge("headcount_memory_bytes", "What keys and rows take, as the node accounts for them.", |of| {
        of.presence.memory_bytes as f64
    }),
    Gauge(
        "headcount_memory_limit_bytes",
        "The cap of headcount_memory_bytes, beyond which writes that may add data fail.",
        |of| of.presence.memory_limit as f64,
    ),
    Gauge("headcount_origins", "Incarnations of nodes that this node keeps track of.", |of| of.presence.origins as f64),
    Gauge("headcount_subscriptions", "Local subscriptions.", |of| of.presence.subscriptions as f64),
    Gauge("headcount_watches", "Local watches of keys and prefixes.", |of| of.presence.watches as f64),
    Gauge("headcount_open_calls", "Calls to keys' homes and blocked pops that are open here.", |of| {
        of.presence.open_calls as f64
    }),
    Gauge("headcount_oplog_bytes", "Operations that are kept for peers which may have missed them.", |of| {
        of.presence.oplog_bytes as f64
    }),
    Gauge("headcount_queued_bytes", "Messages in the longest queue to a peer.", |of| of.presence.queued_bytes as f64),
    Gauge("headcount_unconfirmed_operations", "Own operations that the slowest live peer has not confirmed.", |of| {
        of.presence.unconfirmed_ops as f64
    }),
    Counter("headcount_local_operations_total", "Operations written here.", |of| of.presence.local_ops as f64),
    Counter("headcount_remote_operations_total", "Operations of peers applied here.", |of| {
        of.presence.remote_ops as f64
    }),
    Counter("headcount_repaired_operations_total", "Operations served to peers that had missed them.", |of| {
        of.presence.repaired_ops as f64
    }),
    Counter("headcount_snapshots_loaded_total", "Snapshots loaded.", |of| of.presence.snapshots_loaded as f64),
    Counter("headcount_snapshots_served_total", "Snapshots served.", |of| of.presence.snapshots_served as f64),
    Counter("headcount_calls_to_try_again_total", "Calls to keys' homes that failed without effect.", |of| {
        of.presence.calls_to_try_again as f64
    }),
    Counter(
        "headcount_calls_of_unknown_outcome_total",
        "Calls to keys' homes that may or may not have been carried out.",
        |of| of.presence.calls_of_unknown_outcome as f64,
    ),
    Counter("headcount_messages_published_total", "Messages published here.", |of| {
        of.presence.messages_published as f64
    }),
    Counter("headcount_messages_delivered_total", "Messages handed to local subscriptions.", |of| {
        of.presence.messages_delivered as f64
    }),
    Counter(
        "headcount_messages_dropped_total",
        "Messages dropped because a peer or a subscriber was too slow.",
        |of| of.presence.messages_dropped as f64,
    ),
    Counter("headcount_changes_missed_total", "Changes dropped because a watcher was too slow.", |of| {
        of.presence.changes_missed as f64
    }),
    Gauge("headcount_links", "Links with other nodes.", |of| of.cluster.links_up as f64),
    Counter("headcount_links_lost_total", "Links that ended.", |of| of.cluster.links_lost as f64),
    Gauge(
        "headcount_known_incarnations",
        "Incarnations that gossip knows. From 500 on the cluster takes no new node.",
        |of| of.cluster.known_incarnations as f64,
    ),
    Gauge("headcount_clients", "Clients that are connected.", |of| of.cluster.clients as f64),
    Counter("headcount_received_bytes_total", "Bytes that came on links.", |of| of.cluster.bytes_in as f64),
    Counter("headcount_sent_bytes_total", "Bytes that were sent on links.", |of| of.cluster.bytes_out as f64),
    Counter("headcount_reincarnations_total", "Times that this node came back under a new incarnation.", |of| {
        of.cluster.reincarnations as f64
    }),
    Counter(
        "headcount_garbage_handshakes_total",
        "Connections that did not begin as a node's or a client's does.",
        |of| of.cluster.garbage_handshakes as f64,
    ),
    Counter("headcount_unsealed_datagrams_total", "Datagrams that no key of the cluster has opened.", |of| {
        of.cluster.unsealed_datagrams as f64
    }),
    Counter(
        "headcount_refused_without_key_total",
        "Connections of processes without a key of the cluster, or with another.",
        |of| of.cluster.refused.no_key as f64,
    ),
];

/// Gauges of each other member, and how to read them where they are known.
const OF_MEMBERS: &[(&str, &str, ReadMember)] = &[
    ("headcount_member_up", "Whether this node holds another for alive.", |of| {
        Some(f64::from(u8::from(of.state == MemberState::Up)))
    }),
    ("headcount_member_linked", "Whether there is a link with it.", |of| {
        Some(f64::from(u8::from(of.linked_for.is_some())))
    }),
    ("headcount_member_round_trip_seconds", "How long a question to it and its answer take.", |of| {
        of.round_trip.map(|time| time.as_secs_f64())
    }),
    ("headcount_member_clock_ahead_seconds", "By how much its clock is ahead of this node's.", |of| {
        of.clock_ahead_ms.map(|ahead_ms| ahead_ms as f64 / 1000.0)
    }),
];

/// A metric with its values now.
pub(crate) struct Figure {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    /// Whether it only grows.
    pub(crate) is_counter: bool,
    pub(crate) values: Values,
}

pub(crate) enum Values {
    OfNode(f64),
    /// By the names of the members.
    OfMembers(Vec<(String, f64)>),
}

/// All figures of a node, each name once.
pub(crate) fn of(node: &Node) -> impl Iterator<Item = Figure> {
    let (stats, members) = (node.stats(), node.member_details());
    let ready = f64::from(u8::from(node.is_ready()));
    let of_node = OF_NODE.iter().map(move |metric| {
        let (name, help, is_counter, read) = match metric {
            Counter(name, help, read) => (*name, *help, true, read),
            Gauge(name, help, read) => (*name, *help, false, read),
        };
        Figure { name, help, is_counter, values: Values::OfNode(read(&stats)) }
    });
    let is_ready = Figure {
        name: "headcount_ready",
        help: "Whether this node has what the cluster knew when it joined.",
        is_counter: false,
        values: Values::OfNode(ready),
    };
    let of_members = OF_MEMBERS.iter().map(move |(name, help, read)| {
        let value = |of: &MemberDetails| Some((of.member.node.whole().to_owned(), read(of)?));
        Figure { name, help, is_counter: false, values: Values::OfMembers(members.iter().filter_map(value).collect()) }
    });
    of_node.chain([is_ready]).chain(of_members)
}
