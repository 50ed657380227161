//! Startup checks of the Redis server's configuration, run once when connecting.
//!
//! A Redis Cluster node is rejected because it holds only some of the keys, and a Sentinel because
//! it holds none. Two other findings are logged as warnings: any eviction policy, and a
//! non-default database without a key prefix, because databases do not isolate pub/sub. If the ACL
//! denies `INFO`, the checks that need it are skipped.

use headcount_presence::Error;

use super::command_connection::RedisLink;
use super::connect::Dialer;
use super::reply;
use crate::error::RedisFault;

/// Rejects an unsupported Redis, and warns about risky settings.
pub(crate) async fn check_server(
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
    reject_partial_server(&info).map_err(|fault| fault.into_error(description))?;
    if let Some(policy) = evicting_policy(&info) {
        let victims = if policy.starts_with("volatile-") {
            "with an expiry"
        } else {
            "at all, such as the lease of a live node,"
        };
        tracing::warn!(
            "{description} may evict any key {victims} when its memory is full (maxmemory-policy \
             {policy}), so a lock from `set_nx_ex` can vanish while it is held; set \
             `maxmemory-policy noeviction`, or give headcount a dedicated Redis"
        );
    }
    Ok(())
}

/// Rejects a Redis Cluster node and a Sentinel, based on its `INFO` output.
pub(super) fn reject_partial_server(info: &str) -> Result<(), RedisFault> {
    if info_field(info, "cluster_enabled") == Some("1") {
        return Err(RedisFault::Rejected {
            code: "MOVED".into(),
            detail: "it holds only a subset of the keys".into(),
        });
    }
    // Valkey has renamed the field.
    if ["redis_mode", "server_mode"]
        .map(|it| info_field(info, it))
        .contains(&Some("sentinel"))
    {
        return Err(RedisFault::Rejected {
            code: "SENTINEL".into(),
            detail: "it is a Sentinel, which stores no data".into(),
        });
    }
    Ok(())
}

/// Returns the eviction policy if it can evict keys and `maxmemory` is set.
fn evicting_policy(info: &str) -> Option<&str> {
    let policy = info_field(info, "maxmemory_policy")?;
    (policy != "noeviction" && info_field(info, "maxmemory")? != "0").then_some(policy)
}

pub(super) fn info_field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
        .map(str::trim_end)
}
