//! Server commands: `INFO`, `SLOWLOG`, `TIME` and `SAVE`, with the node's state mapped to
//! Redis's fields.

use std::fmt::Write as _;
use std::sync::atomic::Ordering;
use std::time::Duration;

use headcount_cluster::MemberState;

use super::client::is_subscriber;
use crate::commands::arguments::{Lowercase, parse_at_least};
use crate::commands::prelude::*;
use crate::connection::session::Session;
use crate::protocol::replies::VerbatimText;
use crate::store::{Database, Reader};
use crate::{REDIS_VERSION, ServerState};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    // ioredis asks a subscribed connection for INFO, and without it never restores its subscriptions.
    standalone("info", -1, Keys::NONE, &[DANGEROUS], info)
        .with(&[WHILE_LOADING, WHILE_SUBSCRIBED])
        .in_transaction(Handler::Read(|call, args| call.out.put(info_text(call.server, call.store, args)))),
    unlocked("slowlog", -2, &[ADMIN, DANGEROUS], slowlog).with(&[WHILE_LOADING, NO_SCRIPT])
        .subcommands("get len reset", ""),
    unlocked("time", 1, &[FAST], time).with(&[WHILE_LOADING]),
    standalone("save", 1, Keys::NONE, &[ADMIN, DANGEROUS], save).with(&[ANY_DATABASE]),
];

const SAVE_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of entries that `SLOWLOG GET` returns without a count.
const DEFAULT_SLOWLOG_COUNT: usize = 10;

type InfoFields = Vec<(String, String)>;
/// A section's function runs under the state lock, so it must not take that lock.
type Section = (&'static str, fn(&ServerState, Reader<'_>) -> InfoFields);

macro_rules! lines {
    ($($name:literal = $value:expr),* $(,)?) => { vec![$(($name.to_owned(), $value.to_string())),*] };
}

const SECTIONS: [Section; 9] = [
    ("Server", server_section),
    ("Clients", clients_section),
    ("Memory", memory_section),
    ("Persistence", persistence_section),
    ("Stats", stats_section),
    ("Replication", |server, _| {
        let role = server.outage().map_or("master", |_| "slave");
        lines!["role" = role, "connected_slaves" = 0]
    }),
    ("Commandstats", |server, _| {
        server.command_stats.info_fields()
    }),
    ("Cluster", |_, _| lines!["cluster_enabled" = 0]),
    ("Keyspace", keyspace_section),
];

fn info(session: &mut Session, args: Args<'_>) -> RespResult {
    let server = &session.server;
    let mut text = server.store.read(|store| info_text(server, store, args));
    // A node can stand for a master or a replica, and ioredis' ready check accepts either only if
    // no role is given.
    let is_first = !std::mem::replace(&mut session.has_asked_info, true);
    if is_first && args.is_empty() && session.client.info.lock().library.starts_with("ioredis") {
        text.0 = text.0.replace("role:master\r\n", "");
    }
    session.out.put(text)
}

fn info_text(server: &ServerState, store: Reader<'_>, args: Args<'_>) -> VerbatimText {
    let is_named = |name: &str| {
        args.iter()
            .any(|arg| arg.eq_ignore_ascii_case(name.as_bytes()))
    };
    let wants_all = is_named("all") || is_named("everything");
    let wants_default = args.is_empty() || is_named("default");
    let mut text = String::new();
    for (name, lines) in SECTIONS
        .into_iter()
        .filter(|(name, _)| wants_all || wants_default && *name != "Commandstats" || is_named(name))
    {
        let _ = write!(
            text,
            "{}# {name}\r\n",
            if text.is_empty() { "" } else { "\r\n" }
        );
        for (name, value) in lines(server, store) {
            let _ = write!(text, "{name}:{value}\r\n");
        }
    }
    VerbatimText(text)
}

fn server_section(server: &ServerState, store: Reader<'_>) -> InfoFields {
    let (me, others, uptime) = (
        server.node.me(),
        server.node.member_details(),
        server.started_at.elapsed().as_secs(),
    );
    lines![
        "redis_version" = REDIS_VERSION,
        "redis_mode" = "standalone",
        "arch_bits" = usize::BITS,
        "headcount_version" = headcount_cluster::VERSION,
        "headcount_node" = me.node.whole(),
        "headcount_nodes_up" = 1 + others
            .iter()
            .filter(|other| other.state == MemberState::Up)
            .count(),
        "headcount_nodes_down" = others
            .iter()
            .filter(|other| other.state == MemberState::Down)
            .count(),
        "headcount_resp_mode" = if server.settings.is_primary_mode {
            "primary"
        } else {
            "local"
        },
        "headcount_primary" = store.primary().map_or("", |node| node.whole()),
        "process_id" = std::process::id(),
        "run_id" = format!("{:040x}", me.origin().0),
        "tcp_port" = port(server),
        "uptime_in_seconds" = uptime,
        "uptime_in_days" = uptime / 86_400,
    ]
}

fn clients_section(server: &ServerState, _: Reader<'_>) -> InfoFields {
    let all = server.clients.all();
    lines![
        "connected_clients" = all.len(),
        "maxclients" = server.settings.max_connections,
        "blocked_clients" = all.iter().filter(|client| client.is_blocked()).count(),
        "pubsub_clients" = all
            .iter()
            .filter(|client| is_subscriber(&client.info.lock()))
            .count(),
    ]
}

fn memory_section(server: &ServerState, store: Reader<'_>) -> InfoFields {
    let used = store.memory_bytes();
    lines![
        "used_memory" = used,
        "used_memory_human" = format!("{:.2}M", used as f64 / f64::from(1 << 20)),
        "maxmemory" = server.settings.limits.max_memory_bytes,
        "maxmemory_policy" = "noeviction",
        "mem_clients_normal" = server.budget.used(),
    ]
}

/// The file in `data_dir` has the role of Redis's append-only file, so monitoring made for Redis
/// notices a failure.
fn persistence_section(server: &ServerState, store: Reader<'_>) -> InfoFields {
    let metrics = store.stats();
    let disk = server.node.disk().unwrap_or_default();
    let ok_or_err = |has_failed| if has_failed { "err" } else { "ok" };
    lines![
        "loading" = u8::from(!server.node.is_ready()),
        "aof_enabled" = u8::from(server.node.disk().is_some()),
        "aof_last_write_status" = ok_or_err(disk.has_write_failed || store.is_disk_failing()),
        "aof_last_bgrewrite_status" = ok_or_err(disk.has_rewrite_failed),
        "aof_current_size" = metrics.disk_bytes,
        "headcount_disk_behind_seconds" = metrics.disk_behind_seconds,
    ]
}

fn stats_section(server: &ServerState, _: Reader<'_>) -> InfoFields {
    let counters = &server.handle;
    lines![
        "total_connections_received" = server.clients.total(),
        "total_commands_processed" = counters.commands.load(Ordering::Relaxed),
        "rejected_connections" = counters.rejected.load(Ordering::Relaxed),
        "total_error_replies" = counters.refused.load(Ordering::Relaxed),
        "evicted_keys" = 0,
        "evicted_clients" = server.budget.evictions(),
    ]
}

fn keyspace_section(_: &ServerState, store: Reader<'_>) -> InfoFields {
    let counts = Database::all().map(|database| (database.number(), store.stored_keys(database)));
    counts
        .filter(|(_, (keys, _))| *keys > 0)
        .map(|(number, (keys, expiring))| {
            let value = format!("keys={keys},expires={expiring},avg_ttl=0");
            (format!("db{number}"), value)
        })
        .collect()
}

pub(super) fn port(server: &ServerState) -> u16 {
    server.handle.address().map_or(0, |address| address.port())
}

fn slowlog(session: &mut Session, args: Args<'_>) -> RespResult {
    let log = &session.server.slowlog;
    let out = &mut session.out;
    match (Lowercase::new(args[0]).as_str(), &args[1..]) {
        ("get", []) => log.write_newest(DEFAULT_SLOWLOG_COUNT, out),
        ("get", [b"-1"]) => log.write_newest(usize::MAX, out),
        ("get", [count]) => {
            let message = "ERR count should be greater than or equal to -1";
            log.write_newest(parse_at_least(0, count, message)?, out)
        }
        ("len", []) => out.put(log.len()),
        ("reset", []) => out.put(log.clear()),
        _ => Err(ErrorReply::unknown_subcommand(
            "SLOWLOG",
            args[0],
            "GET, LEN and RESET",
        )),
    }
}

/// Returns the time of the clock used for key expiry.
fn time(session: &mut Session, _: Args<'_>) -> RespResult {
    let ms = session.server.store.now().0;
    session
        .out
        .put(((ms / 1000).to_string(), (ms % 1000 * 1000).to_string()))
}

fn save(session: &mut Session, _: Args<'_>) -> RespResult {
    session.defer(async |server, out| {
        out.put(
            server
                .node
                .save(SAVE_TIMEOUT)
                .await
                .map_err(|reason| format!("ERR {reason}"))?,
        )
    });
    Ok(())
}
