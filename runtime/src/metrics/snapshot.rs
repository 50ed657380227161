//! The current values of a node's metrics.
//!
//! `/metrics` and the `metrics` facade export them under the same names. The node's own counters and gauges are listed
//! in [`table`], and the per-member gauges here.

use headcount_cluster::{MemberDetails, MemberState};

use super::table;
use crate::Node;

type ReadSystem = fn(&Node) -> Option<u64>;

/// Gauges that the operating system reports. One that is not known is left out, because zero would raise an alert.
pub(super) const OF_SYSTEM: &[(&str, &str, ReadSystem)] = &[
    ("headcount_resident_memory_bytes", "The resident set size of the whole process.", |_| {
        memory_stats::memory_stats().map(|memory| memory.physical_mem as u64)
    }),
    ("headcount_disk_free_bytes", "The free space on the volume of data_dir.", |node| {
        node.saver.as_ref()?.status.lock().free_bytes
    }),
];

type ReadMember = fn(&MemberDetails) -> Option<f64>;

/// The per-member gauges, each with a function that reads its value if it is known.
const OF_MEMBERS: &[(&str, &str, ReadMember)] = &[
    ("headcount_member_up", "Whether this node considers the member Up.", |of| {
        Some(f64::from(u8::from(of.state == MemberState::Up)))
    }),
    ("headcount_member_linked", "Whether this node has a link to the member.", |of| {
        Some(f64::from(u8::from(of.linked_for.is_some())))
    }),
    ("headcount_member_round_trip_seconds", "Round-trip time to the member.", |of| {
        of.round_trip.map(|time| time.as_secs_f64())
    }),
    ("headcount_member_clock_ahead_seconds", "How far the member's clock is ahead of this node's.", |of| {
        of.clock_ahead_ms.map(|ahead_ms| ahead_ms as f64 / 1000.0)
    }),
];

/// A metric and its current values.
pub(crate) struct Figure {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    /// Whether it is a counter rather than a gauge.
    pub(crate) is_counter: bool,
    pub(crate) values: Values,
}

pub(crate) enum Values {
    OfNode(f64),
    /// The constant 1, with this node's version in the label `version`.
    Version,
    /// One value per member name.
    OfMembers(Vec<(String, f64)>),
}

/// All metrics of a node, with each name appearing once.
pub(crate) fn of(node: &Node) -> impl Iterator<Item = Figure> {
    let (stats, members) = (node.stats(), node.member_details());
    let ready = f64::from(u8::from(node.is_ready()));
    let of_node = table::of(&stats).into_iter().filter_map(|(_, value, metric)| {
        let (name, help) = metric?;
        Some(Figure { name, help, is_counter: name.ends_with("_total"), values: Values::OfNode(value as f64) })
    });
    let is_ready = Figure {
        name: "headcount_ready",
        help: "Whether this node has loaded the data that the cluster had when it joined.",
        is_counter: false,
        values: Values::OfNode(ready),
    };
    let build_info = Figure {
        name: "headcount_build_info",
        help: "Always 1. The label `version` is this node's version of headcount.",
        is_counter: false,
        values: Values::Version,
    };
    let of_system = OF_SYSTEM.iter().filter_map(move |(name, help, read)| {
        Some(Figure { name, help, is_counter: false, values: Values::OfNode(read(node)? as f64) })
    });
    let of_members = OF_MEMBERS.iter().map(move |(name, help, read)| {
        let value = |of: &MemberDetails| Some((of.member.node.whole().to_owned(), read(of)?));
        Figure { name, help, is_counter: false, values: Values::OfMembers(members.iter().filter_map(value).collect()) }
    });
    of_node.chain([is_ready, build_info]).chain(of_system).chain(of_members)
}
