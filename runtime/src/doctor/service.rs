//! The exchange of reports between nodes: on an operator's request, and once with each new peer, in
//! order to log settings that differ.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_presence::types::reserved_keys::REPORT_REQUEST;
use headcount_rpc::ReceiverEvent;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::{Diagnosis, Finding, live, settings};
use crate::config::seed_routes::is_remote_address;
use crate::membership::{MemberState, NodeId};
use crate::requests::RequestError;
use crate::{Config, Node, VERSION};

/// The body of a request that needs no findings.
const ONLY_SETTINGS: &[u8] = b"settings";
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
const COMPARISON_INTERVAL: Duration = Duration::from_secs(2);

/// What a node finds out about itself.
#[derive(Serialize, Deserialize)]
struct Report {
    settings: BTreeMap<String, String>,
    has_data_dir: bool,
    findings: Vec<Finding>,
}

/// Serves this node's report, and logs how new peers differ, until the node stops.
pub(crate) async fn run(node: Node, config: Config, is_exposed: bool) {
    let examined = node.clone();
    let own_report = Arc::new(move |body: &[u8]| {
        let mut report = Report::of_settings(&examined, &config);
        if body != ONLY_SETTINGS {
            report.findings = findings(&examined, &config, is_exposed);
        }
        report
    });
    let served_report = Arc::clone(&own_report);
    let receiver = move |event| {
        if let ReceiverEvent::Request(request) = event {
            let report = served_report(&request.value);
            request.responder.reply(to_json(&report));
        }
    };
    // This fails only if the node is stopping.
    let Ok(_serving) = node
        .dispatcher
        .serve(REPORT_REQUEST, Arc::new(receiver))
        .await
    else {
        return;
    };
    let mut compared = BTreeSet::new();
    let mut bypassing = BTreeSet::new();
    while !node.me().node.is_tool() {
        tokio::time::sleep(COMPARISON_INTERVAL).await;
        let current: BTreeSet<NodeId> = node.shared.read(|state, _| {
            state
                .nodes_bypassing_primary()
                .into_iter()
                .cloned()
                .collect()
        });
        for name in current.difference(&bypassing) {
            warn!(node = %node.me().node, "the Redis port of {name} is in local mode although the cluster has a primary, so \
                two clients can take the same job or lock; restart it with resp.mode = \"primary\"");
        }
        bypassing = current;
        let linked = BTreeSet::from_iter(node.linked());
        compared.retain(|it| linked.contains(it));
        let new = linked
            .difference(&compared)
            .map(|it| it.node.clone())
            .collect();
        for (peer, report) in collect(&node, new, ONLY_SETTINGS).await {
            let Ok(report) = report else { continue };
            compared.extend(linked.iter().find(|it| it.node == peer).cloned());
            for (setting, own) in own_report(ONLY_SETTINGS).settings {
                if let Some(other) = report.settings.get(&setting).filter(|it| **it != own) {
                    warn!(node = %node.me().node, "a setting differs between nodes: `{setting}` is {own} here, and {other} on \
                        {peer}; make it equal, unless a rolling restart is changing it");
                }
            }
        }
    }
}

/// Examines all nodes that are Up, and returns the [`Diagnosis`] as JSON.
pub(crate) async fn diagnose(node: &Node) -> Bytes {
    let peers = node
        .member_details()
        .into_iter()
        .filter(|it| it.state == MemberState::Up);
    let versions: BTreeMap<NodeId, Option<String>> = peers
        .map(|it| (it.member.node, it.version))
        .chain([(node.me().node, Some(VERSION.to_owned()))])
        .collect();
    let reports = collect(node, versions.keys().cloned().collect(), b"").await;
    let mut diagnosis = Diagnosis::default();
    let mut values: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for (name, report) in &reports {
        let mut record = |setting, value| {
            values
                .entry(setting)
                .or_default()
                .entry(value)
                .or_default()
                .push(name.whole());
        };
        if let Some(version) = &versions[name] {
            record("version", version.as_str());
        }
        match report {
            Ok(report) => {
                for (setting, value) in &report.settings {
                    record(setting, value);
                }
                for finding in &report.findings {
                    diagnosis.add(Some(name.whole()), finding.clone());
                }
            }
            Err(reason) => diagnosis.add(
                None,
                Finding::problem(
                    format!("{name} was not checked: {reason}"),
                    "Run doctor through that node, and read its log. If it is linked, writes may \
                     have saturated that link, and the request waits behind them.",
                ),
            ),
        }
    }
    for (setting, values) in values.into_iter().filter(|it| it.1.len() > 1) {
        let values: Vec<_> = values
            .iter()
            .map(|(value, nodes)| format!("{value} on {}", nodes.join(", ")))
            .collect();
        let remedy =
            "Finish the rolling update, or make it equal on all nodes. SIGHUP reloads the users.";
        diagnosis.add(
            None,
            Finding::problem(
                format!("`{setting}` differs: {}", values.join("; ")),
                remedy,
            ),
        );
    }
    if reports
        .values()
        .all(|it| it.as_ref().is_ok_and(|it| !it.has_data_dir))
    {
        diagnosis.add(None, settings::no_persistence());
    }
    let checked: Vec<&str> = reports
        .iter()
        .filter(|it| it.1.is_ok())
        .map(|it| it.0.whole())
        .collect();
    let primary = node.primary().map(|it| format!("primary: {it}"));
    let roles: Vec<String> = (primary.into_iter())
        .chain(node.voters().map(|it| it.to_string()))
        .collect();
    diagnosis.subject = format!(
        "checked {} in the cluster {:?}",
        checked.join(", "),
        node.cluster_name
    );
    if !roles.is_empty() {
        diagnosis.subject = format!("{} ({})", diagnosis.subject, roles.join("; "));
    }
    to_json(&diagnosis)
}

/// Gives a temporary node the smallest memory limit of its peers, which accept all that it writes.
pub async fn adopt_memory_limit(node: &Node) {
    let peers = node.linked().into_iter().map(|it| it.node).collect();
    let reports = collect(node, peers, ONLY_SETTINGS).await;
    let limits = reports
        .values()
        .flatten()
        .filter_map(|it| it.settings.get("limits.max_memory_bytes")?.parse().ok());
    if let Some(bytes) = limits.min() {
        node.actor.set_memory_limit(bytes).await;
    }
}

async fn collect(
    node: &Node,
    from: Vec<NodeId>,
    body: &'static [u8],
) -> BTreeMap<NodeId, Result<Report, String>> {
    let requests = &node.requests().timeout(REPLY_TIMEOUT);
    let reports = from
        .into_iter()
        .filter(|it| !it.is_tool())
        .map(|name| async move {
            let report = match requests
                .ask_bytes(&name, REPORT_REQUEST, Bytes::from_static(body))
                .await
            {
                Ok(json) => serde_json::from_slice(&json).map_err(|it| it.to_string()),
                Err(RequestError::NotServed { .. }) => Err("it is starting or leaving".to_owned()),
                Err(error) => Err(error.to_string()),
            };
            (name, report)
        });
    futures::future::join_all(reports)
        .await
        .into_iter()
        .collect()
}

impl Report {
    /// A report without findings.
    #[cfg_attr(not(feature = "resp"), allow(unused_variables, unused_mut))]
    fn of_settings(node: &Node, config: &Config) -> Self {
        let mut settings = settings::comparable(config);
        #[cfg(feature = "resp")]
        if let Some(users) = node.resp.users().filter(|_| config.resp.is_enabled()) {
            let checksum = format!("checksum {:04x}", users.checksum());
            settings.insert("Redis users".to_owned(), checksum);
        }
        Self {
            settings,
            has_data_dir: config.data_dir.is_some(),
            findings: Vec::new(),
        }
    }
}

fn findings(node: &Node, config: &Config, is_exposed: bool) -> Vec<Finding> {
    let mut findings = live::check(node);
    if let Ok(cluster) = config.cluster_config() {
        let advertise = cluster.advertise;
        findings.extend(settings::check_advertise(
            config,
            advertise,
            is_remote_address,
        ));
    }
    findings.extend(settings::unsafe_choices(config, is_exposed));
    #[cfg(feature = "resp")]
    if let Some(users) = node.resp.users().filter(|_| config.resp.is_enabled()) {
        findings.extend(settings::check_users(config, &users));
    }
    findings
}

fn to_json(value: &impl Serialize) -> Bytes {
    // Serializing numbers and strings cannot fail.
    serde_json::to_vec(value).unwrap_or_default().into()
}
