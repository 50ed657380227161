//! Deep pipelines, many connections, large messages and large sorted sets.

use std::collections::BTreeSet;

use headcount::Presence;

use super::*;

#[test]
#[ignore = "slow"]
fn a_client_may_send_a_whole_pipeline_before_it_reads() {
    let node = single_node();
    let (mut client, payload) = (connect(&node), "x".repeat(200));
    client.send(format!("ECHO {payload}\r\nINCR n\r\n").repeat(100_000));
    for n in 1..=100_000 {
        assert_eq!(
            (client.read_frame().unwrap().text(), client.read_reply()),
            (payload.clone(), format!(":{n}"))
        );
    }
}

#[cfg(unix)]
#[test]
#[ignore = "slow"]
fn thousands_of_subscribers_receive_a_message_and_leak_nothing() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let _exclusive = MANY_SOCKETS.lock();
    let node = single_node();
    let max_files = getrlimit(Resource::Nofile)
        .maximum
        .unwrap_or(u64::MAX)
        .min(22_000);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: Some(max_files),
            ..getrlimit(Resource::Nofile)
        },
    )
    .unwrap();
    // Both ends of a connection count against this process's file limit. If it allows, this reaches
    // the 10,000 connections that a node accepts.
    let mut clients: Vec<Client> = (0..(max_files - max_files / 11) / 2)
        .map(|_| connect(&node))
        .collect();
    let mut publisher = clients.pop().unwrap();
    for client in &mut clients {
        client.send_command("SUBSCRIBE news");
    }
    assert!(
        clients
            .iter_mut()
            .all(|client| client.read_reply() == r#"*["subscribe" "news" :1]"#)
    );
    assert_eq!(
        publisher.call("PUBLISH news x"),
        format!(":{}", clients.len())
    );
    assert!(
        clients
            .iter_mut()
            .all(|client| client.read_reply() == r#"*["message" "news" "x"]"#)
    );
    drop(clients);
    until(
        "all are gone",
        || matches!(node.stats().presence, stats if stats.subscriptions + stats.resp_connections == 1),
    );
}

#[test]
fn a_large_binary_message_keeps_its_place_between_small_ones() {
    let nodes = three_nodes();
    let [mut subscriber, mut publisher, _] = nodes.each_ref().map(connect);
    subscriber.call("SUBSCRIBE news");
    until_subscriptions_are_known(&nodes);
    let payloads = [
        vec![0],
        (0..=255).cycle().take(10_000_000).collect(),
        b"\r\n".to_vec(),
    ];
    for payload in &payloads {
        publisher.send(wire::encode_command(&[b"PUBLISH", &b"news"[..], payload]));
    }
    for payload in payloads {
        assert!(
            subscriber.read_frame().unwrap().items().pop() == Some(wire::Frame::Bulk(payload)),
            "it differs"
        );
    }
}

#[test]
fn a_large_sorted_set_is_a_leaderboard_and_reflects_every_writer() {
    let node = single_node();
    let mut client = connect(&node);
    client.call(&format!(
        "ZADD wins {}",
        (0..1000)
            .map(|n| format!("{} p{n:03}", n / 2))
            .collect::<Vec<_>>()
            .join(" ")
    ));
    assert_replies(
        &mut client,
        r#"ZREVRANGE wins 0 2 -> *["p999" "p998" "p997"]"#,
    );
    assert_eq!(node.stats().presence.watches, 1, "its order is kept");
    block_on(node.presence().hincrby("wins", "p000", 1000)).unwrap();
    assert_replies(
        &mut client,
        r#"
        ZRANK wins p000 WITHSCORE -> *[:999 "1000"]
        MULTI -> +OK
        ZREMRANGEBYSCORE wins -inf (10 -> +QUEUED
        ZADD wins 5 new -> +QUEUED
        ZRANGE wins 0 1 -> +QUEUED
        EXEC -> *[:19 :1 *["new" "p020"]]
        HSET wins odd word -> :1
        ZRANGE wins 0 1 -> -WRONGTYPE ..
        HDEL wins odd -> :1"#,
    );
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    assert_eq!(
        runtime.block_on(node.leaderboard("wins")).unwrap().top(1)[0].player,
        "p000"
    );
    assert_replies(
        &mut client,
        "PEXPIREAT wins 1 -> :1\nZRANGE wins 0 -1 -> *[]",
    );
}

#[test]
fn a_pipeline_keeps_its_order_while_it_waits_for_an_index() {
    let node = single_node();
    let mut client = connect(&node);
    for key in ["a", "b", "c"] {
        for first in [0, 5000] {
            let members: Vec<_> = (first..first + 5000)
                .map(|n| format!("{n}.5 p{n}"))
                .collect();
            client.call(&format!("ZADD {key} {}", members.join(" ")));
        }
    }
    client.send(
        "ZADD a 0 first\r\nZRANGE a 0 1\r\nZREMRANGEBYRANK a 0 -3\r\nZRANK a p9999\r\n\
         MULTI\r\nZREVRANK b p0\r\nEXEC\r\nCLIENT REPLY SKIP\r\nZRANK c p1\r\nZPOPMAX c\r\n",
    );
    for expected in [
        ":1",
        r#"*["first" "p0"]"#,
        ":9999",
        ":1",
        "+OK",
        "+QUEUED",
        "*[:9999]",
        r#"*["p9999" "9999.5"]"#,
    ] {
        assert_eq!(client.read_reply(), expected);
    }
}

#[test]
fn scores_are_printed_in_their_shortest_form_and_integers_stay_exact() {
    assert_replies(
        &mut connect(&single_node()),
        r#"
        ZADD z 0.1 a 1e3 b -1.5e-7 c 1e30 d -INF e -0.0 f -> :6
        ZMSCORE z a b c d e f -> *["0.1" "1000" "-1.5e-7" "1e+30" "-inf" "0"]
        ZADD big 9223372036854775807 a 9223372036854775806 b 9223372036854775808 c -> :3
        ZADD big -9223372036854775808 d -9223372036854775807 e -> :2
        ZRANGE big 0 -1 -> *["d" "e" "b" "a" "c"]
        ZMSCORE big a c e -> *["9223372036854775807" "9.223372036854776e+18" "-9223372036854775807"]
        ZINCRBY big 1 a -> "9.223372036854776e+18"
        HSET z g -infinity -> :1
        ZPOPMIN z 2 -> *["e" "-inf" "g" "-inf"]
        HSET z h word -> :1
        ZINCRBY z 1 h -> -WRONGTYPE ..
        HGET z h -> "word""#,
    );
}

#[test]
fn a_sorted_index_counts_as_memory_while_it_exists() {
    let node = single_node();
    let mut client = connect(&node);
    let memory = || node.stats().presence.memory_bytes;
    let member = |n: usize| format!("{n} a-name-that-is-stored-on-the-heap-{n}");
    client.call(&format!(
        "ZADD wins {}",
        (0..1000).map(member).collect::<Vec<_>>().join(" ")
    ));
    let data = memory();
    let leaderboard = headcount::block_on(node.leaderboard("wins")).unwrap();
    let indexed = memory();
    assert!(indexed > data + 1000 * 32, "{data} {indexed}");
    client.call(&format!("ZADD wins {}", member(1000)));
    assert_eq!(leaderboard.players(), 1001);
    client.call("ZREM wins a-name-that-is-stored-on-the-heap-1000");
    assert_eq!((leaderboard.players(), memory()), (1000, indexed));
    drop(leaderboard);
    until("the index is freed", || memory() == data);
    client.call("ZRANGE wins 0 0");
    assert_eq!(memory(), indexed, "the index of the Redis port");
}

#[test]
fn random_picks_reach_every_member_and_repeat_only_on_request() {
    let node = single_node();
    let mut client = connect(&node);
    client.call(&format!(
        "SADD s {}",
        (0..300)
            .map(|n| n.to_string())
            .collect::<Vec<_>>()
            .join(" ")
    ));
    for (command, replies, distinct) in [
        ("SRANDMEMBER s -20000", 20_000, 300),
        ("SRANDMEMBER s 30", 30, 30),
        ("SRANDMEMBER s 999", 300, 300),
        ("SPOP s 290", 290, 290),
    ] {
        let sampled = client.send_command(command).read_frame().unwrap().items();
        assert_eq!(
            (sampled.len(), sampled.iter().collect::<BTreeSet<_>>().len()),
            (replies, distinct),
            "{command}"
        );
    }
    assert_eq!(client.call("SCARD s"), ":10");
}

#[test]
fn a_pop_with_a_count_takes_no_more_than_its_reply_can_hold() {
    let node = single_node();
    let (mut client, element) = (connect(&node), vec![0; 1 << 20]);
    (0..200).for_each(|_| drop(block_on(node.presence().rpush("big", [&element[..]]))));
    let taken = client
        .send_command("LPOP big 200")
        .read_frame()
        .unwrap()
        .items()
        .len();
    assert!((128..200).contains(&taken), "{taken}");
    assert_eq!(client.call("LLEN big"), format!(":{}", 200 - taken));
}
