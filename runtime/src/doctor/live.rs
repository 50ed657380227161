//! Checks of a running node: its health, seeds, links, clocks, memory and disk.

use std::time::Duration;

use headcount_presence::internal::{Condition, SlowCause};

use super::Finding;
use crate::Node;
use crate::membership::{MemberDetails, MemberState, NodeId};

const MAX_CLOCK_SKEW_MS: u64 = 1000;

/// The same threshold as in the log and the alert rules.
const HIGH_MEMORY_PERCENT: usize = 80;

/// A refused node retries within this time.
const RECENT_REFUSAL: Duration = Duration::from_secs(30);

/// How long a new member may take to be linked.
const LINK_SETUP: Duration = Duration::from_secs(2);

pub(super) fn check(node: &Node) -> Vec<Finding> {
    let conditions = node.health().conditions.into_iter();
    let mut findings: Vec<Finding> = conditions.flat_map(|it| describe(node, it)).collect();
    #[cfg(feature = "resp")]
    findings.extend(client_notes(&node.resp));
    // A node that waits has already named its seeds.
    if node.startup_wait().is_none() {
        findings.extend(check_seeds(node).or_else(|| check_cold_start(node)));
    }
    for peer in node.member_details() {
        // Whatever is wrong with such a link has this cause.
        if peer.state == MemberState::Up && peer.member.addr == node.me().addr {
            findings.push(Finding::problem(
                format!("several nodes advertise {}", peer.member.addr),
                "Give each node its own address in `advertise`.",
            ));
        } else {
            findings.extend(check_link(&peer));
        }
        if let Some(ms) = peer
            .clock_ahead_ms
            .filter(|it| it.unsigned_abs() > MAX_CLOCK_SKEW_MS)
        {
            findings.push(Finding::problem(
                format!(
                    "the clock of {} differs by {:+.0} s",
                    peer.member.node,
                    ms as f64 / 1000.0
                ),
                "Check the time synchronisation of both machines.",
            ));
        }
    }
    let stats = node.stats().presence;
    if (stats.memory_limit / 100 * HIGH_MEMORY_PERCENT..=stats.memory_limit)
        .contains(&stats.memory_bytes)
    {
        findings.push(Finding::problem(
            format!("the data uses over {HIGH_MEMORY_PERCENT} % of limits.max_memory_bytes"),
            Condition::MemoryFull.remedy(),
        ));
    }
    if let Some(disk) = node.disk.as_ref().map(|it| *it.status.lock())
        && (disk.has_rewrite_failed || disk.free_bytes.is_some_and(|it| it < stats.disk_bytes))
    {
        findings.push(Finding::problem(
            "the data file cannot be compacted",
            "The volume of `data_dir` must be writable, and hold four times the size of the data.",
        ));
    }
    if node
        .member_cache
        .refused_at
        .lock()
        .is_some_and(|at| at.elapsed() < RECENT_REFUSAL)
    {
        findings.push(Finding::note("a node or a command with another release, key, cluster name or settings was refused in the last 30 s",
            "The log has its address and the reason. Give it this cluster's release and settings, or stop it.",
        ));
    }
    if stats.differing_rows > 0 {
        findings.push(Finding::note(
            "replicas have differed since the node started",
            "Check the keys that the log names.",
        ));
    }
    if node.shared.read(|state, _| state.has_recovered()) {
        findings.push(Finding::note(
            "the cluster has resumed after most voters lost their state or were removed, so results may have repeated",
            "Check the counters, locks and queues that changed just before. The log has the time.",
        ));
    }
    findings
}

/// Anyone who can reach the port can cause these, so they are no problems of the node.
#[cfg(feature = "resp")]
fn client_notes(server: &headcount_resp::ServerHandle) -> impl Iterator<Item = Finding> {
    let login = server.recent_failed_login().map(|client| {
        Finding::note(
            format!("a Redis client failed to log in within the last 30 s: {client}"),
            "Check its user and password.",
        )
    });
    let disconnect = server.recent_disconnect().map(|reason| {
        Finding::note(
            format!("a Redis client was disconnected within the last 30 s: {reason}"),
            "Correct the client, or raise the named setting.",
        )
    });
    login.into_iter().chain(disconnect)
}

fn describe(node: &Node, condition: Condition) -> Vec<Finding> {
    if condition == Condition::NodeSlow {
        return slow_nodes(node);
    }
    if condition == Condition::Joining
        && let Some(wait) = node.startup_wait()
    {
        let text = format!("{}: it {wait}", condition.description());
        return vec![Finding::problem(text, &format!("{}.", wait.remedy()))];
    }
    let list = |nodes: Vec<&NodeId>| {
        nodes
            .into_iter()
            .map(NodeId::whole)
            .collect::<Vec<_>>()
            .join(", ")
    };
    let symptoms = node
        .symptoms()
        .into_iter()
        .filter(|it| it.condition == condition);
    let evidence = symptoms
        .map(|it| it.detail)
        .reduce(|all, next| format!("{all}; {next}"));
    let detail = node.shared.read(|state, _| match condition {
        Condition::NoMajority => state.check_majority().err().map(|it| it.to_string()),
        Condition::MixedModes => Some(list(state.nodes_bypassing_primary())),
        Condition::NodesMissing if state.missing_nodes().is_empty() => Some(format!(
            "fewer than `cluster_size` ({}) are up",
            state.limits().cluster_size
        )),
        Condition::NodesMissing => Some(list(state.missing_nodes().iter().collect())),
        Condition::LinkSaturated | Condition::Lagging => {
            state.reported_lag().map(|lag| format!("it is {lag}"))
        }
        Condition::ExpirySuspended => Some(list(state.absent_nodes().iter().collect())),
        Condition::Leaving
        | Condition::Joining
        | Condition::NoPrimary
        | Condition::LogStalled
        | Condition::NotVoting
        | Condition::NodeSlow
        | Condition::Overloaded
        | Condition::MemoryFull
        | Condition::DiskFull
        | Condition::DiskFailing => None,
        Condition::OtherCluster
        | Condition::RefusingClients
        | Condition::CertificateInvalid
        | Condition::DiskSlow
        | Condition::CredentialsNotLoaded
        | Condition::CertificateExpiring => evidence,
    });
    let detail = detail.map_or_default(|it| format!(": {it}"));
    let remedy = super::majority::remedy(node).filter(|_| condition == Condition::NoMajority);
    vec![Finding::problem(
        [condition.description(), &detail].concat(),
        remedy.as_deref().unwrap_or(condition.remedy()),
    )]
}

fn slow_nodes(node: &Node) -> Vec<Finding> {
    let describe = |(name, cause): (&NodeId, SlowCause)| {
        Finding::problem(
            format!(
                "{} responds much more slowly than the other nodes, because {}",
                name.whole(),
                cause.description()
            ),
            &[cause.remedy(), Condition::NodeSlow.remedy()].join(" "),
        )
    };
    (node.shared).read(|state, _| state.slow_nodes().into_iter().map(describe).collect())
}

fn check_seeds(node: &Node) -> Option<Finding> {
    let dead = node.member_cache.dead_seeds.lock().clone();
    let reasons = dead.iter().map(|(seed, why)| format!("{seed}: {why}"));
    let reasons = reasons.reduce(|all, next| format!("{all}; {next}"))?;
    let consequence = if node.member_details().is_empty() {
        "this node is alone, and lacks the data of any nodes that are running"
    } else {
        "a new or restarted node cannot join"
    };
    Some(Finding::problem(
        format!("no seed is available, so {consequence} ({reasons})"),
        "Start a seed or open its port, or set `seeds` to running nodes and restart the nodes one at a time.",
    ))
}

/// These would otherwise show only after the next full shutdown.
fn check_cold_start(node: &Node) -> Option<Finding> {
    if !node.is_ready() || node.shared.read(|state, _| state.limits().cluster_size) > 0 {
        return None;
    }
    let census = node.member_cache.seed_census.lock().clone();
    if !census.has_majority() {
        return Some(Finding::note(
            format!(
                "after a full shutdown, a node is ready only when it sees most of its seeds' machines, but now {census}"
            ),
            "Start those nodes, or remove the machines that are gone from `seeds`.",
        ));
    }
    census.late_name.map(|name| {
        Finding::note(
            format!(
                "the seed {name} has listed the node only after it was ready. If it lists no others, no node will \
                 become ready after a full shutdown"
            ),
            "In Kubernetes, set `publishNotReadyAddresses: true` on the Service. If that is set, DNS was only slower than the node.",
        )
    })
}

fn check_link(peer: &MemberDetails) -> Option<Finding> {
    let (text, remedy) = if peer.state == MemberState::Down && peer.is_left_out {
        (
            "is alive, but there is no TCP link to it that works, so it counts as down",
            "Allow TCP on that port, in both directions, and check the MTU.",
        )
    } else if peer.state == MemberState::Down {
        ("is down", "Check its process, its machine and the network.")
    } else if peer.state_for < LINK_SETUP {
        return None;
    } else if peer.linked_for.is_none() {
        (
            "is alive, but there is no TCP link to it",
            "Allow TCP on that port, in both directions.",
        )
    } else if !peer.has_datagrams {
        (
            "sends no gossip that arrives over UDP",
            "Allow UDP on that port, in both directions, and compare the `keys`.",
        )
    } else {
        return None;
    };
    Some(Finding::problem(
        format!("{} at {} {text}", peer.member.node, peer.member.addr),
        remedy,
    ))
}
