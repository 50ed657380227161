//! Startup checks of the Redis server's configuration, run once when connecting.
//!
//! A Redis Cluster node is rejected because it holds only some of the keys. Two other findings are
//! logged as warnings: an eviction policy that may remove leases and ownership records, and a
//! non-default database without a key prefix, because databases do not isolate pub/sub. If the ACL
//! denies `INFO`, the checks that need it are skipped.

use headcount_presence::Error;

use super::command_connection::RedisLink;
use super::connect::Dialer;
use super::error::RedisFault;
use super::reply;

/// Rejects an unsupported Redis, and warns about risky settings.
pub(super) async fn check_server(
    link: &RedisLink,
    description: &str,
    dialer: &Dialer,
    prefix: &[u8],
) -> Result<(), Error> {
    if dialer.database() != 0 && prefix.is_empty() {
        tracing::warn!(
            "{description} shares its topics between all databases, so clients of other databases \
             receive what this node publishes in database {}; set `key_prefix` to separate them",
            dialer.database()
        );
    }
    let Ok(Some(info)) = link.query(&redis::cmd("INFO")).await.and_then(reply::bulk) else {
        return Ok(());
    };
    let info = String::from_utf8_lossy(&info);
    reject_redis_cluster(&info).map_err(|fault| fault.into_error(description))?;
    if let Some(policy) = evicting_policy(&info) {
        tracing::warn!(
            "{description} may evict any key when its memory is full (maxmemory-policy {policy}), \
             including the leases of nodes, and a live node without its lease is considered dead; \
             set `maxmemory-policy noeviction` or one of volatile-*, or give headcount a \
             dedicated Redis"
        );
    }
    Ok(())
}

/// Rejects a Redis Cluster node, based on its `INFO` output.
pub(super) fn reject_redis_cluster(info: &str) -> Result<(), RedisFault> {
    if info_field(info, "cluster_enabled") == Some("1") {
        return Err(RedisFault::Rejected {
            code: "MOVED".into(),
            detail: "it holds only a subset of the keys".into(),
        });
    }
    Ok(())
}

/// Returns the eviction policy if it can evict keys without an expiry and `maxmemory` is set.
fn evicting_policy(info: &str) -> Option<&str> {
    let policy = info_field(info, "maxmemory_policy")?;
    (policy.starts_with("allkeys-") && info_field(info, "maxmemory")? != "0").then_some(policy)
}

fn info_field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
        .map(str::trim_end)
}
