//! A Redis that has reached its `maxmemory` still renews leases and removes entries.

use headcount::{Event, Presence as _};

use crate::failover::gaps_before;
use crate::proxy::Proxy;
use crate::redis_server::{SHORT_LEASE, Server, next, until};
use crate::stored_rosters::stored_players;

async fn set_maxmemory(server: &Server, bytes: &str) {
    server.other(&["CONFIG", "SET", "maxmemory", bytes]).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_starts_and_removes_the_players_of_a_crashed_one() {
    let (server, options) = Server::with_minimal_acl().await;
    // Its next heartbeat is minutes away, so it is like a crashed node.
    let crashed = server.presence("crashed").await;
    let _alice = crashed.track("lobby", "alice", "").await.unwrap();
    set_maxmemory(&server, "1").await;

    let options = options.lease(SHORT_LEASE);
    let sweeper = options.connect().await.unwrap();
    let origin = server.origin("crashed").await.unwrap();
    // The deletion lets the script write to a full Redis.
    let expire = "redis.call('DEL', 'none') redis.call('ZADD', 'headcount:leases', 0, ARGV[1])";
    server.other(&["EVAL", expire, "0", &origin]).await;
    until("alice is gone", async || {
        stored_players(&server, "lobby").await == 0
    })
    .await;

    let refused = sweeper.sadd("maps", "castle").await.unwrap_err();
    assert!(refused.to_string().contains("maxmemory"), "{refused}");
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn players_leave_after_a_reconnect_and_refused_metadata_blocks_no_call() {
    let server = Server::start().await;
    let presence = server.presence("a").await;
    let alice = presence.track("lobby", "alice", "old").await.unwrap();
    let bob = presence.track("lobby", "bob", "").await.unwrap();
    set_maxmemory(&server, "1").await;
    server.other(&["CLIENT", "KILL", "TYPE", "normal"]).await;

    alice.set_meta("new").unwrap();
    drop(bob);
    until("bob is gone", async || {
        stored_players(&server, "lobby").await == 1
    })
    .await;
    let meta = async || presence.presences_of("lobby", "alice").await.unwrap()[0].clone();
    assert_eq!(meta().await.meta, "old");
    assert!(presence.track("lobby", "carol", "").await.is_err());
    set_maxmemory(&server, "0").await;
    until("it is written", async || meta().await.meta == "new").await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_that_cannot_restore_its_entries_still_sweeps() {
    let server = Server::start().await;
    let presence = server.with_short_lease("a").await;
    let (alice, bob) = (presence.session(), presence.session());
    alice.sadd("lobby", "alice").await.unwrap();
    bob.sadd("lobby", "bob").await.unwrap();
    set_maxmemory(&server, "1").await;
    let former = server.origin("a").await.unwrap();
    server.revoke_lease("a").await;
    until("it has a new lease", async || {
        server.origin("a").await.is_some_and(|it| it != former)
    })
    .await;

    drop(bob);
    until("the entries of the former lease are gone", async || {
        presence.scard("lobby").await == Ok(0)
    })
    .await;
    set_maxmemory(&server, "0").await;
    until("only alice is restored", async || {
        presence
            .smembers("lobby")
            .await
            .unwrap()
            .iter()
            .eq(["alice"])
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_refused_subscription_harms_no_other_and_is_renewed_when_there_is_room() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let presence = proxy.options().connect().await.unwrap();
    let mut chat = presence.subscribe("chat").await.unwrap();
    let mut news = presence.subscribe("news").await.unwrap();
    set_maxmemory(&server, "1").await;
    proxy.set_subscribe_needs_memory(true);

    let refused = presence.subscribe("room").await.unwrap_err();
    assert!(refused.to_string().contains("maxmemory"), "{refused}");
    server.other(&["PUBLISH", "chat", "first"]).await;
    assert_eq!(gaps_before(&mut chat, "first").await, 0);
    proxy.options().connect().await.unwrap();

    server.other(&["CLIENT", "KILL", "TYPE", "pubsub"]).await;
    for subscription in [&mut chat, &mut news] {
        assert_eq!(next(subscription).await, Some(Event::Gap { missed: None }));
    }
    proxy.set_subscribe_needs_memory(false);
    set_maxmemory(&server, "0").await;
    for (topic, subscription) in [("chat", &mut chat), ("news", &mut news)] {
        until("it has subscribed again", async || {
            server.other(&["PUBLISH", topic, "second"]).await == redis::Value::Int(1)
        })
        .await;
        assert!(gaps_before(subscription, "second").await > 0);
    }
}
