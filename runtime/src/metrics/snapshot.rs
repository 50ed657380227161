//! The current values of a node's metrics.
//!
//! `/metrics` and the `metrics` facade export them under the same names. The node's own counters
//! and gauges are listed in [`metric_names`], and the metrics per member and per kind of
//! actor here.

use headcount_cluster::{MemberDetails, MemberState};

use super::metric_names;
use crate::Node;
use headcount_game::actors::stats::{self, KindStats};

type ReadSystem = fn(&Node) -> Option<u64>;

/// Gauges that the operating system reports. One that is not known is left out, because zero would
/// raise an alert.
pub(super) const SYSTEM_GAUGES: &[(&str, &str, ReadSystem)] = &[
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

/// A metric and its current values.
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    /// Whether it is a counter rather than a gauge.
    pub(crate) is_counter: bool,
    pub(crate) values: MetricValues,
}

pub(crate) enum MetricValues {
    Single(f64),
    /// The constant 1, with this node's version in the label `version`.
    Version,
    /// One value per member name.
    PerMember(Vec<(String, f64)>),
    /// One value per kind of actor.
    PerKind(Vec<(String, u64)>),
}

/// All metrics of a node, with each name appearing once.
pub(crate) fn collect(node: &Node) -> impl Iterator<Item = Metric> {
    let (stats, members) = (node.stats(), node.member_details());
    let ready = f64::from(u8::from(node.is_ready()));
    let node_metrics =
        metric_names::entries(&stats)
            .into_iter()
            .filter_map(|(_, value, metric)| {
                let (name, help) = metric?;
                Some(Metric {
                    name,
                    help,
                    is_counter: name.ends_with("_total"),
                    values: MetricValues::Single(value as f64),
                })
            });
    let is_ready = Metric {
        name: "headcount_ready",
        help: "Whether this node has loaded the data that the cluster had when it joined.",
        is_counter: false,
        values: MetricValues::Single(ready),
    };
    let build_info = Metric {
        name: "headcount_build_info",
        help: "Always 1. The label `version` is this node's version of headcount.",
        is_counter: false,
        values: MetricValues::Version,
    };
    let system_metrics = SYSTEM_GAUGES.iter().filter_map(move |(name, help, read)| {
        Some(Metric {
            name,
            help,
            is_counter: false,
            values: MetricValues::Single(read(node)? as f64),
        })
    });
    let member_metrics = MEMBER_GAUGES.iter().map(move |(name, help, read)| {
        let value = |details: &MemberDetails| {
            Some((details.member.node.whole().to_owned(), read(details)?))
        };
        Metric {
            name,
            help,
            is_counter: false,
            values: MetricValues::PerMember(members.iter().filter_map(value).collect()),
        }
    });
    let kinds = stats::by_kind(&node.services);
    let kind_metrics = KIND_METRICS.iter().map(move |(name, help, read)| {
        let values = kinds.iter().map(|(kind, it)| (kind.clone(), read(it)));
        Metric {
            name,
            help,
            is_counter: name.ends_with("_total"),
            values: MetricValues::PerKind(values.collect()),
        }
    });
    node_metrics
        .chain([is_ready, build_info])
        .chain(system_metrics)
        .chain(member_metrics)
        .chain(kind_metrics)
}
