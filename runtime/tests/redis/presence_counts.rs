//! Counts of presence topics: the room list, and concurrent counts of one topic.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::try_join_all;
use headcount::backend::redis::RedisBuilder;
use headcount::tracking::CountUpdates;
use headcount::{AnyPresence, Bytes, Error, LocalPresence, Presence as _};
use redis::Value;

use crate::clock::fast_forward_until;
use crate::proxy::Proxy;
use crate::redis_server::{DEADLINE, SHORT_LEASE, Server, until};

/// The numbers of players that a stream has reported.
struct RoomList(CountUpdates, BTreeMap<Bytes, usize>);

impl RoomList {
    async fn watch(presence: &AnyPresence, prefix: &str) -> Self {
        let updates = presence.watch_presence_counts(prefix).await.unwrap();
        Self(updates, BTreeMap::new())
    }

    async fn until_it_shows(&mut self, rooms: &[(&'static str, usize)]) {
        let expected = rooms.iter().map(|&(room, players)| (room.into(), players));
        let expected: BTreeMap<Bytes, usize> = expected.collect();
        while self.1 != expected {
            let update = tokio::time::timeout(DEADLINE, self.0.recv()).await;
            let update = update.unwrap_or_else(|_| panic!("it shows {:?}", self.1));
            let counts = update.unwrap().counts.into_iter();
            self.1.extend(counts.map(|it| (it.topic, it.players)));
            self.1.retain(|_, players| *players > 0);
        }
    }
}

/// No comparison of lengths hides a missing notification.
async fn connect_with_long_lease(options: RedisBuilder) -> AnyPresence {
    options.connect().await.unwrap().into()
}

async fn patterns(server: &Server) -> i64 {
    redis::from_redis_value(server.other(&["PUBSUB", "NUMPAT"]).await).unwrap()
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn any_prefix_has_the_same_counts_as_in_a_replica() {
    let server = Server::start().await;
    let options = server.options().key_prefix("g[*:");
    let writer = connect_with_long_lease(options.clone()).await;
    let model = AnyPresence::from(LocalPresence::new());
    let long = [b'x'; 1_000];
    let topics: [&[u8]; 10] = [
        b"", b"a", b"a*", b"a?b", b"a b", b"a\0b", b"a[b]", b"a\\", b"\xff", &long,
    ];
    // The longest come first, so that each has a mirror of its own.
    let mut prefixes = [&topics[..], &[&long[..300], &[b'x'; 5_000], b"absent"]].concat();
    prefixes.sort_by_key(|prefix| std::cmp::Reverse(prefix.len()));
    let stranger = connect_with_long_lease(server.options().key_prefix("g[x:")).await;
    let mut seats = vec![stranger.track("a", "eve", "").await.unwrap()];
    let reader = connect_with_long_lease(options).await;
    let mut all = reader.psubscribe("*").await.unwrap();
    // The first round is scanned, and the second is notified.
    for round in 0..2 {
        for presence in [&writer, &model] {
            let key = |name| format!("headcount:presence:a{name}{round}");
            presence.sadd(key("set"), "alice").await.unwrap();
            presence.srem(key("set"), "bob").await.unwrap();
            presence.hset(key("hash"), "no session", "").await.unwrap();
            for (number, topic) in topics.into_iter().enumerate() {
                for session in 0..=number % 3 {
                    let player = round + session / 2;
                    seats.push(presence.track(topic, player, "").await.unwrap());
                }
            }
        }
        for &prefix in &prefixes {
            let expected = model.presence_counts(prefix).await.unwrap();
            until("the counts agree", || async {
                reader.presence_counts(prefix).await.unwrap() == expected
            })
            .await;
        }
    }
    assert!(all.try_recv().is_err(), "notifications are internal");
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_room_list_follows_other_nodes_and_rescans_only_after_a_gap() {
    let server = Server::start().await;
    let fill = "for n = 1, 10000 do redis.call('SET', n, '') end \
                for n = 1, 1500 do redis.call('HSET', 'headcount:presence:hall:' .. n, ARGV[1], '') end";
    server.other(&["EVAL", fill, "0", &"0".repeat(33)]).await;
    let reader = connect_with_long_lease(server.options()).await;
    assert_eq!(reader.presence_counts("hall:").await.unwrap().len(), 1_500);

    let writer = server.presence("writer").await;
    let alice = writer.track("room:1", "alice", "").await.unwrap();
    let mut rooms = RoomList::watch(&reader, "room:").await;
    rooms.until_it_shows(&[("room:1", 1)]).await;
    let scans = server.call_count("scan").await;
    let _bob = writer.track("room:2", "bob", "").await.unwrap();
    drop(alice);
    rooms.until_it_shows(&[("room:2", 1)]).await;
    let _carol = reader.track("room:2", "carol", "").await.unwrap();
    let counts = reader.presence_counts("room:2").await.unwrap();
    assert_eq!(counts[0].players, 2, "it has its node's own write");
    writer.del("headcount:presence:room:2").await.unwrap();
    rooms.until_it_shows(&[]).await;
    assert_eq!(server.call_count("scan").await, scans);

    let unannounced = ["HSET", "headcount:presence:room:3", &"0".repeat(33), ""];
    server.other(&unannounced).await;
    server.other(&["CLIENT", "KILL", "TYPE", "pubsub"]).await;
    rooms.until_it_shows(&[("room:3", 1)]).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_room_list_notices_an_unannounced_removal_and_fails_during_an_outage() {
    let mut server = Server::start().await;
    // Lengths are compared once in each lease period.
    let options = server.options().lease(SHORT_LEASE);
    let presence = AnyPresence::from(options.connect().await.unwrap());
    let key = "headcount:presence:room:1";
    server.other(&["HSET", key, &"0".repeat(33), ""]).await;
    let mut rooms = RoomList::watch(&presence, "room:").await;
    rooms.until_it_shows(&[("room:1", 1)]).await;
    server.other(&["DEL", key]).await;
    rooms.until_it_shows(&[]).await;

    server.kill();
    fast_forward_until("the query fails", || async {
        let counts = presence.presence_counts("room:").await;
        matches!(counts, Err(Error::Backend { .. }))
    })
    .await;
    server.restart().await;
    server.other(&["HSET", key, &"0".repeat(33), ""]).await;
    rooms.until_it_shows(&[("room:1", 1)]).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_error_names_each_permission_that_a_room_list_lacks() {
    let (server, options) = Server::with_minimal_acl().await;
    let set_rules = async |rules: &str| {
        let command = format!("ACL SETUSER headcount {rules}");
        server.other(&command.split(' ').collect::<Vec<_>>()).await;
    };
    set_rules("-scan resetchannels &game:*").await;
    let presence = connect_with_long_lease(options.key_prefix("game:")).await;
    let _alice = presence.track("my room:1", "alice", "").await.unwrap();
    for rule in ["&game:?headcount:presence:my?room:*", "+scan"] {
        let count = presence.presence_counts("my room:").await.unwrap_err();
        let watch = presence.watch_presence_counts("my room:").await;
        for error in [count, watch.unwrap_err()] {
            assert!(error.to_string().contains(&format!("`{rule}`")), "{error}");
        }
        set_rules(rule).await;
    }
    let mut rooms = RoomList::watch(&presence, "my room:").await;
    rooms.until_it_shows(&[("my room:1", 1)]).await;
    let _bob = presence.track("my room:1", "bob", "").await.unwrap();
    rooms.until_it_shows(&[("my room:1", 2)]).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn many_prefixes_share_few_mirrors_which_end_when_nobody_uses_them() {
    let server = Server::start().await;
    let presence = connect_with_long_lease(server.options()).await;
    let mut rooms = RoomList::watch(&presence, "room:").await;
    let _alice = presence.track("guild:199:hall", "alice", "").await.unwrap();
    for guild in 0..200 {
        let counts = presence.presence_counts(format!("guild:{guild}:")).await;
        assert_eq!(counts.unwrap().len(), usize::from(guild == 199));
    }
    assert!(patterns(&server).await < 50);

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(31)).await;
    tokio::time::resume();
    until("only the watched one remains", || async {
        patterns(&server).await == 1
    })
    .await;
    let _bob = presence.track("room:1", "bob", "").await.unwrap();
    rooms.until_it_shows(&[("room:1", 1)]).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn concurrent_counts_share_a_read_that_begins_after_their_calls() {
    let (server, options) = Server::with_minimal_acl().await;
    let proxy = Proxy::start(&server).await;
    let writer = connect_with_long_lease(options.clone()).await;
    let reader = connect_with_long_lease(options.host("127.0.0.1", proxy.port)).await;
    let _alice = writer.track("room", "alice", "").await.unwrap();
    assert_eq!(reader.presence_count("room").await.unwrap().players, 1);
    let reads = async || server.call_count("hscan").await;
    let before = reads().await;

    proxy.hold_at("presence:room");
    let count = || reader.presence_count("room");
    let (early, late) = tokio::join!(count(), async {
        until("Redis has read it", || async { reads().await > before }).await;
        let _bob = writer.track("room", "bob", "").await.unwrap();
        let late = try_join_all((0..100).map(|_| count()));
        tokio::join!(late, async { proxy.release() }).0
    });
    assert_eq!(early.unwrap().players, 1);
    assert!(late.unwrap().iter().all(|it| it.players == 2));
    assert!(reads().await <= before + 3);

    let set = ["SET", "headcount:presence:text", ""];
    assert_eq!(server.other(&set).await, Value::Okay);
    let refused = reader.presence_count("text").await;
    assert!(matches!(refused, Err(Error::WrongType { .. })));
}
