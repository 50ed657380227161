//! `SLOWLOG` and `INFO commandstats`.

use super::*;

/// The command lines in the slow log, newest first.
fn logged(client: &mut Client) -> Vec<String> {
    let entries = client.send_command("SLOWLOG GET -1").read_frame().unwrap();
    let line = |entry: wire::Frame| {
        let words = entry.items().remove(3).items().into_iter();
        words.map(wire::Frame::text).collect::<Vec<_>>().join(" ")
    };
    entries.items().into_iter().map(line).collect()
}

#[test]
fn the_slow_log_keeps_the_newest_commands_as_the_client_sent_them() {
    let node = single_node();
    let mut client = connect(&node);
    client.call("CLIENT SETNAME worker");
    client.call("SELECT 3");
    client.call("CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 3");
    client.call(&format!("SADD s{}", " m".repeat(31)));
    client.call(&format!("SET {} {}", "k".repeat(128), "v".repeat(129)));
    assert_replies(
        &mut client,
        "MULTI -> +OK\nGET a -> +QUEUED\nEXEC -> *[$-1]",
    );
    let set = format!(
        "set {} {}... (1 more bytes)",
        "k".repeat(128),
        "v".repeat(128)
    );
    assert_eq!(logged(&mut client), ["get a", "multi", &set]);
    client.call(&format!("SADD s{}", " m".repeat(31)));
    let sadd = format!("sadd s{} ... (2 more arguments)", " m".repeat(29));
    assert_eq!(logged(&mut client)[0], sadd);
    let address = client.0.get_ref().local_addr().unwrap();
    let newest = client.call("SLOWLOG GET 1");
    assert!(
        newest.ends_with(&format!("\"{address}\" \"worker\"]]")),
        "{newest}"
    );
    assert_replies(
        &mut client,
        "CONFIG SET slowlog-log-slower-than -1 -> +OK
        SLOWLOG LEN -> :3
        SLOWLOG GET -2 -> -ERR count should be greater than or equal to -1
        SLOWLOG RESET -> +OK
        SLOWLOG GET -> *[]",
    );
}

#[test]
fn the_slow_log_has_no_passwords() {
    let node = single_node();
    let mut client = connect(&node);
    client.call("CONFIG SET slowlog-log-slower-than 0");
    let lines = [
        "AUTH hunter2",
        "AUTH alice hunter2",
        "HELLO 2 AUTH alice hunter2",
        "CONFIG SET requirepass hunter2",
        "ACL SETUSER alice >hunter2",
        "SENTINEL SET main auth-pass hunter2",
    ];
    for line in lines {
        client.call(line);
    }
    let entries = logged(&mut client);
    assert!(entries.len() >= lines.len());
    assert!(!entries.concat().contains("hunter2"), "{entries:?}");
}

#[test]
fn commandstats_counts_calls_and_errors_until_it_is_reset() {
    let node = single_node();
    let mut client = connect(&node);
    connect(&node).call("SET a x");
    client.send("SET a x\r\nSET a x\r\nGET a\r\nGET\r\nINCR a\r\nBLPOP a 0\r\n");
    (0..6).for_each(|_| drop(client.read_reply()));
    assert_replies(
        &mut client,
        r##"
        MULTI -> +OK
        GET a -> +QUEUED
        INFO keyspace -> +QUEUED
        EXEC -> *["x" "# Keyspace\r\ndb0:keys=1,expires=0,avg_ttl=0\r\n"]"##,
    );
    let stats = client
        .send_command("INFO commandstats")
        .read_frame()
        .unwrap()
        .text();
    for (name, calls, rejected, failed) in [
        ("set", 3, 0, 0),
        ("get", 2, 1, 0),
        ("incr", 1, 0, 1),
        ("blpop", 1, 0, 1),
        ("info", 1, 0, 0),
        ("exec", 1, 0, 0),
    ] {
        let start = format!("cmdstat_{name}:calls={calls},usec=");
        let end = format!(",rejected_calls={rejected},failed_calls={failed}");
        let is_listed = |line: &str| line.starts_with(&start) && line.ends_with(&end);
        assert!(stats.lines().any(is_listed), "{name}: {stats}");
    }
    assert!(!client.call("INFO").contains("cmdstat_"));
    assert_replies(&mut client, "CONFIG RESETSTAT -> +OK\nGET a -> \"x\"");
    let all = client.call("INFO all");
    assert!(all.contains("cmdstat_get:calls=1,") && !all.contains("cmdstat_set"));
}

#[test]
fn the_client_list_counts_commands_and_bytes() {
    let node = single_node();
    let mut client = connect(&node);
    client.send("GET a\r\n".repeat(100));
    until("the commands are counted", || {
        connect(&node)
            .call("CLIENT LIST")
            .contains("tot-net-in=700 tot-net-out=500 tot-cmds=100\\n")
    });
}

#[test]
fn client_info_and_info_have_the_fields_that_libraries_parse() {
    let node = single_node();
    let mut client = connect(&node);
    let info = client.call("CLIENT INFO");
    let numbers = "age idle db sub psub multi qbuf qbuf-free obl argv-mem oll omem tot-mem";
    for field in numbers.split(' ') {
        let (_, rest) = info.split_once(&format!(" {field}=")).expect(field);
        let value = rest.split(' ').next().unwrap();
        assert!(value.parse::<i64>().is_ok(), "{field}: {info}");
    }
    for part in [" idle=0 ", " multi=-1 ", " cmd=client|info "] {
        assert!(info.contains(part), "{part}: {info}");
    }
    let bits = format!("arch_bits:{}", usize::BITS);
    assert!(client.call("INFO server").contains(&bits));
}

#[test]
fn the_client_list_shows_what_each_client_is_doing() {
    let node = single_node();
    let [mut operator, mut blocked, mut queuing, _silent] = [(); 4].map(|()| connect(&node));
    blocked.send("BLPOP jobs 0\r\n");
    assert_replies(&mut queuing, "MULTI -> +OK\nGET a -> +QUEUED");
    for parts in [
        &[" flags=b ", " cmd=blpop "][..],
        &[" flags=x ", " multi=1 ", " cmd=get "],
        &[" flags=N ", " cmd=NULL "],
        &[" cmd=client|list "],
    ] {
        until(&parts.concat(), || {
            let list = operator.call("CLIENT LIST");
            let mut lines = list.split("\\n");
            lines.any(|line| parts.iter().all(|part| line.contains(part)))
        });
    }
}

#[test]
fn memory_usage_is_a_keys_share_of_the_accounted_memory() {
    let node = single_node();
    let mut client = connect(&node);
    assert_eq!(client.call("MEMORY USAGE none"), "$-1");
    for command in ["SADD set", "RPUSH list", "ZADD sorted 1", "APPEND text"] {
        let before = node.stats().presence.memory_bytes;
        for n in 0..1000 {
            client.call(&format!("{command} {n:0100}"));
        }
        let added = node.stats().presence.memory_bytes - before;
        for samples in ["", " SAMPLES 0"] {
            let reply = client.call(&format!(
                "MEMORY USAGE {}{samples}",
                command.split(' ').nth(1).unwrap()
            ));
            assert!(
                added.abs_diff(reply[1..].parse().unwrap()) < added / 10,
                "{command}: {reply} of {added}"
            );
        }
    }
}
