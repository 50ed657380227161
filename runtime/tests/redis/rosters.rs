//! What rosters do only on Redis: their local copy, and seats after a loss of data.

use headcount::{Error, Node, Presence as _, RedisBuilder, RedisNode};

use crate::clock::fast_forward_until;
use crate::redis_server::{Server, until};

async fn start(name: &str, options: RedisBuilder) -> RedisNode {
    Node::builder(name).redis(options).start().await.unwrap()
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hundred_reads_and_followers_load_a_roster_once() {
    let server = Server::start().await;
    let node = start("a", server.options()).await;
    let online = node.roster::<u32>("online");
    assert_eq!(online.count().await, Ok(0));
    let loads = server.call_count("hgetall").await;
    let mut players = Vec::new();
    for player in 0..100 {
        let name = player.to_string();
        players.push(online.track(&name, &player).await.unwrap());
        assert_eq!(online.get(&name).await.unwrap()[0].meta, Some(player));
        let mut follower = online.follow([name]).await.unwrap();
        assert_eq!(follower.recv().await.unwrap().count, 1);
    }
    // A heartbeat reads one hash too.
    assert!(server.call_count("hgetall").await < loads + 5);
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
    let other = start("b", server.options()).await;
    let _carol = other.roster("room").track("carol", &()).await.unwrap();
    until("the follower has caught up", async || {
        let update = friends.try_recv();
        update.is_ok_and(|it| it.count == 2)
    })
    .await;
    assert!(room.list().await.unwrap().keys().eq(["alice", "carol"]));
}
