//! Server commands: `INFO`, `CONFIG GET`, `TIME` and `SAVE`, with the node's state mapped to
//! Redis's fields.

use std::fmt::Write as _;
use std::time::Duration;

use headcount_cluster::MemberState;
use headcount_presence::internal::matches;

use super::client::is_subscriber;
use crate::server::resp::context::Args;
use crate::server::resp::error::{ErrorReply, RespResult};
use crate::server::resp::replies::VerbatimText;
use crate::server::resp::session::Session;
use crate::server::resp::{REDIS_VERSION, ServerState};

const SAVE_TIMEOUT: Duration = Duration::from_secs(30);

/// A disk that hangs reports no error, so it counts as failing when the file is this far behind.
/// The dashboard has the same bound.
const MAX_DISK_LAG_SECONDS: u64 = 5;

type InfoFields = Vec<(&'static str, String)>;
type Section = (&'static str, fn(&ServerState) -> InfoFields);

macro_rules! lines {
    ($($name:literal = $value:expr),* $(,)?) => { vec![$(($name, $value.to_string())),*] };
}

const SECTIONS: [Section; 8] = [
    ("Server", server_section),
    ("Clients", clients_section),
    ("Memory", memory_section),
    ("Persistence", persistence_section),
    ("Stats", stats_section),
    ("Replication", |_| {
        lines!["role" = "master", "connected_slaves" = 0]
    }),
    ("Cluster", |_| lines!["cluster_enabled" = 0]),
    ("Keyspace", keyspace_section),
];

pub(super) fn info(session: &mut Session, args: Args<'_>) -> RespResult {
    let is_named = |name: &str| {
        args.iter()
            .any(|arg| arg.eq_ignore_ascii_case(name.as_bytes()))
    };
    let wants_all = args.is_empty() || ["all", "default", "everything"].into_iter().any(is_named);
    let mut text = String::new();
    for (name, lines) in SECTIONS
        .into_iter()
        .filter(|(name, _)| wants_all || is_named(name))
    {
        let _ = write!(
            text,
            "{}# {name}\r\n",
            if text.is_empty() { "" } else { "\r\n" }
        );
        for (name, value) in lines(&session.server) {
            let _ = write!(text, "{name}:{value}\r\n");
        }
    }
    session.out.put(VerbatimText(text))
}

fn server_section(server: &ServerState) -> InfoFields {
    let (me, others, uptime) = (
        server.node.me(),
        server.node.member_details(),
        server.started_at.elapsed().as_secs(),
    );
    lines![
        "redis_version" = REDIS_VERSION,
        "redis_mode" = "standalone",
        "headcount_version" = crate::VERSION,
        "headcount_node" = me.node.whole(),
        "headcount_nodes_up" = 1 + others
            .iter()
            .filter(|other| other.state == MemberState::Up)
            .count(),
        "headcount_nodes_down" = others
            .iter()
            .filter(|other| other.state == MemberState::Down)
            .count(),
        "process_id" = std::process::id(),
        "run_id" = format!("{:040x}", me.origin().0),
        "tcp_port" = port(server),
        "uptime_in_seconds" = uptime,
        "uptime_in_days" = uptime / 86_400,
    ]
}

fn clients_section(server: &ServerState) -> InfoFields {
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

fn memory_section(server: &ServerState) -> InfoFields {
    let used = server.node.shared.read(|state, _| state.memory_bytes());
    lines![
        "used_memory" = used,
        "used_memory_human" = format!("{:.2}M", used as f64 / f64::from(1 << 20)),
        "maxmemory" = server.limits.max_memory_bytes,
        "maxmemory_policy" = "noeviction",
    ]
}

/// The file in `data_dir` has the role of Redis's append-only file, so monitoring made for Redis
/// notices a failure.
fn persistence_section(server: &ServerState) -> InfoFields {
    let stats = server.node.stats().presence;
    let disk = server
        .node
        .disk
        .as_ref()
        .map(|saver| *saver.status.lock())
        .unwrap_or_default();
    let ok_or_err = |has_failed| if has_failed { "err" } else { "ok" };
    lines![
        "loading" = u8::from(!server.node.is_ready()),
        "aof_enabled" = u8::from(server.node.disk.is_some()),
        "aof_last_write_status" =
            ok_or_err(disk.has_write_failed || stats.disk_behind_seconds > MAX_DISK_LAG_SECONDS),
        "aof_last_bgrewrite_status" = ok_or_err(disk.has_rewrite_failed),
        "aof_current_size" = stats.disk_bytes,
        "headcount_disk_behind_seconds" = stats.disk_behind_seconds,
    ]
}

fn stats_section(server: &ServerState) -> InfoFields {
    let stats = server.node.stats().presence;
    lines![
        "total_connections_received" = server.clients.total(),
        "total_commands_processed" = stats.resp_commands,
        "rejected_connections" = stats.resp_dropped,
        "total_error_replies" = stats.resp_refused,
        "evicted_keys" = 0,
    ]
}

fn keyspace_section(server: &ServerState) -> InfoFields {
    match server.node.shared.read(|state, _| state.stored_keys()) {
        (0, _) => Vec::new(),
        (keys, expiring) => {
            lines!["db0" = format!("keys={keys},expires={},avg_ttl=0", expiring.min(keys))]
        }
    }
}

fn port(server: &ServerState) -> u16 {
    server
        .node
        .resp_address()
        .map_or(0, |address| address.port())
}

pub(super) fn config(session: &mut Session, args: Args<'_>) -> RespResult {
    let (true, patterns @ [_, ..]) = (args[0].eq_ignore_ascii_case(b"get"), &args[1..]) else {
        return Err(ErrorReply::unknown_subcommand(
            "CONFIG",
            args[0],
            "GET; a node reads its settings only at startup",
        ));
    };
    let server = &session.server;
    let mut settings = lines![
        "appendonly" = if server.node.disk.is_some() {
            "yes"
        } else {
            "no"
        },
        "cluster-enabled" = "no",
        "databases" = 1,
        "maxclients" = server.settings.max_connections,
        "maxmemory" = server.limits.max_memory_bytes,
        "maxmemory-policy" = "noeviction",
        "notify-keyspace-events" = "",
        "port" = port(server),
        "save" = "",
        "timeout" = server.settings.idle_timeout.as_secs(),
    ];
    let patterns: Vec<Vec<u8>> = patterns
        .iter()
        .map(|pattern| pattern.to_ascii_lowercase())
        .collect();
    settings.retain(|(name, _)| {
        patterns
            .iter()
            .any(|pattern| matches(pattern, name.as_bytes()))
    });
    session.out.map(settings.len()).put_flat(settings)
}

/// Returns the time of the clock used for key expiry.
pub(super) fn time(session: &mut Session, _: Args<'_>) -> RespResult {
    let ms = session.server.node.shared.now().0;
    session
        .out
        .put(((ms / 1000).to_string(), (ms % 1000 * 1000).to_string()))
}

pub(super) fn save(session: &mut Session, _: Args<'_>) -> RespResult {
    session.defer(async |server, out| {
        out.put(
            server
                .node
                .save(1, SAVE_TIMEOUT)
                .await
                .map_err(|reason| format!("ERR {reason}"))?,
        )
    });
    Ok(())
}
