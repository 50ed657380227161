//! Startup check of the ACL user's permissions.
//!
//! Scripts and background tasks cannot report a refusal to a caller, so a node that lacks a permission
//! must not start. Redis 6.2 cannot be asked for a user's commands, and reports only a missing channel,
//! when the node [claims its channels](crate::installation).

use headcount_presence::Error;

use super::reply;
use crate::backend::Backend;
use crate::error::backend_error;
use crate::topics::pubsub::acl_prefix_pattern;

/// Commands as an ACL rule names them, by their minimum number of arguments. The manual's other
/// commands are optional, or the start itself fails without them.
const DATA_COMMANDS: [(u8, &str); 4] = [
    (0, "ping"),
    (
        1,
        "script|load exists type del persist pttl get incr smembers scard sinter sunion srandmember \
         hgetall hlen lpop rpop llen",
    ),
    (
        2,
        "expire pexpireat set incrby sadd srem sismember hget hdel hexists hscan hmget lpush rpush \
         blpop brpop zrem zscore",
    ),
    (
        3,
        "hset hincrby lrange zadd zincrby zrange zrangebyscore zrevrangebyscore",
    ),
];

const PUBSUB_COMMANDS: (u8, &str) = (0, "unsubscribe punsubscribe pubsub|numsub");

/// Fails if the user lacks a command. Any other failure is left to the calls that follow.
pub(crate) async fn check_commands(backend: &Backend) -> Result<(), Error> {
    let mut script = redis::cmd("EVAL");
    script.arg(include_str!("../lua/permissions.lua"));
    script.arg(1).arg(&backend.meta_prefix);
    script.arg(&DATA_COMMANDS);
    // The caller's other clients may have other users.
    if backend.publish_link.is_none() {
        script.arg(PUBSUB_COMMANDS);
    }
    let denied = backend.link.query(&script).await.and_then(reply::bulk);
    match denied {
        Ok(Some(rules)) if !rules.is_empty() => Err(backend_error(format!(
            "the ACL of {} denies this node's user commands that it needs (NOPERM); add `{}` with \
             ACL SETUSER",
            backend.description,
            String::from_utf8_lossy(&rules)
        ))),
        Err(fault) if fault.has_code("NOPERM") => Err(backend.error(fault)),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The error for a user who may not use the nodes' own channels.
pub(crate) fn missing_channels(backend: &Backend) -> Error {
    backend_error(format!(
        "the ACL of {} denies this node's user its channels (NOPERM); add `{}` with ACL SETUSER, or \
         make `key_prefix` match the channels that it has",
        backend.description,
        channel_rule(&backend.prefix)
    ))
}

/// The rule that allows those channels and the application's.
pub(crate) fn channel_rule(key_prefix: &[u8]) -> String {
    format!("&{}", acl_prefix_pattern(key_prefix))
}
