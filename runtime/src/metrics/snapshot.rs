//! The current values of a node's metrics.
//!
//! `/metrics` and the `metrics` facade export them under the same names. The node's own counters
//! and gauges are listed in [`metric_names`], and the metrics per member, kind of actor and
//! queue here.

use headcount_cluster::{MemberDetails, MemberState};
use headcount_presence::internal::{Condition, PresenceTotals};

use super::metric_names;
use crate::{Node, VERSION};
use headcount_game::actors::QueueStats;
use headcount_game::actors::stats::{self, KindStats, ServerStats};

type ReadOptional = fn(&Node) -> Option<u64>;

/// Gauges that are left out if they are not known, because zero would raise an alert.
pub(super) const OPTIONAL_GAUGES: &[(&str, &str, ReadOptional)] = &[
    (
        "headcount_resident_memory_bytes",
        "The resident set size of the whole process.",
        |_| memory_stats::memory_stats().map(|memory| memory.physical_mem as u64),
    ),
    (
        "headcount_disk_free_bytes",
        "The free space on the volume of data_dir.",
        |node| node.disk.as_ref()?.status.lock().free_bytes,
    ),
    (
        "headcount_unhandled_offline_marks",
        "Marked players in the rosters that this node reports to, and that no server handles.",
        |node| node.rosters.unhandled_marks(),
    ),
    #[cfg(feature = "resp")]
    (
        "headcount_resp_certificate_expiry_time_seconds",
        "When the TLS certificate of the Redis port expires, in Unix time.",
        |node| node.resp.certificate_expiry(),
    ),
];

type ReadTotal = fn(&PresenceTotals) -> usize;

/// The gauges of tracked sessions. They have no labels, because applications make up any number of
/// topics.
const PRESENCE_GAUGES: &[(&str, &str, ReadTotal)] = &[
    (
        "headcount_presence_sessions",
        "Tracked sessions in the whole cluster, including those that are away.",
        |totals| totals.sessions,
    ),
    (
        "headcount_presence_local_sessions",
        "Sessions tracked on this node, including those of its Redis clients.",
        |totals| totals.local_sessions,
    ),
    (
        "headcount_presence_topics",
        "Topics with tracked sessions in the whole cluster, including hidden ones.",
        |totals| totals.topics,
    ),
];

type ReadMember = fn(&MemberDetails) -> Option<f64>;

/// The per-member gauges, each with a function that reads its value if it is known.
const MEMBER_GAUGES: &[(&str, &str, ReadMember)] = &[
    (
        "headcount_member_up",
        "Whether this node considers the member Up.",
        |details| Some(f64::from(u8::from(details.state == MemberState::Up))),
    ),
    (
        "headcount_member_linked",
        "Whether this node has a link to the member.",
        |details| Some(f64::from(u8::from(details.linked_for.is_some()))),
    ),
    (
        "headcount_member_round_trip_seconds",
        "Round-trip time to the member.",
        |details| details.round_trip.map(|time| time.as_secs_f64()),
    ),
    (
        "headcount_member_clock_ahead_seconds",
        "How far the member's clock is ahead of this node's.",
        |details| {
            details
                .clock_ahead_ms
                .map(|ahead_ms| ahead_ms as f64 / 1000.0)
        },
    ),
];

type ReadKind = fn(&KindStats) -> u64;

/// The metrics of each kind of actor.
const KIND_METRICS: &[(&str, &str, ReadKind)] = &[
    (
        "headcount_actors_running",
        "Actors of the kind on this node.",
        |stats| stats.actors,
    ),
    (
        "headcount_actors_asleep",
        "Sleeping actors of the kind in the whole cluster, if this node hosts the kind.",
        |stats| stats.asleep,
    ),
    (
        "headcount_actors_failed",
        "Actors of the kind, in the whole cluster, that were stopped after repeated panics.",
        |stats| stats.failed,
    ),
    (
        "headcount_actors_unreadable",
        "Actors of the kind whose snapshot this node could not read.",
        |stats| stats.unreadable,
    ),
    (
        "headcount_actor_restarts_total",
        "Restarts of actors after a panic.",
        |stats| stats.restarts,
    ),
    (
        "headcount_actor_mailbox_messages",
        "Calls waiting in the mailboxes of the kind's actors on this node.",
        |stats| stats.queued,
    ),
    (
        "headcount_actor_dropped_messages_total",
        "One-way messages to actors that this node dropped.",
        |stats| stats.dropped,
    ),
    (
        "headcount_actor_slow_handlers_total",
        "Times that an actor held its thread for more than 100 ms.",
        |stats| stats.slow_handlers,
    ),
];

type ReadQueue = fn(&QueueStats) -> f64;

/// The gauges of each matchmaking queue. Every node reports those of the whole cluster.
const QUEUE_GAUGES: &[(&str, &str, ReadQueue)] = &[
    (
        "headcount_queue_tickets",
        "Parties waiting in the pool's queue.",
        |stats| stats.tickets as f64,
    ),
    (
        "headcount_queue_players",
        "Players waiting in the pool's queue.",
        |stats| stats.players as f64,
    ),
    (
        "headcount_queue_longest_wait_seconds",
        "How long the oldest ticket has waited.",
        |stats| stats.longest_wait.as_secs_f64(),
    ),
    (
        "headcount_queue_average_wait_seconds",
        "How long the last 100 matched tickets had waited on average.",
        |stats| stats.average_wait.as_secs_f64(),
    ),
];

type ReadServers = fn(&ServerStats) -> usize;

/// The gauges of each kind of dedicated server.
const SERVER_GAUGES: &[(&str, &str, ReadServers)] = &[
    (
        "headcount_servers_free",
        "Dedicated servers of the kind, in the whole cluster, that have room for a match.",
        |stats| stats.free_servers,
    ),
    (
        "headcount_servers_free_matches",
        "How many more matches those servers take.",
        |stats| stats.free_matches,
    ),
];

/// The names and values of the labels of a series.
pub(crate) type Labels = Vec<(&'static str, String)>;

/// A metric and its current values.
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    pub(crate) series: Vec<(Labels, f64)>,
}

impl Metric {
    /// Whether it is a counter rather than a gauge.
    pub(crate) fn is_counter(&self) -> bool {
        self.name.ends_with("_total")
    }
}

/// All metrics of a node, with each name appearing once.
pub(crate) fn collect(node: &Node) -> Vec<Metric> {
    let mut metrics = Vec::new();
    let mut add = |name, help, series| metrics.push(Metric { name, help, series });
    let single = |value: u64| vec![(Labels::new(), value as f64)];
    for (_, value, metric) in metric_names::entries(&node.stats()) {
        if let Some((name, help)) = metric {
            add(name, help, single(value));
        }
    }
    add(
        "headcount_ready",
        "Whether this node has loaded the data that the cluster had when it joined.",
        single(node.is_ready().into()),
    );
    let health = node.health();
    add(
        "headcount_serving",
        "Whether this node can serve its clients.",
        single(health.outage().is_none().into()),
    );
    let conditions = Condition::ALL.map(|it| {
        (
            vec![("condition", it.name().to_owned())],
            health.conditions.contains(&it).into(),
        )
    });
    add(
        "headcount_condition",
        "Whether the condition affects this node.",
        conditions.into(),
    );
    add(
        "headcount_member_slow",
        "1 for each node that responds much more slowly than the others, with the cause.",
        slow_nodes(node),
    );
    add(
        "headcount_primary",
        "Whether this node is the primary.",
        single((node.primary() == Some(node.me().node)).into()),
    );
    add(
        "headcount_build_info",
        "Always 1. The label `version` is this node's version of headcount.",
        vec![(vec![("version", VERSION.to_owned())], 1.0)],
    );
    add(
        "headcount_cluster_info",
        "Always 1. The label `cluster_name` is this node's setting `cluster`.",
        vec![(vec![("cluster_name", node.cluster_name.to_string())], 1.0)],
    );
    add(
        "headcount_start_time_seconds",
        "When this node started, in Unix time.",
        vec![(Labels::new(), node.started_at.0 as f64 / 1000.0)],
    );
    let totals = node.shared.read(|state, _| state.presence_totals());
    for (name, help, read) in PRESENCE_GAUGES {
        add(name, help, single(read(&totals) as u64));
    }
    for (name, help, read) in OPTIONAL_GAUGES {
        if let Some(value) = read(node) {
            add(name, help, single(value));
        }
    }
    let members = node.member_details();
    for (name, help, read) in MEMBER_GAUGES {
        let series = members.iter().filter_map(|it| {
            Some((
                vec![("member", it.member.node.whole().to_owned())],
                read(it)?,
            ))
        });
        add(name, help, series.collect());
    }
    let kinds = stats::by_kind(&node.services);
    for (name, help, read) in KIND_METRICS {
        let series = kinds
            .iter()
            .map(|(kind, it)| (vec![("kind", kind.clone())], read(it) as f64));
        add(name, help, series.collect());
    }
    let servers = ServerStats::by_kind(&node.services);
    for (name, help, read) in SERVER_GAUGES {
        let series = servers
            .iter()
            .map(|(kind, it)| (vec![("kind", kind.clone())], read(it) as f64));
        add(name, help, series.collect());
    }
    let queues = QueueStats::all(&node.services);
    for (name, help, read) in QUEUE_GAUGES {
        let series = queues.iter().map(|(kind, pool, it)| {
            (
                vec![("kind", kind.clone()), ("pool", pool.clone())],
                read(it),
            )
        });
        add(name, help, series.collect());
    }
    metrics
}

fn slow_nodes(node: &Node) -> Vec<(Labels, f64)> {
    node.shared.read(|state, _| {
        let slow = state.slow_nodes().into_iter();
        slow.map(|(name, cause)| {
            let (member, cause) = (name.whole().to_owned(), cause.name().to_owned());
            (vec![("member", member), ("cause", cause)], 1.0)
        })
        .collect()
    })
}
