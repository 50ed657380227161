//! Unsupported Redis commands, and the alternatives that their errors suggest.

use std::fmt::Write as _;

use crate::execution::context::Args;
use crate::monitoring::error_log::ARGS_SEPARATOR;
use crate::protocol::error::{ErrorReply, excerpt};

pub(super) const NO_CONSUMER_GROUPS: &str = "headcount's streams have no consumer groups. Use XREAD \
     to give every reader all entries, or RPUSH and BLPOP to give each job to one worker";

/// Command names and the advice for them. A trailing `*` matches any suffix.
const UNSUPPORTED: &[(&str, &str)] = &[
    #[cfg(not(feature = "lua"))]
    (
        "eval* script",
        "this binary was built without the cargo feature `lua`. Build or install it with `--features lua`",
    ),
    (
        "fcall* function",
        "headcount has no Redis functions. Use EVAL in primary mode",
    ),
    (
        "xack xautoclaim xclaim xgroup xpending xreadgroup",
        NO_CONSUMER_GROUPS,
    ),
    (
        "xsetid",
        "a stream's last ID only grows. Use XADD with an explicit ID",
    ),
    (
        "swapdb",
        "databases cannot be exchanged. Use MOVE for each key, in primary mode",
    ),
    (
        "sort sort_ro",
        "headcount sorts only sorted sets. Use ZRANGE, or sort in the client",
    ),
    (
        "pfadd pfcount pfmerge",
        "headcount has no HyperLogLog. Use a set",
    ),
    (
        "geo* json.* ft.* ts.* bf.* module lcs",
        "headcount has strings, hashes, sets, lists, sorted sets and streams. Use Redis for this",
    ),
    (
        "hexpire* hpexpire* httl hpttl hpersist hgetex hsetex",
        "only whole keys expire. Use a key for each field",
    ),
    (
        "dump restore migrate sync psync replicaof slaveof failover",
        "nodes replicate automatically. Copy data with `headcount import`, `export` or `backup`",
    ),
    (
        "bgsave bgrewriteaof lastsave",
        "a node with data_dir writes its data file automatically. SAVE waits for it",
    ),
    ("shutdown", "send SIGTERM to stop a node"),
    (
        "monitor debug object latency stats members",
        "use INFO, the dashboard, or `headcount ask ADDRESS STATS` with the address of `listen`",
    ),
];

/// Returns the alternative to an unsupported command, if there is one.
pub(crate) fn advice_for(name: &[u8]) -> Option<&'static str> {
    let lower = excerpt(name).to_ascii_lowercase();
    let is_match = |known: &str| {
        known
            .strip_suffix('*')
            .map_or(known == lower, |start| lower.starts_with(start))
    };
    UNSUPPORTED
        .iter()
        .find(|(names, _)| names.split(' ').any(is_match))
        .map(|(_, advice)| *advice)
}

/// The error for a command that is not in the table.
pub(crate) fn unknown_command(name: &[u8], args: Args<'_>) -> ErrorReply {
    let lower = excerpt(name).to_ascii_lowercase();
    if matches!(&*lower, "cluster" | "asking") {
        // StackExchange.Redis asks each node whether it is part of a Redis Cluster.
        return ErrorReply::new(
            "ERR This instance has cluster support disabled. Every node has all keys, so use a \
             plain client",
        )
        .into_probe();
    }
    // Clients recognize this prefix and fall back to working without the command.
    let mut message = format!("ERR unknown command '{}'", excerpt(name));
    if let Some(advice) = advice_for(name) {
        return format!("{message}: {advice}").into();
    }
    message += ARGS_SEPARATOR;
    for arg in args.iter().take(4) {
        let _ = write!(message, "'{}' ", excerpt(arg));
    }
    message.into()
}
