//! What rosters do only on Redis: their local copy, and seats in batches and after a loss of data.

use futures::future::{join_all, try_join_all};
use headcount::backend::redis::{RedisBuilder, RedisNode};
use headcount::config::Limits;
use headcount::{Error, Node, Presence as _};

use crate::clock::{fast_forward, fast_forward_until};
use crate::redis_server::{DEADLINE, Server, until};
use crate::stored_rosters::stored_players;

async fn start(name: &str, options: RedisBuilder) -> RedisNode {
    Node::builder(name).redis(options).start().await.unwrap()
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hundred_reads_and_followers_load_a_roster_once() {
    let server = Server::start().await;
    let node = start("a", server.options()).await;
    let online = node.roster::<u32>("online");
    // The second list is served by a copy that is live, so its load has ended.
    for _ in 0..2 {
        assert!(online.list().await.unwrap().is_empty());
    }
    let loads = server.call_count("hscan").await;
    let mut players = Vec::new();
    for player in 0..100 {
        let name = player.to_string();
        players.push(online.track(&name, &player).await.unwrap());
        assert_eq!(online.get(&name).await.unwrap()[0].meta, Some(player));
        let mut follower = online.follow([name]).await.unwrap();
        assert_eq!(follower.recv().await.unwrap().count, 1);
    }
    assert_eq!(server.call_count("hscan").await, loads);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn reads_fail_during_an_outage_and_only_admitted_players_are_restored() {
    let mut server = Server::start().await;
    let node = start("a", server.options()).await;
    let room = node.roster::<()>("room");
    let mut friends = room.follow(["alice", "bob", "carol"]).await.unwrap();
    let _alice = room.try_track("alice", &(), 1).await.unwrap().unwrap();
    assert!(room.try_track("bob", &(), 1).await.unwrap().is_none());

    server.kill();
    fast_forward_until("reads fail", async || {
        matches!(room.count().await, Err(Error::Backend { .. }))
    })
    .await;
    fast_forward_until("a call is known not to have run", async || {
        let error = node.presence().incr("visits").await.unwrap_err();
        !error.may_have_been_executed()
    })
    .await;

    server.restart().await;
    until("her seat is restored", async || {
        stored_players(&server, "room").await == 1
    })
    .await;
    let other = start("b", server.options()).await;
    let _carol = other.roster("room").track("carol", &()).await.unwrap();
    until("the follower has caught up", async || {
        let update = friends.try_recv();
        update.is_ok_and(|it| it.count == 2)
    })
    .await;
    assert!(room.list().await.unwrap().keys().eq(["alice", "carol"]));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_script_decides_up_to_128_requests_or_256_kib() {
    let server = Server::start().await;
    let node = start("a", server.options()).await;
    let room = node.roster::<String>("room");
    let _ann = room.track("ann", &String::new()).await.unwrap();
    // Each script that writes the roster looks up its size once.
    let reads = || server.call_count("hlen");
    for (callers, meta_bytes, scripts) in [
        (128, 0, 1),
        (129, 0, 2),
        (2, 255 << 10, 1),
        (2, 256 << 10, 2),
    ] {
        let meta = "x".repeat(meta_bytes);
        let before = reads().await;
        let calls = (0..callers).map(|it| room.try_track(it.to_string(), &meta, 1));
        let seats = tokio::task::unconstrained(try_join_all(calls))
            .await
            .unwrap();
        assert!(seats.iter().all(Option::is_none));
        assert_eq!(reads().await - before, scripts, "{callers} callers");
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
#[ignore = "slow"]
async fn twenty_thousand_callers_share_their_scripts() {
    let server = Server::start().await;
    let nodes = [
        start("a", server.options()).await,
        start("b", server.options()).await,
    ];
    let rooms = nodes.each_ref().map(|node| node.roster::<()>("room"));
    let calls = (0..20_001).map(|it| rooms[it % 2].try_track(it.to_string(), &(), 20_000));
    let seats = try_join_all(calls).await.unwrap();
    assert_eq!(seats.iter().flatten().count(), 20_000);
    let scripts = server.call_count("hlen").await;
    println!("{scripts} scripts");
    assert!(scripts < 400);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn each_request_of_a_batch_fails_ends_and_is_restored_alone() {
    let mut server = Server::start().await;
    let mut limits = Limits::default();
    limits.max_value_bytes = 1024;
    let node = start("a", server.options().limits(limits)).await;
    let room = node.roster::<()>("room");
    let players = ["ann", &"x".repeat(1025), "bob", "cy", "di"];
    let mut seats = join_all(players.map(|it| room.try_track(it, &(), 3))).await;
    assert!(matches!(seats[1], Err(Error::TooLarge { .. })));
    drop(seats.remove(2));
    let is_listed = async || {
        let list = node.presence().presences("room").await;
        list.is_ok_and(|it| it.keys().eq(["ann", "cy"]))
    };
    until("one seat is free", is_listed).await;
    server.kill();
    server.restart().await;
    until("the others are restored", is_listed).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn in_an_outage_a_crowd_does_not_wait_for_a_timeout_for_each_batch() {
    let mut server = Server::start().await;
    let node = start("a", server.options()).await;
    let room = node.roster::<()>("room");
    server.kill();
    let began = tokio::time::Instant::now();
    let calls = (0..1000).map(|it| room.try_track(it.to_string(), &(), 1000));
    let results = fast_forward("all calls fail", join_all(calls)).await;
    assert!(
        results
            .iter()
            .all(|it| matches!(it, Err(Error::Backend { .. })))
    );
    assert!(began.elapsed() < 3 * DEADLINE);
}
