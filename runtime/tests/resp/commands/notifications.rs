//! Keyspace notifications in a cluster. `differential` compares the events of each command with
//! those of a Redis.

use headcount::Presence as _;

use super::*;

fn listen(node: &Node, pattern: &str) -> Client {
    let mut listener = connect(node);
    listener.call(&format!("PSUBSCRIBE {pattern}"));
    listener
}

/// The channel and the payload of the next message.
fn next_event(listener: &mut Client) -> String {
    let items = listener.read_frame().unwrap().items();
    format!("{} {}", items[2].clone().text(), items[3].clone().text())
}

#[test]
fn the_setting_applies_to_all_nodes_and_each_event_is_published_once() {
    for mode in [
        headcount::config::RespMode::Local,
        headcount::config::RespMode::Primary,
    ] {
        let first = start_with("a", |config| config.resp.mode = mode);
        let second = start_with("b", |config| {
            config.resp.mode = mode;
            config.seeds = vec![first.me().addr.to_string()];
        });
        let nodes = [first, second];
        let mut listeners = nodes.each_ref().map(|node| listen(node, "__key*"));
        until_subscriptions_are_known(&nodes);
        let mut clients = nodes.each_ref().map(connect);
        assert_replies(
            &mut clients[0],
            "CONFIG SET notify-keyspace-events E$l -> +OK",
        );
        for client in &mut clients {
            until("the node has the setting", || {
                client.call("CONFIG GET notify*") == r#"*["notify-keyspace-events" "$lE"]"#
            });
            client.call("SELECT 4");
        }
        // One of the nodes calls the other, which is the leader.
        for n in 0..16 {
            let script = format!(
                "INCR c{n} -> :1\nSETNX c{n} 5 -> :0\nSADD s{n} a -> :1\nRPUSH l{n} a -> :1"
            );
            let mut expect = |events: &[String]| {
                for listener in &mut listeners {
                    for event in events {
                        assert_eq!(&next_event(listener), event);
                    }
                }
            };
            assert_replies(&mut clients[n % 2], &script);
            expect(&[
                format!("__keyevent@4__:incrby c{n}"),
                format!("__keyevent@4__:rpush l{n}"),
            ]);
            clients[n % 2].call(&format!("BLPOP l{n} 0"));
            expect(&[format!("__keyevent@4__:lpop l{n}")]);
        }
    }
}

#[test]
fn expired_is_published_once_for_keys_of_clients_and_of_programs() {
    let nodes = three_nodes();
    let mut listener = listen(&nodes[2], "__key*");
    until_subscriptions_are_known(&nodes);
    let mut client = connect(&nodes[1]);
    connect(&nodes[0]).call("CONFIG SET notify-keyspace-events Ex");
    until("the node has the setting", || {
        client.call("CONFIG GET notify*").contains("xE")
    });
    client.call("SET headcount:own 1 PX 1");
    client.call("SELECT 9");
    client.call("SET online:alice 1 PX 2");
    assert_eq!(
        next_event(&mut listener),
        "__keyevent@9__:expired online:alice"
    );
    block_on(nodes[0].presence().setex("online:bob", "1", 1)).unwrap();
    assert_eq!(
        next_event(&mut listener),
        "__keyevent@0__:expired online:bob"
    );
    client.call("PUBLISH __key end");
    assert_eq!(next_event(&mut listener), "__key end");
}

#[test]
fn a_write_that_finds_its_key_expired_reports_that_first() {
    let node = single_node();
    let mut listener = listen(&node, "__key*");
    let mut client = connect(&node);
    client.call("CONFIG SET notify-keyspace-events K$lx");
    for (write, event) in [("SET a 2", "set"), ("RPUSH a 2", "rpush")] {
        // The node's timer cannot remove the key in the middle of a transaction.
        client.send(format!("MULTI\r\nSET a 1 PXAT 1\r\n{write}\r\nEXEC\r\n"));
        for expected in ["set", "expired", event] {
            assert_eq!(
                next_event(&mut listener),
                format!("__keyspace@0__:a {expected}")
            );
        }
    }
}

#[test]
fn config_set_checks_all_values_before_it_changes_any() {
    let node = single_node();
    assert_replies(
        &mut connect(&node),
        r#"
        CONFIG SET notify-keyspace-events KEA slowlog-max-len 10000 -> +OK
        CONFIG SET notify-keyspace-events Em -> -ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - headcount has no event class 'm'..
        CONFIG SET notify-keyspace-events Ex slowlog-max-len 10001 -> -ERR CONFIG SET failed..
        CONFIG SET slowlog-max-len 5 maxmemory 1 -> -ERR Unknown option..
        CONFIG SET slowlog-log-slower-than -2 -> -ERR CONFIG SET failed..
        CONFIG SET slowlog-max-len -> -ERR unknown subcommand or wrong number..
        FLUSHALL -> +OK
        CONFIG GET notify* slowlog-max-len -> *["notify-keyspace-events" "AKE" "slowlog-max-len" "10000"]
        MULTI -> +OK
        CONFIG SET notify-keyspace-events  -> +QUEUED
        CONFIG GET notify* -> +QUEUED
        EXEC -> *[+OK *["notify-keyspace-events" ""]]"#,
    );
}
