//! Three nodes behave as one Redis.

use std::collections::BTreeSet;

use headcount::{Event, Presence};

use super::*;

/// The replies of six clients, two at each node, that each send these commands at once.
fn race(nodes: &[Node; 3], commands: impl Fn(usize) -> Vec<String> + Sync) -> Vec<String> {
    std::thread::scope(|scope| {
        let racers = [0, 1, 2, 3, 4, 5].map(|racer| {
            let (mut client, commands) = (connect(&nodes[racer % 3]), commands(racer));
            scope.spawn(move || {
                client.send(commands.join("\r\n") + "\r\n");
                commands
                    .iter()
                    .map(|_| client.read_reply())
                    .collect::<Vec<_>>()
            })
        });
        racers
            .into_iter()
            .flat_map(|racer| racer.join().unwrap())
            .collect()
    })
}

fn until_converged(nodes: &[Node; 3]) {
    until("all replicas converge", || {
        nodes.iter().all(|node| node.digest() == nodes[0].digest())
    });
}

#[test]
fn no_two_clients_get_the_same_sum_or_element() {
    let nodes = three_nodes();
    let numbers: String = (0..120)
        .flat_map(|n| [" ".to_owned(), n.to_string()])
        .collect();
    let scored: String = (0..120)
        .map(|n| format!(" {n} m{n}"))
        .collect::<Vec<_>>()
        .concat();
    assert_replies(
        &mut connect(&nodes[0]),
        &format!("RPUSH list{numbers} -> :120\nSADD set{numbers} -> :120\nZADD z{scored} -> :120"),
    );
    until_converged(&nodes);
    for command in [
        "INCR n",
        "HINCRBY h f 1",
        "ZINCRBY y 1 m",
        "ZINCRBY y 0.25 m",
        "ZINCRBY y 0.1 n",
        "ZINCRBY y 1 n",
        "APPEND s x",
        "LPOP list",
        "SPOP set",
        "ZPOPMIN z",
    ] {
        let replies = race(&nodes, |_| vec![command.to_owned(); 20]);
        assert!(
            !replies
                .iter()
                .any(|reply| reply.starts_with('-') || reply.ends_with("-1")),
            "{replies:?}"
        );
        assert_eq!(
            replies.iter().collect::<BTreeSet<_>>().len(),
            120,
            "{command}: {replies:?}"
        );
    }
}

#[test]
fn of_clients_that_race_for_a_key_one_wins() {
    let nodes = three_nodes();
    for (command, won) in [
        ("SET KEY ME NX PX 600001", "+OK"),
        ("GETDEL KEY", "\""),
        ("SETNX KEY free", ":1"),
        ("SET KEY ME IFEQ free", "+OK"),
        ("HSETNX h-KEY f ME", ":1"),
        ("ZADD z-KEY NX 1 m", ":1"),
        ("ZADD z-KEY GT CH 2 m", ":1"),
        ("ZADD z-KEY GT CH 2.5 m", ":1"),
        ("ZADD z-KEY LT CH 1 m", ":1"),
    ] {
        let command_for = |racer: usize, key: usize| {
            command
                .replace("KEY", &format!("k{key}"))
                .replace("ME", &racer.to_string())
        };
        let replies = race(&nodes, |racer| {
            (0..20).map(|key| command_for(racer, key)).collect()
        });
        assert_eq!(
            replies
                .iter()
                .filter(|reply| reply.starts_with(won))
                .count(),
            20,
            "{command}: {replies:?}"
        );
    }
}

#[test]
fn clients_and_atomic_handles_share_a_counter() {
    let nodes = three_nodes();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    for round in 0..3 {
        assert_eq!(
            connect(&nodes[round]).call("INCR ticket"),
            format!(":{}", 2 * round + 1)
        );
        let sum = runtime.block_on(nodes[(round + 1) % 3].presence().atomic().incr("ticket"));
        assert_eq!(sum, Ok(2 * round as i64 + 2));
    }
}

#[test]
fn a_subscription_is_counted_and_reached_from_every_node_until_its_client_ends() {
    let nodes = three_nodes();
    let [mut subscriber, mut b, mut c] = nodes.each_ref().map(connect);
    subscriber.call("SUBSCRIBE reply");
    until_subscriptions_are_known(&nodes);
    assert_eq!(b.call("PUBSUB NUMSUB reply"), r#"*["reply" :1]"#);
    assert_eq!(c.call("PUBLISH reply x"), ":1");
    assert_eq!(subscriber.read_reply(), r#"*["message" "reply" "x"]"#);
    drop(subscriber);
    until("the dead client has left the count", || {
        b.call("PUBSUB CHANNELS") == "*[]"
    });
}

#[test]
fn channels_patterns_and_shard_channels_are_separate_but_share_one_order() {
    let nodes = three_nodes();
    let [mut old, mut new, mut publisher] = nodes.each_ref().map(connect);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let presence = nodes[0].presence();
    let mut rust_subscription = runtime.block_on(presence.psubscribe("*")).unwrap();
    new.call("HELLO 3");
    for (client, kind) in [(&mut old, '*'), (&mut new, '>')] {
        assert_eq!(
            client.call("SUBSCRIBE a"),
            format!(r#"{kind}["subscribe" "a" :1]"#)
        );
        assert_eq!(
            client.call("PSUBSCRIBE b*"),
            format!(r#"{kind}["psubscribe" "b*" :2]"#)
        );
        assert_eq!(
            client.call("SSUBSCRIBE a"),
            format!(r#"{kind}["ssubscribe" "a" :1]"#)
        );
    }
    assert_replies(
        &mut old,
        "GET a -> -ERR Can't execute 'get'..\nPING -> *[\"pong\" \"\"]\nINFO cluster -> \"# \
         Cluster..",
    );
    assert_replies(&mut new, "GET a -> _\nPING -> +PONG");
    until_subscriptions_are_known(&nodes);
    assert_replies(
        &mut publisher,
        r#"
        PUBSUB CHANNELS -> *["a"]
        PUBSUB SHARDCHANNELS a* -> *["a"]
        PUBSUB SHARDNUMSUB a b -> *["a" :2 "b" :0]
        PUBSUB NUMPAT -> :2
        SPUBLISH b0 0 -> :0
        SPUBLISH a 1 -> :2
        PUBLISH b1 2 -> :3
        PUBLISH a 3 -> :3"#,
    );
    for (client, kind) in [(&mut old, '*'), (&mut new, '>')] {
        for message in [
            r#"["smessage" "a" "1"]"#,
            r#"["pmessage" "b*" "b1" "2"]"#,
            r#"["message" "a" "3"]"#,
        ] {
            assert_eq!(client.read_reply(), format!("{kind}{message}"));
        }
    }
    assert!(
        matches!(block_on(rust_subscription.recv()), Some(Event::Message { payload, .. }) if payload == "2")
    );
    assert_eq!(block_on(presence.channels(None)).unwrap(), ["a"]);
}

#[test]
fn a_push_at_one_node_serves_a_pop_that_is_blocked_at_another() {
    let nodes = three_nodes();
    let [mut gone, mut popper, mut pusher] = nodes.each_ref().map(connect);
    gone.send_command("BRPOP jobs 0");
    until_blocked(&nodes[0], 1);
    drop(gone);
    until_blocked(&nodes[0], 0);
    popper
        .send_command("BLMPOP 0 2 none jobs LEFT COUNT 5")
        .send_command("PING");
    until_blocked(&nodes[1], 1);
    pusher.call("RPUSH jobs a b");
    assert_eq!(
        [popper.read_reply(), popper.read_reply()],
        [r#"*["jobs" *["a" "b"]]"#, "+PONG"]
    );
}

#[test]
fn dbsize_and_flushall_cover_all_keys_except_internal_ones() {
    let nodes = three_nodes();
    let [mut a, mut b, mut c] = nodes.each_ref().map(connect);
    assert_replies(
        &mut a,
        "SET headcount:lock:1:x 1 -> +OK\nSET a 1 -> +OK\nSET past 1 PXAT 1 -> +OK",
    );
    block_on(nodes[1].presence().owned().sadd("online", "bob")).unwrap();
    until("all have both", || {
        [&mut a, &mut b, &mut c]
            .into_iter()
            .all(|client| client.call("DBSIZE") == ":2")
    });
    let [_a, owner, _c] = nodes;
    owner.kill();
    until("the dead node's key is not counted", || {
        c.call("DBSIZE") == ":1"
    });
    assert_replies(
        &mut c,
        "KEYS * -> *[\"a\"]\nRANDOMKEY -> \"a\"\nFLUSHALL -> +OK\nDBSIZE -> :0\nEXISTS \
         headcount:lock:1:x -> :1",
    );
    until("the other has flushed too", || a.call("EXISTS a") == ":0");
}

#[test]
fn a_flush_spares_the_ephemeral_entries_of_embedding_programs() {
    for mode in [
        headcount::config::RespMode::Local,
        headcount::config::RespMode::Primary,
    ] {
        let a = start_with("a", |config| config.resp.mode = mode);
        let b = start_with("b", |config| {
            config.resp.mode = mode;
            config.seeds = vec![a.me().addr.to_string()];
        });
        let (owned, session) = (b.presence().owned(), b.presence().session());
        block_on(async {
            owned.sadd("online", "bob").await.unwrap();
            session.hset("rooms", "b", "1").await.unwrap();
            owned.set("server", "b").await.unwrap();
            owned.rpush("queue", "bob").await.unwrap();
        });
        let (mut client, mut server) = (connect(&a), connect(&a));
        until("the entries have arrived", || client.call("DBSIZE") == ":4");
        server.call("OWNED SADD online cat");
        assert_replies(
            &mut client,
            r#"SADD online ann -> :1
            HSET rooms a 1 -> :1
            RPUSH queue ann -> :2
            SET other 1 -> +OK
            FLUSHALL -> +OK
            DBSIZE -> :4
            SMEMBERS online -> *["bob"]
            HGETALL rooms -> *["b" "1"]
            LRANGE queue 0 -1 -> *["bob"]
            GET server -> "b"
            "#,
        );
        assert_eq!(server.read_reply(), "closed");
    }
}

#[test]
fn a_scan_returns_all_stable_members_and_another_node_rejects_its_cursor() {
    let nodes = three_nodes();
    let [mut client, mut other, _] = nodes.each_ref().map(connect);
    let members = |from: usize| {
        (from..from + 2000)
            .map(|n| n.to_string())
            .collect::<Vec<_>>()
            .join(" ")
    };
    client.call(&format!("SADD s {}", members(0)));
    let (mut cursor, mut seen) = ("0".to_owned(), BTreeSet::new());
    for step in 0.. {
        let [next, found] = client
            .send_command(&format!("SSCAN s {cursor}"))
            .read_frame()
            .unwrap()
            .items()
            .try_into()
            .unwrap();
        seen.extend(found.items().into_iter().map(wire::Frame::text));
        cursor = next.text();
        if cursor == "0" {
            assert!(step > 10);
            break;
        }
        assert!(
            other
                .call(&format!("SSCAN s {cursor}"))
                .starts_with("-ERR invalid cursor: it is from another node")
        );
        client.call(&format!(
            "{} s {}",
            ["SADD", "SREM"][step % 2],
            members(2000)
        ));
    }
    assert!(members(0).split(' ').all(|member| seen.contains(member)));
}
