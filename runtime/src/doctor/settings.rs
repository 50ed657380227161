//! Checks of a configuration: invalid values, and choices that are unsafe in production.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use headcount_cluster::primitives::addr::canonical;

use super::{Diagnosis, Finding};
use crate::config::seed_routes::is_remote;
use crate::config::{ConfigError, KeyMode, RespMode};
use crate::{Config, HomeRequires, NodeError};

/// Checks the settings of a node that need not be running. It opens no port, and writes no file.
pub fn check_config(subject: String, config: Result<Config, ConfigError>) -> Diagnosis {
    let findings = config.map_err(NodeError::from).and_then(|it| check(&it));
    let invalid = |error: NodeError| {
        vec![Finding::problem(
            error.to_string(),
            "A node would not start. Correct this, and check again.",
        )]
    };
    let findings = findings.unwrap_or_else(invalid).into_iter();
    Diagnosis {
        subject,
        findings: findings.map(|it| (it, Vec::new())).collect(),
    }
}

fn check(config: &Config) -> Result<Vec<Finding>, NodeError> {
    #[cfg(feature = "redis")]
    if let Some(options) = config.redis_options()? {
        config.check_on_redis(&options)?;
        options.check()?;
        return Ok(Vec::new());
    }
    config.check_in_cluster()?;
    let cluster = config.cluster_config()?;
    let is_exposed = !cluster.listen.ip().is_loopback() || !cluster.advertise.ip().is_loopback();
    let mut findings = port_conflicts(config);
    findings.extend(check_advertise(config, cluster.advertise, is_remote));
    findings.extend(unsafe_choices(config, is_exposed));
    #[cfg(feature = "resp")]
    {
        let settings = config.resp_settings(config.resp_addrs()?);
        let (users, certificate) = settings.check(&cluster.node)?;
        findings.extend(check_users(config, &users));
        findings
            .extend(certificate.map(|it| Finding::problem(it.to_string(), it.condition.remedy())));
    }
    match &config.data_dir {
        None => findings.push(no_persistence()),
        Some(path) if path.ancestors().any(std::path::Path::is_file) => {
            findings.push(Finding::problem(
                format!("`data_dir` is {}, which is not a directory", path.display()),
                "Name a directory that the node's user may write.",
            ));
        }
        Some(_) => {}
    }
    Ok(findings)
}

/// Finds a node that advertises a loopback address to a seed on another machine.
pub(super) fn check_advertise(
    config: &Config,
    advertise: SocketAddr,
    is_remote: impl Fn(&str) -> bool,
) -> Option<Finding> {
    let ip = Some(advertise.ip()).filter(IpAddr::is_loopback)?;
    let seed = config.seeds.iter().find(|seed| is_remote(seed))?;
    Some(Finding::problem(
        format!(
            "the node advertises the loopback address {ip}, which the seed {seed} cannot reach"
        ),
        "Set `listen` to an address that other machines reach, or to 0.0.0.0 with advertise = \"auto\".",
    ))
}

/// Finds listeners that need the same port. A range of ports, or port 0, lets the node choose another.
fn port_conflicts(config: &Config) -> Vec<Finding> {
    let listeners: Vec<(&str, SocketAddr)> = [
        ("listen", Some(&config.listen)),
        ("http", config.http.as_ref()),
        ("resp.listen", config.resp.listen.as_ref()),
    ]
    .into_iter()
    .filter_map(|(setting, text)| Some((setting, canonical(text?.parse().ok()?))))
    .filter(|(_, addr)| addr.port() != 0)
    .collect();
    let mut findings = Vec::new();
    for (index, (first, a)) in listeners.iter().enumerate() {
        for (second, b) in &listeners[index + 1..] {
            let shares_ip = covers(a.ip(), b.ip()) || covers(b.ip(), a.ip());
            if shares_ip && a.port() == b.port() {
                findings.push(Finding::problem(
                    format!("`{first}` and `{second}` both use port {}", a.port()),
                    "A node would not start. Give each its own port.",
                ));
            }
        }
    }
    findings
}

/// Whether a listener on `bound` also has `other`. One on `[::]` has the IPv4 addresses too.
fn covers(bound: IpAddr, other: IpAddr) -> bool {
    bound == other || bound.is_unspecified() && (bound.is_ipv6() || other.is_ipv4())
}

/// `is_exposed` says whether other machines can reach the node. On loopback it is taken for a test.
pub(super) fn unsafe_choices(config: &Config, is_exposed: bool) -> Vec<Finding> {
    let has_key = !config.keys.is_empty() || config.keys_file.is_some();
    let is_primary_mode = config.resp.mode == RespMode::Primary;
    let may_proceed = config.home_requires == HomeRequires::Any;
    let checks = [
        (
            !has_key,
            Finding::new(
                is_exposed,
                "there is no cluster key, so any process that reaches `listen` can read and delete all data",
                "Generate one with `headcount keygen`, and set `keys_file`; see docs/guides/deploy/encryption.md.",
            ),
        ),
        (
            has_key && config.key_mode != KeyMode::Require,
            Finding::problem(
                "`key_mode` admits processes that have no key",
                "Remove that setting once all nodes have the key.",
            ),
        ),
        (
            config.keys_file.as_deref().is_some_and(is_world_readable),
            Finding::new(
                is_exposed,
                "all users of the machine can read `keys_file`, and with its key all data",
                "Restrict the file with `chmod o-r`.",
            ),
        ),
        (
            config.seeds.is_empty() && config.cluster_size != 1,
            Finding::new(
                is_exposed,
                "`seeds` is empty, so a restarted node may start a cluster of its own",
                "Give all nodes the same seeds, or set cluster_size = 1 for a single node.",
            ),
        ),
        (
            config.seeds.iter().filter(|it| is_stateful_pod(it)).count() > 1,
            Finding::note(
                "the seeds are the pods of a StatefulSet, and after a full shutdown none is ready until most of them run",
                "Check that it has `podManagementPolicy: Parallel`, and its Service `publishNotReadyAddresses: true`.",
            ),
        ),
        (
            config.resp.is_enabled() && !is_primary_mode && config.cluster_size != 1,
            Finding::note(
                "the Redis port is in local mode, so a client can miss the latest writes at other nodes",
                "For programs that were written for Redis, remove `resp.mode` from all nodes.",
            ),
        ),
        (
            may_proceed && config.cluster_size != 1,
            Finding::note(
                "with home_requires = \"any\", both sides of a long partition grant locks, seats and jobs",
                "Remove that setting unless the game can tolerate that. Changing it takes a full cluster shutdown.",
            ),
        ),
        (
            config.voters.len() == 2,
            Finding::problem(
                "a majority of two named voters is lost when either fails",
                "Name three voters, or remove `voters`.",
            ),
        ),
        (
            !may_proceed && config.voters.is_empty() && config.cluster_size == 2,
            Finding::note(
                "with two nodes, atomic commands wait for an operator if the leader's machine vanishes",
                "Use three nodes on three machines.",
            ),
        ),
    ];
    checks
        .into_iter()
        .filter_map(|(applies, finding)| applies.then_some(finding))
        .collect()
}

/// Whether a seed looks like `game-0.game:7946`.
fn is_stateful_pod(seed: &str) -> bool {
    let ordinal = seed
        .split_once('.')
        .and_then(|(pod, _)| pod.rsplit_once('-'));
    ordinal.is_some_and(|(_, ordinal)| ordinal.parse::<u8>().is_ok())
}

#[cfg(unix)]
fn is_world_readable(file: &str) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    std::fs::metadata(file).is_ok_and(|it| it.mode() & 0o004 != 0)
}

#[cfg(not(unix))]
fn is_world_readable(_: &str) -> bool {
    false
}

#[cfg(feature = "resp")]
pub(super) fn check_users(config: &Config, users: &headcount_resp::Users) -> Option<Finding> {
    (config.resp.is_enabled() && users.can_all_flush()).then(|| Finding::note(
        "every user of the Redis port may send FLUSHALL",
        "Give game servers a user with -@dangerous in `resp.acl_file`; see docs/guides/deploy/access-control.md.",
    ))
}

pub(super) fn no_persistence() -> Finding {
    Finding::note(
        "without a `data_dir`, the data is lost when the last node stops",
        "Set it on the permanent nodes, unless all data is temporary.",
    )
}

/// The settings that should be equal on all nodes, although nodes accept a difference.
pub(super) fn comparable(config: &Config) -> BTreeMap<String, String> {
    let limits = config.presence_limits();
    let voters: Vec<&str> = limits
        .voters
        .iter()
        .map(crate::membership::NodeId::whole)
        .collect();
    [
        ("voters", format!("[{}]", voters.join(", "))),
        ("detection_time", format!("{:?}", config.detection_time)),
        ("grace", format!("{:?}", config.grace)),
        ("client_grace", format!("{:?}", config.client_grace)),
        (
            "limits.max_memory_bytes",
            limits.max_memory_bytes.to_string(),
        ),
        ("limits.max_key_bytes", limits.max_key_bytes.to_string()),
        ("limits.max_value_bytes", limits.max_value_bytes.to_string()),
        (
            "limits.max_command_bytes",
            limits.max_command_bytes.to_string(),
        ),
        (
            "limits.max_message_bytes",
            limits.max_message_bytes.to_string(),
        ),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Layers;

    #[test]
    fn advertising_loopback_is_a_problem_only_with_a_remote_seed() {
        for (settings, is_problem) in [
            ("seeds = ['127.0.0.1:7947', '192.0.2.1:7946']", true),
            ("seeds = ['[2001:db8::1]:7946']\nadvertise = 'auto'", true),
            ("seeds = ['127.0.0.1:7946-7949', 'localhost:7950']", false),
            (
                "seeds = ['192.0.2.1:7946']\nlisten = '192.0.2.2:7946'",
                false,
            ),
        ] {
            let config = Layers::new().text("h.toml", settings).unwrap().finish();
            let report = check_config(String::new(), config).to_string();
            let is_reported = report.contains("advertises the loopback address");
            assert_eq!(is_reported, is_problem, "{settings}: {report}");
        }
    }
}
