//! Parses the command in a request, and lists the keys that it uses.

use std::collections::BTreeSet;

use bytes::Bytes;
use headcount::Command;

use crate::shared::plan::ClientRequest;

/// Returns the request's command, if it is a valid one.
pub(crate) fn parse(request: &ClientRequest) -> Option<Command> {
    let ClientRequest::Command { words, .. } = request else {
        return None;
    };
    Command::parse(&split_args(words)).ok()
}

/// Splits a command line into arguments.
pub(crate) fn split_args(line: &str) -> Vec<Bytes> {
    line.split(' ')
        .map(|arg| Bytes::copy_from_slice(arg.as_bytes()))
        .collect()
}

/// The keys that a command uses, without duplicates.
pub(crate) fn keys(command: &Command) -> Vec<Bytes> {
    match command {
        Command::Exists { keys }
        | Command::Del { keys }
        | Command::Sinter { keys }
        | Command::Brpop { keys, .. }
        | Command::Blpop { keys, .. } => keys
            .iter()
            .collect::<BTreeSet<_>>()
            .into_iter()
            .cloned()
            .collect(),
        Command::Set { key, .. }
        | Command::Expire { key, .. }
        | Command::Persist { key }
        | Command::Ttl { key }
        | Command::Get { key }
        | Command::Sadd { key, .. }
        | Command::Smembers { key }
        | Command::Sismember { key, .. }
        | Command::Srem { key, .. }
        | Command::Scard { key }
        | Command::Hset { key, .. }
        | Command::Hincrby { key, .. }
        | Command::Hincrbyex { key, .. }
        | Command::Hget { key, .. }
        | Command::Hgetall { key }
        | Command::Hexists { key, .. }
        | Command::Hdel { key, .. }
        | Command::Hlen { key }
        | Command::Incrby { key, .. }
        | Command::Rpush { key, .. }
        | Command::Lpush { key, .. }
        | Command::Rpop { key }
        | Command::Lpop { key }
        | Command::Llen { key }
        | Command::Lrange { key, .. }
        | Command::Setnx { key, .. }
        | Command::Getset { key, .. } => vec![key.clone()],
        // Pub/sub commands have no keys, and the enum is defined in another crate and may grow.
        _ => Vec::new(),
    }
}

/// Whether a command pops a list element, which runs on the leader.
pub(crate) fn is_pop(command: &Command) -> bool {
    matches!(
        command,
        Command::Rpop { .. } | Command::Lpop { .. } | Command::Brpop { .. } | Command::Blpop { .. }
    )
}
