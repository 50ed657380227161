//! Streams: limits, blocking reads, and readers at other nodes. `differential` covers the replies.

use headcount::config::RespMode;
use headcount::{Error, Presence as _};

use super::*;

#[test]
fn the_documented_session_runs_as_printed() {
    let page = include_str!("../../../../docs/reference/streams.md");
    let session = page.split("```text\n").nth(1).unwrap();
    let node = single_node();
    let mut client = connect(&node);
    let replies: Vec<String> = session
        .lines()
        .take_while(|line| *line != "```")
        .map(|line| client.call(line.split("  ").next().unwrap()))
        .collect();
    let last = format!(r#"*[{} *["event" "goal" "by" "bob"]]"#, replies[1]);
    assert_eq!(replies[2], format!("*[{last}]"));
    assert!(replies[3].ends_with(&format!("{last}]]]")), "{replies:?}");
}

#[test]
#[ignore = "collects 512 MiB; ./test --long runs it"]
fn xread_of_one_stream_many_times_is_refused_at_the_reply_limit() {
    const ENTRIES: usize = 10_000;
    let node = single_node();
    let mut client = connect(&node);
    client.send("XADD s * f v\r\n".repeat(ENTRIES));
    (0..ENTRIES).for_each(|_| drop(client.read_reply()));
    let [keys, ids] = ["s ", "0 "].map(|word| word.repeat(10_000));
    let error = client.call(&format!("XREAD STREAMS {keys}{}", ids.trim_end()));
    assert!(error.contains("over the limit of 512 MiB"), "{error:.200}");
    assert_eq!(client.call("XLEN s"), format!(":{ENTRIES}"));
}

#[test]
fn ids_and_entries_are_accepted_up_to_their_limits() {
    let node = start_with("a", |config| config.limits.max_value_bytes = 100);
    let (largest, too_large) = ("v".repeat(91), "v".repeat(92));
    assert_replies(
        &mut connect(&node),
        &format!(
            r#"
            XADD s 1-65536 f v -> -ERR The ID specified in XADD is out of range: headcount stores IDs with up to 35184372088831 milliseconds and a sequence number of up to 65535..
            XADD s 35184372088832-0 f v -> -ERR The ID specified in XADD is out of range..
            XADD s 35184372088832-* f v -> -ERR The ID specified in XADD is out of range..
            XADD s 1 f {too_large} -> -ERR value of 101 bytes is over the limit of 100 (max_value_bytes)
            EXISTS s -> :0
            XADD s 1 f {largest} -> "1-0"
            XADD s 9999999999999-65535 f v -> "9999999999999-65535"
            XADD s 9999999999999-* f v -> -ERR The ID specified in XADD is equal or smaller..
            XADD s * f v -> "10000000000000-0"
            XADD s 35184372088831-65535 f v -> "35184372088831-65535"
            XADD s * f v -> -ERR The stream has exhausted the last possible ID..
            XREVRANGE s + - COUNT 1 -> *[*["35184372088831-65535" *["f" "v"]]]
            XTRIM s MAXLEN 1 -> :3
            TYPE s -> +stream
            XLEN s -> :1
            "#
        ),
    );
}

#[test]
#[ignore = "slow"]
fn a_stream_keeps_more_entries_than_a_history_and_trims_within_its_limit() {
    let node = single_node();
    let mut client = connect(&node);
    for _ in 0..111 {
        client.send("XADD s * f v\r\n".repeat(1000));
        for _ in 0..1000 {
            assert!(client.read_reply().starts_with('"'));
        }
    }
    assert_replies(
        &mut client,
        "
        XLEN s -> :111000
        XTRIM s MAXLEN ~ 0 -> :10000
        XTRIM s MAXLEN ~ 0 LIMIT 7 -> :7
        XADD s MAXLEN ~ 0 LIMIT 3 * f v -> \"..
        XTRIM s MAXLEN ~ 0 LIMIT 0 -> :100991
        XLEN s -> :0
        TYPE s -> +stream
        ",
    );
}

#[test]
fn consumer_groups_are_refused_with_advice() {
    let node = single_node();
    let mut client = connect(&node);
    for command in [
        "XGROUP CREATE s g $ MKSTREAM",
        "XREADGROUP GROUP g c STREAMS s >",
        "XREAD GROUP g c STREAMS s >",
        "XACK s g 1",
        "XINFO GROUPS s",
    ] {
        let error = client.call(command);
        assert!(error.contains("no consumer groups. Use XREAD"), "{error}");
    }
}

#[test]
fn the_presence_api_does_not_take_a_stream_for_a_list() {
    let node = single_node();
    connect(&node).call("XADD s * f v");
    let presence = node.presence();
    let error = block_on(presence.rpush("s", ["element"])).unwrap_err();
    assert!(matches!(error, Error::ForeignType { .. }), "{error}");
    assert_eq!(block_on(presence.del(["s"])), Ok(1));
}

#[test]
fn an_entry_wakes_all_blocked_readers_at_all_nodes() {
    let nodes = three_nodes();
    let mut writer = connect(&nodes[0]);
    assert_replies(&mut writer, "XADD b 1 f old -> \"1-0\"\nWAIT 2 0 -> :2");
    let mut readers = [0, 1, 2, 2].map(|at| connect(&nodes[at]));
    for reader in &mut readers {
        reader.send_command("XREAD BLOCK 0 STREAMS a b $ $");
    }
    for (node, clients) in nodes.iter().zip([1, 1, 2]) {
        until_blocked(node, clients);
    }
    assert_replies(&mut writer, "XDEL b 1 -> :1\nXADD b 2 f new -> \"2-0\"");
    for reader in &mut readers {
        assert_eq!(reader.read_reply(), r#"*[*["b" *[*["2-0" *["f" "new"]]]]]"#);
    }
}

#[test]
fn in_primary_mode_a_reader_at_another_node_gets_a_whole_transaction() {
    let a = start_with("a", |config| config.resp.mode = RespMode::Primary);
    let b = start_with("b", |config| {
        config.resp.mode = RespMode::Primary;
        config.seeds = vec![a.me().addr.to_string()];
    });
    let mut writer = connect(&b);
    assert_replies(&mut writer, "XADD s 1 f old -> \"1-0\"\nWAIT 1 0 -> :1");
    let mut readers = [&b, &b].map(connect);
    assert_eq!(readers[1].call("READONLY"), "+OK");
    readers[0].send_command("XREAD BLOCK 0 STREAMS s $");
    readers[1].send_command("XREAD BLOCK 0 STREAMS s 1");
    until_blocked(&b, 2);
    assert_replies(
        &mut writer,
        r#"
        MULTI -> +OK
        XADD s 2 f x -> +QUEUED
        XADD s MAXLEN 2 3 f y -> +QUEUED
        EXPIRE s 1000 -> +QUEUED
        EXEC -> *["2-0" "3-0" :1]
        "#,
    );
    for reader in &mut readers {
        assert_eq!(
            reader.read_reply(),
            r#"*[*["s" *[*["2-0" *["f" "x"]] *["3-0" *["f" "y"]]]]]"#
        );
    }
}

/// Follows a stream until it has read `count` entries, and returns their ids.
fn follow(mut client: Client, key: &str, count: usize) -> Vec<String> {
    let mut ids: Vec<String> = Vec::new();
    while ids.len() < count {
        let after = ids.last().map_or("0", String::as_str);
        client.send_command(&format!("XREAD COUNT 7 BLOCK 0 STREAMS {key} {after}"));
        let stream = client.read_frame().unwrap().items().remove(0);
        let entries = stream.items().remove(1).items();
        ids.extend(entries.into_iter().map(|it| it.items().remove(0).text()));
    }
    ids
}

#[test]
fn readers_skip_no_entry_while_the_leader_leaves() {
    const ENTRIES: usize = 60;
    let [leader, a, b] = three_nodes();
    until_in_view(&a, 2);
    until("the oldest node leads", || {
        a.leader() == Some(leader.me().node)
    });
    let key = "stream";
    let append = |client: &mut Client| {
        let reply = client.call(&format!("XADD {key} * f v"));
        reply.trim_matches('"').to_owned()
    };
    let mut writers = [&a, &b].map(connect);
    let mut ids = vec![append(&mut writers[0])];
    assert_eq!(writers[0].call("WAIT 2 0"), ":2");
    std::thread::scope(|scope| {
        let readers = [&a, &b].map(|node| {
            let client = connect(node);
            scope.spawn(move || follow(client, key, ENTRIES))
        });
        let leaving = scope.spawn(|| block_on(leader.leave()));
        ids.extend((1..ENTRIES / 2).map(|n| append(&mut writers[n % 2])));
        leaving.join().unwrap();
        ids.extend((ENTRIES / 2..ENTRIES).map(|n| append(&mut writers[n % 2])));
        for reader in readers {
            assert_eq!(reader.join().unwrap(), ids);
        }
    });
}

#[test]
fn errors_name_a_stream_as_its_client_does() {
    let node = single_node();
    let mut client = connect(&node);
    for line in ["SELECT 3", "XADD s * f v", "SET k v"] {
        client.call(line);
    }
    for line in ["LPOP s", "XLEN k"] {
        let error = client.call(line);
        assert!(
            error.starts_with("-WRONGTYPE") && !error.contains("headcount:db"),
            "{error}"
        );
    }
}
