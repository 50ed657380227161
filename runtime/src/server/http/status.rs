//! The JSON status reports of a node.
//!
//! The same reports are served over HTTP and to other nodes, so that any node can show the whole
//! cluster.

use std::collections::BTreeMap;

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use serde::Serialize;

use super::key_preview::{self, KeyPreview};
use super::{members, warnings};
use crate::Node;
use crate::metrics::latency::Latency;
use crate::node::NodeStats;
use headcount_game::actors::instance::failed::{self, FailedActor};
use headcount_game::actors::stats::{self, KindStats, ServerStats};

/// The number of busiest keys and topics reported.
const MAX_HOT_NAMES: usize = 10;

/// The number of warnings reported per node.
const MAX_WARNINGS: usize = 10;

/// The number of failed actors reported.
const MAX_FAILED_ACTORS: usize = 20;

/// A status query that any node can answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StatusQuery {
    Members,
    Stats,
    Overview,
    Key(Bytes),
}

/// Everything that the dashboard shows about one node.
#[derive(Debug, Serialize)]
#[allow(clippy::struct_excessive_bools)] // it is a JSON reply
struct Overview {
    cluster: String,
    address: String,
    is_ready: bool,
    can_serve: bool,
    /// The names of its health conditions.
    conditions: Vec<&'static str>,
    primary: Option<String>,
    /// Zero if not set.
    cluster_size: usize,
    waits_for_quorum: bool,
    /// Whether the node refuses atomic commands because no majority votes.
    lacks_majority: bool,
    /// The time since the node last rejected a connection because of its key, name or settings.
    refused_seconds_ago: Option<u64>,
    stats: NodeStats,
    latency: Latency,
    /// The peers with link problems, and each one's problem.
    troubles: BTreeMap<String, &'static str>,
    busiest_keys: Vec<HotName>,
    /// By the reads of Redis clients.
    most_read_keys: Vec<HotName>,
    busiest_topics: Vec<HotName>,
    /// By kind.
    actors: BTreeMap<String, KindStats>,
    failed_actors: Vec<FailedActor>,
    /// By kind.
    servers: BTreeMap<String, ServerStats>,
    warnings: Vec<warnings::Warning>,
}

#[derive(Debug, Serialize)]
struct HotName {
    name: String,
    per_second: f64,
}

impl StatusQuery {
    /// Parses a path and query string. Returns `None` for an unknown path.
    ///
    /// # Errors
    /// A description of the invalid query.
    pub(super) fn parse(target: &str) -> Result<Option<Self>, &'static str> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        Ok(Some(match path {
            "/members" => Self::Members,
            "/stats" => Self::Stats,
            "/overview" => Self::Overview,
            "/key" => {
                let name = parameter(query, "name");
                Self::Key(name.ok_or("the key name is missing; use /key?name=KEY\n")?)
            }
            _ => return Ok(None),
        }))
    }

    pub(super) fn execute(&self, node: &Node) -> Bytes {
        match self {
            Self::Members => to_json(&members::list(node)),
            Self::Stats => to_json(&node.stats()),
            Self::Overview => overview(node),
            Self::Key(name) => to_json(
                &node
                    .shared
                    .read(|state, now| state.inspect(name, key_preview::PREVIEW_LIMITS, now))
                    .map(KeyPreview::from),
            ),
        }
    }
}

/// A parameter of a query string. It may contain any bytes, and a plus sign is a space, as in a form.
pub(super) fn parameter(query: &str, name: &str) -> Option<Bytes> {
    let value = (query.split('&')).find_map(|part| part.strip_prefix(name)?.strip_prefix('='))?;
    Some(percent_decode_str(&value.replace('+', " ")).collect())
}

fn overview(node: &Node) -> Bytes {
    let troubles = node
        .member_details()
        .into_iter()
        .filter_map(|other| members::link_problem(&other));
    let ([written, topics], read) = node
        .shared
        .read(|state, _| (state.hottest(MAX_HOT_NAMES), state.most_read(MAX_HOT_NAMES)));
    let [busiest_keys, most_read_keys, busiest_topics] = [written, read, topics].map(|names| {
        let busy = |(name, per_second): (Bytes, f64)| HotName {
            name: key_preview::preview_text(&name, false),
            per_second,
        };
        names.into_iter().map(busy).collect()
    });
    let mut failed_actors = failed::list(&node.services);
    failed_actors.truncate(MAX_FAILED_ACTORS);
    let me = node.me();
    let health = node.health();
    to_json(&Overview {
        cluster: node.cluster_name.to_string(),
        address: me.addr.to_string(),
        is_ready: node.is_ready(),
        can_serve: health.outage().is_none(),
        conditions: health.conditions.iter().map(|it| it.name()).collect(),
        primary: node.primary().map(|it| it.whole().to_owned()),
        cluster_size: node.dispatcher.limits().cluster_size,
        waits_for_quorum: node.startup_wait().is_some(),
        lacks_majority: node.shared.read(|state, _| state.lacks_majority()),
        refused_seconds_ago: node
            .member_cache
            .refused_at
            .lock()
            .map(|at| at.elapsed().as_secs()),
        stats: node.stats(),
        latency: Latency::of(node),
        troubles: troubles.collect(),
        busiest_keys,
        most_read_keys,
        busiest_topics,
        actors: stats::by_kind(&node.services),
        failed_actors,
        servers: ServerStats::by_kind(&node.services),
        warnings: warnings::recent(me.node.whole(), MAX_WARNINGS),
    })
}

pub(super) fn to_json(value: &impl Serialize) -> Bytes {
    // Serializing numbers and strings cannot fail.
    serde_json::to_vec(value).unwrap_or_default().into()
}
