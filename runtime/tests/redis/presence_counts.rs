//! Counts of presence topics: the room list, and concurrent counts of one topic.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::try_join_all;
use headcount::backend::redis::RedisBuilder;
use headcount::tracking::CountUpdates;
use headcount::{AnyPresence, Bytes, Error, LocalPresence, Presence as _};

use crate::clock::fast_forward_until;
use crate::proxy::Proxy;
use crate::redis_server::{DEADLINE, SHORT_LEASE, Server, until};
use crate::stored_rosters::add_unannounced;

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

async fn connect_with_long_lease(options: RedisBuilder) -> AnyPresence {
    options.connect().await.unwrap().into()
}

async fn subscriptions(server: &Server) -> usize {
    let channels = server.other(&["PUBSUB", "CHANNELS", "*}:c:*"]).await;
    redis::from_redis_value::<Vec<String>>(channels)
        .unwrap()
        .len()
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
    // The longest come first, so that each has a copy of its own.
    let mut prefixes = [&topics[..], &[&long[..300], &[b'x'; 5_000], b"absent"]].concat();
    prefixes.sort_by_key(|prefix| std::cmp::Reverse(prefix.len()));
    let stranger = connect_with_long_lease(server.options().key_prefix("g[x:")).await;
    let mut seats = vec![stranger.track("a", "eve", "").await.unwrap()];
    let reader = connect_with_long_lease(options).await;
    let mut all = reader.psubscribe("*").await.unwrap();
    // The first round is loaded, and the second is notified.
    for round in 0..2 {
        for presence in [&writer, &model] {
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
async fn a_room_list_follows_other_nodes_and_reloads_only_after_a_gap() {
    let server = Server::start().await;
    let reader = connect_with_long_lease(server.options()).await;
    let writer = server.presence("writer").await;
    let halls = (0..1_500).map(|it| writer.track(format!("hall:{it}"), "ann", ""));
    let _halls = try_join_all(halls).await.unwrap();
    assert_eq!(reader.presence_counts("hall:").await.unwrap().len(), 1_500);

    let alice = writer.track("room:1", "alice", "").await.unwrap();
    let mut rooms = RoomList::watch(&reader, "room:").await;
    rooms.until_it_shows(&[("room:1", 1)]).await;
    reader.presence_counts("room:").await.unwrap();
    let loads = server.call_count("zrange").await;
    let bob = writer.track("room:2", "bob", "").await.unwrap();
    drop(alice);
    rooms.until_it_shows(&[("room:2", 1)]).await;
    let carol = reader.track("room:2", "carol", "").await.unwrap();
    let counts = reader.presence_counts("room:").await.unwrap();
    assert_eq!(counts[0].players, 2, "it has its node's own write");
    drop((bob, carol));
    rooms.until_it_shows(&[]).await;
    assert_eq!(server.call_count("zrange").await, loads);

    add_unannounced(&server, "room:3", "dan").await;
    server.other(&["CLIENT", "KILL", "TYPE", "pubsub"]).await;
    rooms.until_it_shows(&[("room:3", 1)]).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_room_list_fails_during_an_outage_and_follows_the_restore() {
    let mut server = Server::start().await;
    let options = server.options().lease(SHORT_LEASE);
    let presence = AnyPresence::from(options.connect().await.unwrap());
    let _ann = presence.track("room:1", "ann", "").await.unwrap();
    let bob = presence.track("room:2", "bob", "").await.unwrap();
    let mut rooms = RoomList::watch(&presence, "room:").await;
    rooms.until_it_shows(&[("room:1", 1), ("room:2", 1)]).await;

    server.kill();
    fast_forward_until("the query fails", || async {
        let counts = presence.presence_counts("room:").await;
        matches!(counts, Err(Error::Backend { .. }))
    })
    .await;
    drop(bob);
    server.restart().await;
    rooms.until_it_shows(&[("room:1", 1)]).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_room_list_needs_only_the_permissions_of_the_manual() {
    let (server, options) = Server::with_minimal_acl().await;
    let restrict = ["ACL", "SETUSER", "headcount", "resetchannels", "&game:*"];
    server.other(&restrict).await;
    let presence = connect_with_long_lease(options.key_prefix("game:")).await;
    let _alice = presence.track("my room:1", "alice", "").await.unwrap();
    let mut rooms = RoomList::watch(&presence, "my room:").await;
    rooms.until_it_shows(&[("my room:1", 1)]).await;
    let _bob = presence.track("my room:1", "bob", "").await.unwrap();
    rooms.until_it_shows(&[("my room:1", 2)]).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn the_copies_of_many_prefixes_end_when_nobody_uses_them() {
    let server = Server::start().await;
    let presence = connect_with_long_lease(server.options()).await;
    let mut rooms = RoomList::watch(&presence, "room:").await;
    let _alice = presence.track("guild:199:hall", "alice", "").await.unwrap();
    for guild in 0..200 {
        let counts = presence.presence_counts(format!("guild:{guild}:")).await;
        assert_eq!(counts.unwrap().len(), usize::from(guild == 199));
    }

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(31)).await;
    tokio::time::resume();
    until("only the watched one remains", || async {
        subscriptions(&server).await == 1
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

    proxy.hold_at(":r:room");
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
}
