//! `CONFIG`: the node's settings under Redis' names. Only the parameters of keyspace notifications
//! and of the slow log can be changed.

use std::sync::Arc;

use super::server::port;
use crate::ServerState;
use crate::commands::arguments::Lowercase;
use crate::commands::prelude::*;
use crate::connection::session::Session;
use crate::monitoring::slowlog;
use crate::protocol::error::excerpt;
use crate::protocol::replies::ReplyWriter;
use crate::store::{Database, NotificationFlags, Writer, matches, parse_integer};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    standalone("config", -2, Keys::NONE, &[ADMIN, DANGEROUS], config)
        .subcommands("get set resetstat", "")
        .with(&[WHILE_LOADING, NO_SCRIPT])
        .secret_after(2)
        .when_queued(|_, args| check_subcommand("config", args, &[("get", 1), ("set", 2)]))
        .in_transaction(Handler::Write(|mut call, args| execute(call.server, &mut call.store, args, call.out))),
];

const NOTIFY_EVENTS: &str = "notify-keyspace-events";
const SLOWLOG_THRESHOLD: &str = "slowlog-log-slower-than";
const SLOWLOG_MAX_LEN: &str = "slowlog-max-len";

/// After a change for the whole cluster, replies once the other nodes have it. The client's next
/// write then causes an event, whichever node it goes to.
fn config(session: &mut Session, args: Args<'_>) -> RespResult {
    let server = Arc::clone(&session.server);
    let mark = session.out.mark();
    let has_written = server.store.write(|store| {
        let before = store.last_seq();
        execute(&server, store, args, &mut session.out).map(|()| store.last_seq() > before)
    })?;
    if has_written {
        session.out.truncate(mark);
        session.defer(async |server, out| {
            server.store.wait_for_replication().await;
            out.put(())
        });
    }
    Ok(())
}

fn execute(
    server: &ServerState,
    store: &mut Writer<'_>,
    args: Args<'_>,
    out: &mut ReplyWriter,
) -> RespResult {
    match (Lowercase::new(args[0]).as_str(), &args[1..]) {
        ("get", patterns @ [_, ..]) => get(server, store.notification_flags(), patterns, out),
        ("set", pairs @ [_, _, ..]) if pairs.len().is_multiple_of(2) => {
            out.put(set(server, store, pairs.as_chunks().0)?)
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
    let has_disk = server.node.disk().is_some();
    let all: [(&str, &dyn ToString); _] = [
        ("appendonly", &if has_disk { "yes" } else { "no" }),
        ("cluster-enabled", &"no"),
        ("databases", &Database::COUNT),
        ("maxclients", &server.settings.max_connections),
        ("maxmemory", &server.settings.limits.max_memory_bytes),
        (
            "maxmemory-clients",
            &server.settings.limits.max_client_memory_bytes,
        ),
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
fn set(server: &ServerState, store: &mut Writer<'_>, pairs: &[[&[u8]; 2]]) -> RespResult {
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
        store.set_notification_flags(flags)?;
    }
    if let Some(micros) = threshold {
        server.slowlog.set_threshold_micros(micros);
    }
    if let Some(max_len) = max_len {
        server.slowlog.set_max_len(max_len);
    }
    Ok(())
}
