//! Server commands: `INFO`, `CONFIG GET`, `TIME` and `SAVE`, with the node's state mapped to Redis's fields.

use std::fmt::Write as _;
use std::time::Duration;

use headcount_cluster::MemberState;
use headcount_presence::door::matches;

use super::client::is_subscriber;
use crate::server::resp::context::Args;
use crate::server::resp::error::{Outcome, Refusal};
use crate::server::resp::replies::Text;
use crate::server::resp::session::Session;
use crate::server::resp::{Door, REDIS_VERSION};

const SAVE_WAIT: Duration = Duration::from_secs(30);

/// A disk that hangs reports no error, so it counts as failing when the file is this far behind. The dashboard has the
/// same bound.
const MAX_DISK_BEHIND_SECONDS: u64 = 5;

type Lines = Vec<(&'static str, String)>;
type Section = (&'static str, fn(&Door) -> Lines);

macro_rules! lines {
    ($($name:literal = $value:expr),* $(,)?) => { vec![$(($name, $value.to_string())),*] };
}

const SECTIONS: [Section; 8] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", |_| lines!["role" = "master", "connected_slaves" = 0]),
    ("Cluster", |_| lines!["cluster_enabled" = 0]),
    ("Keyspace", keyspace),
];

pub(super) fn info(session: &mut Session, args: Args<'_>) -> Outcome {
    let is_named = |name: &str| args.iter().any(|arg| arg.eq_ignore_ascii_case(name.as_bytes()));
    let wants_all = args.is_empty() || ["all", "default", "everything"].into_iter().any(is_named);
    let mut text = String::new();
    for (name, lines) in SECTIONS.into_iter().filter(|(name, _)| wants_all || is_named(name)) {
        let _ = write!(text, "{}# {name}\r\n", if text.is_empty() { "" } else { "\r\n" });
        for (name, value) in lines(&session.door) {
            let _ = write!(text, "{name}:{value}\r\n");
        }
    }
    session.out.put(Text(text))
}

fn server(door: &Door) -> Lines {
    let (me, others, uptime) = (door.node.me(), door.node.member_details(), door.opened.elapsed().as_secs());
    lines![
        "redis_version" = REDIS_VERSION,
        "redis_mode" = "standalone",
        "headcount_version" = crate::VERSION,
        "headcount_node" = me.node.whole(),
        "headcount_nodes_up" = 1 + others.iter().filter(|other| other.state == MemberState::Up).count(),
        "headcount_nodes_down" = others.iter().filter(|other| other.state == MemberState::Down).count(),
        "process_id" = std::process::id(),
        "run_id" = format!("{:040x}", me.origin().0),
        "tcp_port" = port(door),
        "uptime_in_seconds" = uptime,
        "uptime_in_days" = uptime / 86_400,
    ]
}

fn clients(door: &Door) -> Lines {
    let all = door.clients.all();
    lines![
        "connected_clients" = all.len(),
        "maxclients" = door.settings.max_connections,
        "blocked_clients" = all.iter().filter(|client| client.is_blocked()).count(),
        "pubsub_clients" = all.iter().filter(|client| is_subscriber(&client.about.lock())).count(),
    ]
}

fn memory(door: &Door) -> Lines {
    let used = door.node.shared.read(|state, _| state.memory_bytes());
    lines![
        "used_memory" = used,
        "used_memory_human" = format!("{:.2}M", used as f64 / f64::from(1 << 20)),
        "maxmemory" = door.limits.max_memory_bytes,
        "maxmemory_policy" = "noeviction",
    ]
}

/// The file in `data_dir` has the role of Redis's append-only file, so monitoring made for Redis notices a failure.
fn persistence(door: &Door) -> Lines {
    let stats = door.node.stats().presence;
    let disk = door.node.saver.as_ref().map(|saver| *saver.status.lock()).unwrap_or_default();
    let ok_or_err = |has_failed| if has_failed { "err" } else { "ok" };
    lines![
        "loading" = u8::from(!door.node.is_ready()),
        "aof_enabled" = u8::from(door.node.saver.is_some()),
        "aof_last_write_status" =
            ok_or_err(disk.has_write_failed || stats.disk_behind_seconds > MAX_DISK_BEHIND_SECONDS),
        "aof_last_bgrewrite_status" = ok_or_err(disk.has_rewrite_failed),
        "aof_current_size" = stats.disk_bytes,
        "headcount_disk_behind_seconds" = stats.disk_behind_seconds,
    ]
}

fn stats(door: &Door) -> Lines {
    let stats = door.node.stats().presence;
    lines![
        "total_connections_received" = door.clients.total(),
        "total_commands_processed" = stats.resp_commands,
        "rejected_connections" = stats.resp_dropped,
        "total_error_replies" = stats.resp_refused,
        "evicted_keys" = 0,
    ]
}

fn keyspace(door: &Door) -> Lines {
    match door.node.shared.read(|state, _| state.stored_keys()) {
        (0, _) => Vec::new(),
        (keys, expiring) => lines!["db0" = format!("keys={keys},expires={},avg_ttl=0", expiring.min(keys))],
    }
}

fn port(door: &Door) -> u16 {
    door.node.resp_address().map_or(0, |address| address.port())
}

pub(super) fn config(session: &mut Session, args: Args<'_>) -> Outcome {
    let (true, patterns @ [_, ..]) = (args[0].eq_ignore_ascii_case(b"get"), &args[1..]) else {
        return Err(Refusal::subcommand("CONFIG", args[0], "GET; a node reads its settings only at startup"));
    };
    let door = &session.door;
    let mut settings = lines![
        "appendonly" = if door.node.saver.is_some() { "yes" } else { "no" },
        "cluster-enabled" = "no",
        "databases" = 1,
        "maxclients" = door.settings.max_connections,
        "maxmemory" = door.limits.max_memory_bytes,
        "maxmemory-policy" = "noeviction",
        "notify-keyspace-events" = "",
        "port" = port(door),
        "save" = "",
        "timeout" = door.settings.idle_timeout.as_secs(),
    ];
    let patterns: Vec<Vec<u8>> = patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).collect();
    settings.retain(|(name, _)| patterns.iter().any(|pattern| matches(pattern, name.as_bytes())));
    session.out.map(settings.len()).flat(settings)
}

/// Returns the time of the clock used for key expiry.
pub(super) fn time(session: &mut Session, _: Args<'_>) -> Outcome {
    let ms = session.door.node.shared.now().0;
    session.out.put(((ms / 1000).to_string(), (ms % 1000 * 1000).to_string()))
}

pub(super) fn save(session: &mut Session, _: Args<'_>) -> Outcome {
    session
        .wait_for(async |door, out| out.put(door.node.save(1, SAVE_WAIT).await.map_err(|why| format!("ERR {why}"))?));
    Ok(())
}
