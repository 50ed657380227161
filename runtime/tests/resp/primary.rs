//! Primary mode: forwarding, `WATCH`, transactions and the handover of the primary.

use std::fmt::Write as _;

use headcount::Presence as _;
use headcount::config::RespMode;

use super::*;

/// Three nodes in primary mode, of which the first is the primary.
pub(super) fn cluster_with(change: impl Fn(&mut Config)) -> [Node; 3] {
    let mut seeds = Vec::new();
    let nodes = ["a", "b", "c"].map(|name| {
        let node = start_with(name, |config| {
            config.resp.mode = RespMode::Primary;
            config.seeds.clone_from(&seeds);
            change(config);
        });
        seeds.push(node.me().addr.to_string());
        node
    });
    until("all name the primary", || {
        nodes
            .iter()
            .all(|node| node.linked().len() == 2 && master_port(node) == port(&nodes[0]))
    });
    nodes
}

pub(super) fn cluster() -> [Node; 3] {
    cluster_with(|_| {})
}

fn port(node: &Node) -> String {
    node.resp_address().unwrap().port().to_string()
}

fn master_port(node: &Node) -> String {
    let mut client = connect(node);
    let address = client
        .send_command("SENTINEL get-master-addr-by-name headcount")
        .read_frame();
    address.unwrap().items().remove(1).text()
}

#[test]
fn clients_at_different_nodes_see_one_order() {
    let nodes = cluster();
    let mut clients = nodes.each_ref().map(connect);
    for round in 0..60 {
        assert_eq!(clients[round % 3].call(&format!("SET k {round}")), "+OK");
        assert_eq!(clients[(round + 1) % 3].call("DEL k"), ":1");
        assert_eq!(clients[(round + 2) % 3].call("EXISTS k"), ":0");
    }
}

#[test]
fn a_forwarded_pipeline_keeps_its_order_around_local_commands() {
    let nodes = cluster();
    let mut client = connect(&nodes[1]);
    let mut subscriber = connect(&nodes[2]);
    subscriber.call("SUBSCRIBE news");
    until_subscriptions_are_known(&nodes);
    client.send("INCR n\r\nGET n\r\nNOSUCH\r\nPING\r\nSADD n x\r\nPUBLISH news x\r\n".repeat(300));
    for round in 1..=300 {
        let replies = [(); 6].map(|()| client.read_reply());
        assert_eq!(replies[..2], [format!(":{round}"), format!("\"{round}\"")]);
        assert!(replies[2].starts_with("-ERR unknown") && replies[4].starts_with("-WRONGTYPE"));
        subscriber.read_reply();
        let local = block_on(nodes[2].presence().get("n")).unwrap().unwrap();
        assert!(str::from_utf8(&local).unwrap().parse::<u32>().unwrap() >= round);
    }
}

#[test]
fn each_command_of_a_pipeline_of_large_writes_is_executed_once() {
    let nodes = cluster();
    for (node, key) in nodes.iter().zip(["own", "forwarded"]) {
        let mut client = connect(node);
        client.send(format!("BITFIELD {key} INCRBY u8 3200000 1\r\n").repeat(10));
        for count in 1..=10 {
            assert_eq!(client.read_reply(), format!("*[:{count}]"));
        }
    }
}

#[test]
fn forwarding_respects_the_protocol_the_reply_mode_and_readonly() {
    let nodes = cluster();
    let mut client = connect(&nodes[1]);
    client.call("HELLO 3");
    client.send("CLIENT REPLY SKIP\r\nHSET h f v\r\n");
    assert_replies(
        &mut client,
        "HGETALL h -> %[\"f\" \"v\"]\nREADONLY -> +OK\nSET k 1 -> +OK\nGET k -> \"1\"",
    );
}

#[test]
fn a_transaction_mixes_any_commands_at_any_node() {
    for node in &cluster()[..2] {
        assert_replies(
            &mut connect(node),
            "FLUSHALL -> +OK
            MULTI -> +OK
            INCR n -> +QUEUED
            RPUSH l a b -> +QUEUED
            LPOP l -> +QUEUED
            SADD n x -> +QUEUED
            SETNX n 5 -> +QUEUED
            EXEC -> *[:1 :2 \"a\" -WRONGTYPE..
            MULTI -> +OK
            CLIENT SETNAME x -> -ERR headcount does not support 'client' inside MULTI..
            INCR n -> +QUEUED
            EXEC -> -EXECABORT..
            GET n -> \"1\"",
        );
    }
}

#[test]
fn watch_loses_no_update_under_contention() {
    let nodes = cluster();
    std::thread::scope(|scope| {
        for node in &nodes {
            scope.spawn(|| {
                let mut client = connect(node);
                let mut updates = 0;
                while updates < 40 {
                    client.call("WATCH n");
                    let old: u32 = client.call("GET n").trim_matches('"').parse().unwrap_or(0);
                    client.call("MULTI");
                    client.call(&format!("SET n {}", old + 1));
                    updates += u32::from(client.call("EXEC") == "*[+OK]");
                }
            });
        }
    });
    assert_eq!(connect(&nodes[2]).call("GET n"), "\"120\"");
}

#[test]
fn watch_notices_other_writers_and_expiry_and_is_released() {
    let nodes = cluster_with(|config| config.limits.max_watches = 20);
    let mut client = connect(&nodes[1]);
    let exec =
        |client: &mut Client| ["MULTI", "INCR n", "EXEC"].map(|line| client.call(line))[2].clone();
    client.call("WATCH k");
    block_on(nodes[1].presence().set("k", "by Rust")).unwrap();
    assert_eq!(exec(&mut client), "*-1");
    client.call("WATCH k");
    client.call("UNWATCH");
    client.call("SET k v PX 300");
    assert_eq!(exec(&mut client), "*[:1]");
    if client.call("WATCH k") == "+OK" && client.call("EXISTS k") == ":1" {
        until("the key expires", || client.call("EXISTS k") == ":0");
        assert_eq!(exec(&mut client), "*-1");
    }

    let watch = (0..21).fold("WATCH".to_owned(), |mut line, key| {
        write!(line, " {key}").unwrap();
        line
    });
    assert!(client.call(&watch).contains("max_watches"));
    assert_eq!(
        exec(&mut client),
        "*-1",
        "a refused WATCH must not let EXEC run"
    );
    for _ in 0..30 {
        until("closed connections release their keys", || {
            connect(&nodes[2]).call("WATCH a b") == "+OK"
        });
    }
}

#[test]
fn a_leave_of_the_primary_fails_no_command_and_is_announced() {
    let [a, b, c] = cluster();
    let mut sentinel = connect(&c);
    sentinel.call("SUBSCRIBE +switch-master");
    let mut watcher = connect(&c);
    watcher.call("WATCH k");
    let named = format!("headcount 127.0.0.1 {} ", port(&a));
    let announcement = format!(" 127.0.0.1 {}\"", port(&b));
    let mut client = connect(&c);
    std::thread::scope(|scope| {
        let leave = scope.spawn(|| block_on(a.leave()));
        let mut sum = 0;
        while !leave.is_finished() || sum % 100 != 0 {
            sum += 1;
            assert_eq!(client.call("INCR n"), format!(":{sum}"));
        }
    });
    // The first event replaces the master that `SENTINEL` has named, however briefly it served.
    let mut event = sentinel.read_reply();
    assert!(event.contains(&named), "{event}");
    while !event.contains(&announcement) {
        event = sentinel.read_reply();
    }
    assert_eq!(master_port(&c), port(&b));
    assert!(client.call("INFO server").contains("headcount_primary:b"));
    // The new primary has not watched the key from the start.
    assert_replies(
        &mut watcher,
        "MULTI -> +OK\nSET k v -> +QUEUED\nEXEC -> *-1",
    );
}

#[test]
fn without_a_primary_a_node_announces_itself_when_another_leaves() {
    let [a, b, _c] = three_nodes();
    let mut sentinel = connect(&b);
    until_in_view(&b, 2);
    // Outlast the interval at which the node looks at its peers, on the thread that does so.
    let wait = b.runtime().spawn(async {
        for _ in 0..2 {
            tokio::time::sleep(Duration::from_millis(60)).await;
        }
    });
    block_on(wait).unwrap();
    sentinel.call("SUBSCRIBE +switch-master");
    let mut application = connect(&b);
    application.call("PSUBSCRIBE *");
    let mut former = connect(&b);
    former.call("SUBSCRIBE +switch-master");
    former.call("UNSUBSCRIBE");
    let announcement = format!("headcount 127.0.0.1 {} 127.0.0.1 {}", port(&a), port(&b));
    block_on(a.leave());
    assert!(sentinel.read_reply().contains(&announcement));
    // Any event for these clients was queued together with the sentinel's.
    connect(&b).call("PUBLISH news last");
    assert!(application.read_reply().contains("last"));
    assert_eq!(former.call("PING"), "+PONG");
}

#[test]
fn forwarding_is_bounded_in_bytes() {
    let nodes = cluster_with(|config| config.limits.max_message_bytes = 100_000);
    let mut client = connect(&nodes[1]);
    let value = "v".repeat(40_000);
    client.send(format!("RPUSH l {value}\r\nLINDEX l 0\r\n").repeat(5));
    for len in 1..=5 {
        assert_eq!(client.read_reply(), format!(":{len}"));
        assert_eq!(client.read_reply().len(), value.len() + 2);
    }
    let too_long = format!("RPUSH l {value} {value} {value}");
    assert!(client.call(&too_long).contains("was not executed"));
    assert!(client.call("LRANGE l 0 -1").contains("max_message_bytes"));
    assert_eq!(client.call("LLEN l"), ":5");
}

#[test]
fn replies_beyond_the_send_queue_are_delayed_and_not_dropped() {
    let nodes = cluster_with(|config| {
        config.limits.max_message_bytes = 1 << 20;
        config.limits.peer_queue_bytes = 2 << 20;
    });
    let value = "v".repeat(500_000);
    connect(&nodes[0]).call(&format!("SET k {value}"));
    let mut clients = [(); 40].map(|()| connect(&nodes[1]));
    for client in &mut clients {
        client.send_command("GET k");
    }
    for client in &mut clients {
        assert_eq!(client.read_reply().len(), value.len() + 2);
    }
}

#[test]
fn a_write_that_waited_for_the_lock_does_not_get_an_earlier_time_that_would_end_the_lease() {
    let node = single_node();
    let shared = node.presence().shared().clone();
    std::thread::scope(|scope| {
        let (waiter, released_at) = shared.batch(|_| {
            let waiter = scope.spawn(|| shared.batch(|writer| writer.now));
            std::thread::sleep(Duration::from_millis(100));
            (waiter, shared.now())
        });
        assert!(waiter.join().unwrap() >= released_at);
    });
}

#[test]
fn local_mode_refuses_what_needs_a_primary_and_names_the_setting() {
    let node = single_node();
    let error = connect(&node).call("WATCH k");
    assert!(
        error.starts_with("-ERR unknown command") && error.contains("resp.mode"),
        "{error}"
    );
}
