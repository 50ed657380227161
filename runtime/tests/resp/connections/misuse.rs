//! Clients that send garbage or do not read. Only their own connections are affected.

use std::io::Write as _;

use super::*;

#[test]
fn a_protocol_error_is_sent_after_the_earlier_replies() {
    let node = single_node();
    let table: [(&[u8], &str); 9] = [
        (b"*1\r\n$1073741824\r\n", "invalid bulk length: at most"),
        (b"*1\r\n$-1\r\n", "invalid bulk length"),
        (b"*1\r\n$99999999999999999999999\r\n", "invalid bulk length"),
        (b"*2147483647\r\n", "invalid multibulk length: at most"),
        (b"*x\r\n", "invalid multibulk length"),
        (&b"*1\r\n".repeat(10_000), "expected '$', got '*'"),
        (b"*1\r\n$1\r\nPING\r\n", "a bulk string is longer"),
        (b"GET \"a\r\n", "unbalanced quotes"),
        (&vec![0xff; 70_000], "too big inline request"),
    ];
    for (garbage, expected) in table {
        let mut client = connect(&node);
        assert_eq!(
            client.send([b"PING\r\n", garbage].concat()).read_reply(),
            "+PONG"
        );
        let error = client.read_reply();
        assert!(
            error.starts_with(&format!("-ERR Protocol error: {expected}")),
            "{error}"
        );
        assert_eq!(client.read_reply(), "closed");
    }
    assert_eq!(node.stats().presence.resp_dropped, 9);
}

#[test]
fn a_web_page_cannot_send_commands_and_an_argument_cannot_forge_a_reply() {
    let node = single_node();
    let mut browser = connect(&node);
    browser
        .send("POST / HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\nSET a 1\r\n")
        .read_reply();
    assert_eq!(browser.read_reply(), "closed");
    let mut client = connect(&node);
    assert!(
        client
            .call("x\r\n+OK\r\n y\r\n:1")
            .starts_with("-ERR unknown command 'x  +OK  '")
    );
    assert_eq!(client.call("EXISTS a"), ":0");
}

#[test]
fn a_partial_command_does_nothing_and_blocks_no_other_client() {
    let node = single_node();
    let ([mut slow, mut other], command) = (
        [connect(&node), connect(&node)],
        wire::encode_command(&["SET", "a", "1"]),
    );
    connect(&node).send(&command[..command.len() - 1]);
    for byte in &command {
        assert_eq!(other.call("EXISTS a"), ":0");
        slow.send([*byte]);
    }
    assert_eq!(slow.read_reply(), "+OK");
}

#[test]
fn a_client_that_never_reads_is_held_back_and_then_disconnected() {
    let node = start_with("a", |config| config.resp.max_unread_bytes = 1 << 20);
    let [mut stalled, mut other] = [connect(&node), connect(&node)];
    other.call(&format!("SET a {}", "x".repeat(1_000_000)));
    stalled.send("GET a\r\nINCR served\r\n".repeat(2000));
    until("it is disconnected", || {
        other.call("PING") == "+PONG" && node.stats().presence.resp_dropped == 1
    });
    assert!(
        other
            .send_command("GET served")
            .read_frame()
            .unwrap()
            .text()
            .parse::<u32>()
            .unwrap()
            < 100
    );
}

#[test]
fn a_subscriber_that_never_reads_is_disconnected_and_the_other_misses_nothing() {
    let node = start_with("a", |config| config.resp.max_unread_bytes = 1 << 20);
    let [mut stalled, mut reader, mut publisher] = [connect(&node), connect(&node), connect(&node)];
    stalled.call("SUBSCRIBE news");
    reader.call("SUBSCRIBE news");
    let padding = "x".repeat(100_000);
    let last = (0..2000).find(|n| {
        let receivers = publisher.call(&format!("PUBLISH news {n}{padding}"));
        assert_eq!(
            reader.read_frame().unwrap().items().pop().unwrap().text(),
            format!("{n}{padding}")
        );
        receivers == ":1"
    });
    assert!(
        std::iter::from_fn(|| stalled.read_frame()).count() < last.expect("it is disconnected")
    );
    // The connection is gone, so at the latest the second write fails.
    until("writes fail", || {
        stalled.0.get_mut().write_all(b"PING\r\n").is_err()
    });
}

#[test]
fn a_command_over_a_limit_names_the_limit_and_writes_nothing() {
    let node = start_with("a", |config| {
        (config.limits.max_arguments, config.limits.max_value_bytes) = (4, 8);
    });
    assert_replies(
        &mut connect(&node),
        r#"
        MSET a 1 b 123456789 -> -ERR value of 9 bytes is over the limit of 8 (max_value_bytes)
        MSET a 1 b 2 c 3 -> -ERR 6 arguments are over the limit of 4 (max_arguments)
        SETRANGE a 9223372036854775807 x -> -ERR value of ..
        ZADD a 1 x nan y -> -ERR value is not a valid float
        ZINCRBY a 0.1234567 x -> -ERR ..
        SRANDMEMBER a -9223372036854775807 -> -ERR value is out of range..
        SELECT 16 -> -ERR DB index is out of range: headcount has the databases 0 to 15
        SELECT 0 -> +OK
        DEL a b c d e -> :0
        DBSIZE -> :0
        SADD a 1 2 3 4 -> :4
        SADD b 5 6 7 8 -> :4
        SUNIONSTORE c a b -> :8
        APPEND s 12345 -> :5
        APPEND s 6789 -> -ERR value of 9 bytes ..
        GET s -> "12345""#,
    );
}
