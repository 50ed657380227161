//! Backup, restore and export, and the copy that a node keeps from before a `FLUSHALL`.

use std::fs;

use crate::process::patient_program;
use crate::redis_cluster::{FIXED_VOTERS, PRIMARY, Server, servers};
use crate::wire::Client;

/// Writes, and a read of each one's key.
const KEYS: [(&str, &str); 9] = [
    ("SET text a\r\n\0b", "GET text"),
    ("INCRBY counter 7", "GET counter"),
    ("SADD set a b", "SMISMEMBER set a b c"),
    ("HSET numbers a 1 b 2", "HMGET numbers a b"),
    ("ZADD board 1.5 a -inf b", "ZRANGE board 0 -1 WITHSCORES"),
    ("RPUSH list a b a", "LRANGE list 0 -1"),
    ("XADD stream 5-1 f v f w", "XRANGE stream - +"),
    ("XADD empty MAXLEN 0 9-9 f v", "XADD empty 9-9 f v"),
    ("PEXPIREAT board 9000000000123", "ZCARD board"),
];

fn fill(server: &Server) -> Vec<String> {
    for (write, _) in KEYS {
        assert!(!server.call(write).starts_with('-'), "{write}");
    }
    contents(server.connect())
}

fn contents(mut client: Client) -> Vec<String> {
    let reads = KEYS.iter().flat_map(|(_, read)| {
        let key = read.split(' ').nth(1).unwrap();
        [
            (*read).to_owned(),
            format!("TYPE {key}"),
            format!("PEXPIRETIME {key}"),
        ]
    });
    reads.map(|it| client.call(&it)).collect()
}

#[test]
fn a_backup_restores_all_types_and_databases_into_another_cluster() {
    let ([source], [target]) = (servers([PRIMARY]), servers([""]));
    let expected = fill(&source);
    let mut client = source.connect();
    for command in ["OWNED SADD set player", "SELECT 3", "SET third 3"] {
        client.call(command);
    }
    source.tool_succeeds("backup copy", "verified copy: 9 keys");
    source.tool_fails("backup copy", "--replace");
    fs::copy(source.path("copy"), target.path("copy")).unwrap();
    target.tool_succeeds("restore copy", "restored 9 keys");
    target.tool_succeeds("restore copy", "already equal: 9");
    assert_eq!(contents(target.connect()), expected);
    let mut client = target.connect();
    assert_eq!(
        ["SCARD set", "SELECT 3", "GET third"].map(|it| client.call(it)),
        [":2", "+OK", "\"3\""]
    );
}

#[test]
fn a_restore_changes_only_what_its_flags_allow() {
    let [a] = servers([PRIMARY]);
    a.call("MSET p:changed old p:deleted old other old");
    a.tool_succeeds("backup copy", "3 keys");
    a.call("MSET p:changed new p:added new other new");
    a.call("DEL p:deleted");
    let values = || a.call("MGET p:changed p:deleted p:added other");
    a.tool_fails(
        "restore copy --prefix p:* --replace --delete",
        "nothing was changed",
    );
    a.tool_fails(
        "restore copy --prefix p:",
        "--replace overwrites it: p:changed",
    );
    assert_eq!(values(), r#"*["new" "old" "new" "new"]"#);
    a.tool_succeeds(
        "restore copy --prefix p: --replace --delete",
        "deleted, because the backup lacks them: 1",
    );
    assert_eq!(values(), r#"*["old" "old" $-1 "new"]"#);
}

#[test]
fn a_restore_that_changes_nothing_locks_no_node_out() {
    let [a, mut b] = servers([PRIMARY; 2]);
    fill(&a);
    a.tool_succeeds("backup copy", "8 keys");
    b.crash();
    a.tool_succeeds("restore copy", "restored 0 keys");
    b.restart();
}

#[test]
fn a_restore_stops_at_the_smallest_memory_limit_in_the_cluster() {
    let ([source], [a, _b]) = (
        servers([""]),
        servers(["", "limits.max_memory_bytes = '1MiB'"]),
    );
    for key in 0..4 {
        source.call(&format!("SET {key} {}", "x".repeat(400_000)));
    }
    source.tool_succeeds("backup copy", "4 keys");
    a.tool_fails(&format!("restore {}", source.path("copy").display()), "OOM");
}

#[test]
fn a_truncated_or_corrupt_backup_is_refused() {
    let [a] = servers([PRIMARY]);
    fill(&a);
    a.tool_succeeds("backup copy", "8 keys");
    a.tool_succeeds("restore copy --dry-run", "is intact: 8 keys");
    let intact = fs::read(a.path("copy")).unwrap();
    for at in (0..intact.len()).step_by(37).chain([intact.len() - 1]) {
        let mut corrupt = intact.clone();
        corrupt[at] ^= 1;
        for bytes in [&corrupt[..], &intact[..at]] {
            fs::write(a.path("bad"), bytes).unwrap();
            a.tool_fails("restore bad --dry-run", "bad cannot be read");
        }
    }
}

#[test]
fn a_node_that_was_off_during_a_restore_cannot_undo_it() {
    let [a, mut b, mut c] = servers([PRIMARY; 3]);
    let expected = fill(&a);
    a.tool_succeeds("backup copy", "8 keys");
    a.call("FLUSHALL");
    assert_eq!(c.call("SAVE"), "+OK");
    c.crash();
    a.tool_succeeds("restore copy", "not running now");
    let mut returned = c.node.plan.spawn();
    assert_eq!(returned.exit().code(), Some(1));
    assert!(
        returned.error().contains("a backup was restored"),
        "{}",
        returned.log()
    );
    fs::remove_file(c.path("c/data")).unwrap();
    c.restart();
    c.until_reply("DBSIZE", ":8");
    b.crash();
    b.restart();
    b.until_reply("DBSIZE", ":8");
    assert_eq!(contents(b.connect()), expected);
}

/// Shortens a tool's wait for the end of an outage.
const IMPATIENT: &str = "--join-timeout 1s";

#[test]
fn tools_do_no_harm_through_a_waiting_node() {
    let [mut a, mut b] = servers([PRIMARY; 2]);
    fill(&a);
    a.tool_succeeds("backup nightly", "8 keys");
    let nightly = fs::read(a.path("nightly")).unwrap();
    a.call("DEL text");
    assert_eq!(a.call("SAVE"), "+OK");
    b.crash();
    a.crash();
    a.node = a.node.plan.spawn();
    a.node.logs("listening for Redis clients on");
    let replace = format!("backup nightly --replace {IMPATIENT}");
    a.tool_fails(&replace, "may be stale, because no reachable node is ready");
    a.tool_fails(
        &format!("restore nightly {IMPATIENT}"),
        "nothing was changed",
    );
    a.tool_succeeds(&format!("backup rescue {IMPATIENT}"), "rescue: 7 keys");
    assert_eq!(a.get("/ready").0, 503);

    a.crash();
    fs::remove_dir_all(a.path("a")).unwrap();
    a.node = a.node.plan.spawn();
    a.node.logs("listening for Redis clients on");
    a.tool_fails(&format!("{replace} --force"), "none has any data");
    assert_eq!(fs::read(a.path("nightly")).unwrap(), nightly);
    assert_eq!(a.get("/ready").0, 503);
}

#[test]
fn a_restore_through_one_node_of_three_needs_force() {
    let [a, mut b, mut c] = servers([FIXED_VOTERS; 3]);
    a.call("SET motd hello");
    a.tool_succeeds("backup copy", "1 key and");
    a.call("DEL motd");
    b.crash();
    c.crash();
    a.until_metric("headcount_links 0");
    a.tool_fails(&format!("restore copy {IMPATIENT}"), "have no leader");
    a.tool_succeeds(
        &format!("restore copy --force {IMPATIENT}"),
        "restored 1 key and",
    );
}

#[test]
fn an_empty_backup_replaces_a_full_one_only_with_force() {
    let [a] = servers([""]);
    a.call("SET motd hello");
    a.tool_succeeds("backup copy", "1 key and");
    a.call("DEL motd");
    a.tool_fails("backup copy --replace", "the cluster is empty");
    a.tool_succeeds("backup copy --replace --force", "0 keys");
    a.tool_succeeds("backup copy --replace", "0 keys");
}

#[test]
fn simultaneous_backups_write_to_one_file_and_to_a_pipe() {
    use std::process::Stdio;

    let [a] = servers([""]);
    fill(&a);
    let start = |file: &str| {
        let mut command = patient_program();
        command.args(["backup", file, "--replace", "--cluster", "test"]);
        command
            .args(["--seeds", a.node.address()])
            .current_dir(a.path(""));
        command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    };
    let mut backups = ["-", "copy", "copy", "copy"].map(start);
    let mut reader = patient_program();
    reader.args(["restore", "-", "--dry-run"]);
    let read = reader
        .stdin(backups[0].stdout.take().unwrap())
        .output()
        .unwrap();
    let summary = String::from_utf8_lossy(&read.stdout);
    assert!(
        summary.contains("intact: 8 keys") && read.stderr.is_empty(),
        "{read:?}"
    );
    for backup in backups {
        let output = backup.wait_with_output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    a.tool_succeeds("restore copy --dry-run", "intact: 8 keys");
    assert!(!a.path("-").exists());
}

#[cfg(feature = "redis")]
#[test]
fn an_import_excludes_a_restore_but_no_backup() {
    use crate::process::{Node, Plan};

    let [a] = servers([""]);
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut import = patient_program();
    import.args([
        "import",
        &format!("redis://{}", silent.local_addr().unwrap()),
    ]);
    import.args(["--cluster", "test", "--seeds", a.node.address()]);
    import.env("HEADCOUNT_REDIS_WAIT_FOR_REDIS", "10m");
    let _import = Node::spawn(Plan::new("import"), import);
    a.until_metric("headcount_links 1");
    a.tool_succeeds("backup copy", "0 keys");
    a.tool_fails(
        &format!("restore copy {IMPATIENT}"),
        "another restore or import",
    );
}

#[test]
fn a_flush_is_logged_disconnects_owners_and_can_be_undone() {
    let [a, b] = servers([PRIMARY; 2]);
    let expected = fill(&a);
    let [mut owner, mut bystander, mut culprit] = [&a, &a, &b].map(Server::connect);
    owner.call("OWNED SADD online alice");
    culprit.call("CLIENT SETNAME tests");
    assert_eq!([(); 2].map(|()| culprit.call("FLUSHALL")), ["+OK"; 2]);
    let logged = || b.node.log_lines("FLUSHALL was sent by");
    crate::wait::blocking_until("both are logged", || logged().len() == 2);
    assert!(logged()[0].contains("name=tests"), "{:?}", logged());
    a.node
        .logs("1 Redis clients on this node, which are disconnected");
    assert_eq!(
        [owner.read_reply(), bystander.call("DBSIZE")],
        ["closed", ":0"]
    );
    b.node.logs("brings the data back");
    let advice = b.node.log_lines("brings the data back").remove(0);
    let command = advice
        .split('`')
        .nth(1)
        .unwrap()
        .strip_prefix("headcount ")
        .unwrap();
    // The path may contain spaces.
    assert!(command.starts_with("restore \"") && command.ends_with('"'));
    b.tool_succeeds(&command.replace('"', ""), "restored 8 keys");
    assert_eq!(contents(a.connect()), expected);
}

#[cfg(feature = "redis")]
#[macro_harness::needs_redis]
#[tokio::test]
async fn a_round_trip_through_redis_keeps_types_values_and_deadlines() {
    let redis = crate::redis_server::Server::start().await;
    let url = format!("redis://127.0.0.1:{}", redis.port);
    let ([source], [target]) = (servers([""]), servers([PRIMARY]));
    let expected = fill(&source);
    let numbers: Vec<_> = (0..30_000).map(|it| it.to_string()).collect();
    source.call(&format!("RPUSH long {}", numbers.join(" ")));
    redis.other(&["SET", "list", "theirs"]).await;
    source.tool_fails(&format!("export {url}"), "--replace overwrites it: list");
    source.tool_succeeds(&format!("export {url} --replace"), "exported 9 keys");
    assert_eq!(
        contents(Client::connect(([127, 0, 0, 1], redis.port).into())),
        expected
    );
    target.tool_succeeds(&format!("import {url} --sorted-sets"), "copied 9");
    assert_eq!(contents(target.connect()), expected);
    assert_eq!(
        target.call("LRANGE long 0 -1"),
        source.call("LRANGE long 0 -1")
    );
}

#[cfg(feature = "redis")]
#[macro_harness::needs_redis]
#[tokio::test]
async fn an_export_or_import_during_an_outage_changes_nothing() {
    let redis = crate::redis_server::Server::start().await;
    let url = format!("redis://127.0.0.1:{} {IMPATIENT}", redis.port);
    let mut other = Client::connect(([127, 0, 0, 1], redis.port).into());
    other.call("MSET motd newer extra 1");
    let [mut a, mut b] = servers([PRIMARY; 2]);
    a.call("SET motd older");
    assert_eq!(a.call("SAVE"), "+OK");
    b.crash();
    a.crash();
    a.node = a.node.plan.spawn();
    a.node.logs("listening for Redis clients on");
    a.tool_fails(&format!("export {url} --replace"), "Nothing was replaced");
    assert_eq!(other.call("GET motd"), "\"newer\"");
    a.tool_fails(&format!("import {url}"), "nothing was changed");
    b.restart();
    b.until_reply("MGET motd extra", r#"*["older" $-1]"#);
}
