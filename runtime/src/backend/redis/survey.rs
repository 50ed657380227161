//! Whether a Redis is one that a presence can work on, asked once when it connects.
//!
//! A node of a Redis Cluster has only a share of the keys, so it is refused. The rest is told to the operator: a Redis
//! that may throw leases and the records of owners away when its memory is full, and a database that looks as if it
//! were apart from others. Nothing here depends on the answers, and a user who may not ask is not told.

use headcount_presence::Error;

use super::dial::Dialer;
use super::fault::Fault;
use super::link::Link;
use super::reply;

/// Refuses a Redis that cannot be worked on, and warns of settings that will be regretted.
pub(super) async fn survey(link: &Link, address: &str, dialer: &Dialer, prefix: &[u8]) -> Result<(), Error> {
    if dialer.database() != 0 && prefix.is_empty() {
        tracing::warn!(
            "{address} has topics that are the same in all of its databases, so programs in other databases hear what this node publishes in database {}; \
             set `key_prefix` to separate them",
            dialer.database()
        );
    }
    let Ok(Some(info)) = link.ask(&redis::cmd("INFO")).await.and_then(reply::text) else { return Ok(()) };
    let info = String::from_utf8_lossy(&info);
    refuse_cluster(&info).map_err(|fault| fault.into_error(address))?;
    if let Some(policy) = evicting_policy(&info) {
        tracing::warn!(
            "{address} may evict any key when its memory is full (maxmemory-policy {policy}), including the leases of nodes, and a live node without \
             its lease counts as dead; set `maxmemory-policy noeviction` or one of volatile-*, or give headcount a Redis of its own"
        );
    }
    Ok(())
}

/// Refuses a node of a Redis Cluster, by what its `INFO` says.
pub(super) fn refuse_cluster(info: &str) -> Result<(), Fault> {
    if value(info, "cluster_enabled") == Some("1") {
        return Err(Fault::Refused { code: "MOVED".into(), detail: "it has only a share of the keys".into() });
    }
    Ok(())
}

/// The policy, when it may evict keys without an expiry and there is a limit at which it does.
fn evicting_policy(info: &str) -> Option<&str> {
    let policy = value(info, "maxmemory_policy")?;
    (policy.starts_with("allkeys-") && value(info, "maxmemory")? != "0").then_some(policy)
}

fn value<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim_end)
}
