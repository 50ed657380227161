//! `CONFIG`: the node's settings under Redis' names. Only the parameters of keyspace notifications
//! and of the slow log can be changed.

use std::sync::Arc;

use headcount_cluster::WallMs;
use headcount_presence::core::State;
use headcount_presence::integer::parse_integer;
use headcount_presence::internal::{Database, NotificationFlags, matches};

use super::arguments::Lowercase;
use super::server::port;
use crate::server::resp::context::{Args, WriteContext};
use crate::server::resp::error::{ErrorReply, RespResult, excerpt};
use crate::server::resp::replies::ReplyWriter;
use crate::server::resp::session::Session;
use crate::server::resp::{ServerState, slowlog};

const NOTIFY_EVENTS: &str = "notify-keyspace-events";
const SLOWLOG_THRESHOLD: &str = "slowlog-log-slower-than";
const SLOWLOG_MAX_LEN: &str = "slowlog-max-len";

/// After a change for the whole cluster, replies once the other nodes have it. The client's next
/// write then causes an event, whichever node it goes to.
pub(super) fn config(session: &mut Session, args: Args<'_>) -> RespResult {
    let server = Arc::clone(&session.server);
    let mark = session.out.mark();
    let has_written = server.node.shared.write(|state, now| {
        let before = state.last_seq();
        execute(&server, state, now, args, &mut session.out).map(|()| state.last_seq() > before)
    })?;
    if has_written {
        session.out.output.tail.truncate(mark);
        session.defer(async |server, out| {
            server.node.shared.wait_for_replication().await;
            out.put(())
        });
    }
    Ok(())
}

pub(super) fn config_in_transaction(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    execute(call.server, call.state, call.now, args, call.out)
}

fn execute(
    server: &ServerState,
    state: &mut State,
    now: WallMs,
    args: Args<'_>,
    out: &mut ReplyWriter,
) -> RespResult {
    match (Lowercase::new(args[0]).as_str(), &args[1..]) {
        ("get", patterns @ [_, ..]) => get(server, state.notification_flags(), patterns, out),
        ("set", pairs @ [_, _, ..]) if pairs.len().is_multiple_of(2) => {
            out.put(set(server, state, now, pairs.as_chunks().0)?)
        }
        ("resetstat", []) => out.put(server.command_stats.reset()),
        _ => Err(ErrorReply::unknown_subcommand(
            "CONFIG",
            args[0],
            "GET, SET and RESETSTAT",
        )),
    }
}

fn get(
    server: &ServerState,
    flags: NotificationFlags,
    patterns: Args<'_>,
    out: &mut ReplyWriter,
) -> RespResult {
    let has_disk = server.node.disk.is_some();
    let all: [(&str, &dyn ToString); _] = [
        ("appendonly", &if has_disk { "yes" } else { "no" }),
        ("cluster-enabled", &"no"),
        ("databases", &Database::COUNT),
        ("maxclients", &server.settings.max_connections),
        ("maxmemory", &server.limits.max_memory_bytes),
        ("maxmemory-policy", &"noeviction"),
        (NOTIFY_EVENTS, &flags),
        ("port", &port(server)),
        ("save", &""),
        (SLOWLOG_THRESHOLD, &server.slowlog.threshold_micros()),
        (SLOWLOG_MAX_LEN, &server.slowlog.max_len()),
        ("timeout", &server.settings.idle_timeout.as_secs()),
    ];
    let patterns: Vec<Vec<u8>> = patterns
        .iter()
        .map(|pattern| pattern.to_ascii_lowercase())
        .collect();
    let found: Vec<(&str, String)> = all
        .iter()
        .filter(|(name, _)| patterns.iter().any(|it| matches(it, name.as_bytes())))
        .map(|(name, value)| (*name, value.to_string()))
        .collect();
    out.map(found.len()).put_flat(found)
}

/// Sets all parameters, or none on error.
fn set(server: &ServerState, state: &mut State, now: WallMs, pairs: &[[&[u8]; 2]]) -> RespResult {
    let mut flags = None;
    let mut threshold = None;
    let mut max_len = None;
    for [name, value] in pairs {
        let invalid = |reason: &str| {
            let name = excerpt(name);
            format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")
        };
        let integer = |min: i64, max: i64| {
            let number = parse_integer(value).ok();
            number
                .filter(|number| (min..=max).contains(number))
                .ok_or_else(|| invalid(&format!("use an integer from {min} to {max}")))
        };
        match Lowercase::new(name).as_str() {
            NOTIFY_EVENTS => {
                let parsed = NotificationFlags::parse(value).map_err(|letter| {
                    invalid(&format!(
                        "headcount has no event class '{}'; use the letters Ag$lshzxetdnKE",
                        letter.escape_ascii()
                    ))
                });
                flags = Some(parsed?);
            }
            SLOWLOG_THRESHOLD => threshold = Some(integer(-1, i64::MAX)?),
            SLOWLOG_MAX_LEN => max_len = Some(integer(0, slowlog::MAX_ENTRIES as i64)? as usize),
            _ => {
                return Err(format!(
                    "ERR Unknown option or number of arguments for CONFIG SET - '{}'. headcount \
                     can set {NOTIFY_EVENTS}, {SLOWLOG_THRESHOLD} and {SLOWLOG_MAX_LEN}; a node \
                     reads its other settings only at startup",
                    excerpt(name)
                )
                .into());
            }
        }
    }
    if let Some(flags) = flags {
        if !server.node.is_ready() {
            return Err(format!(
                "LOADING Redis is loading the dataset in memory: {NOTIFY_EVENTS} applies to the \
                 whole cluster, which this node has not joined yet"
            )
            .into());
        }
        state.replica.set_notification_flags(flags, now)?;
    }
    if let Some(micros) = threshold {
        server.slowlog.set_threshold_micros(micros);
    }
    if let Some(max_len) = max_len {
        server.slowlog.set_max_len(max_len);
    }
    Ok(())
}
