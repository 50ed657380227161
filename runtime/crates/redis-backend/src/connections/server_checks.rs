//! Startup checks of the Redis server's configuration, run once when connecting.
//!
//! A Redis Cluster node is rejected because it holds only some of the keys, a Sentinel because it holds
//! none, and the Redis port of a headcount node because it reserves the backend's keys and channels. Two
//! other findings are logged as warnings: any eviction policy, and a non-default database without a key
//! prefix, because databases do not isolate pub/sub. If the ACL denies `INFO`, the policy stays unknown.

use headcount_presence::Error;
use redis::Value;

use super::command_connection::RedisLink;
use super::connect::Dialer;
use super::reply;
use crate::error::{RedisFault, backend_error};

/// Rejects an unsupported Redis, and warns about risky settings.
pub(crate) async fn check_server(
    link: &RedisLink,
    description: &str,
    dialer: &Dialer,
    prefix: &[u8],
) -> Result<(), Error> {
    if dialer.database() != 0 && prefix.is_empty() {
        tracing::warn!(
            "{description} shares its topics between all databases, so other programs in any database \
             receive what this node publishes in database {}; set `key_prefix` to separate them",
            dialer.database()
        );
    }
    let info = match link.query(&redis::cmd("INFO")).await.and_then(reply::bulk) {
        Ok(Some(info)) => String::from_utf8_lossy(&info).into_owned(),
        Ok(None) | Err(_) => probe_info(link).await,
    };
    if info_field(&info, "headcount_version").is_some() {
        return Err(backend_error(format!(
            "{description} is the Redis port of a headcount node, which cannot be a backend; join \
             that cluster as a node instead: remove `backend`, and list its nodes in `seeds`"
        )));
    }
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

/// The fields of `INFO` that identify a server, from commands that no ACL can deny.
async fn probe_info(link: &RedisLink) -> String {
    let hello = link.query(&redis::cmd("HELLO")).await;
    let fields = hello.and_then(reply::value_pairs).unwrap_or_default();
    let text = |it: &str| Value::BulkString(it.into());
    if fields.contains(&(text("mode"), text("cluster"))) {
        return "cluster_enabled:1".to_owned();
    }
    // Redis lacks this command, and arguments are checked before permissions.
    match link.query(&redis::cmd("PRESENCES")).await {
        Err(RedisFault::Rejected { detail, .. })
            if detail.contains("wrong number of arguments") =>
        {
            "headcount_version:unknown".to_owned()
        }
        Ok(_) | Err(_) => String::new(),
    }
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
