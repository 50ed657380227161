//! A call takes effect after the earlier calls that could not wait: `set_meta`, and the drop of a
//! guard, a session or a socket.

use futures::future::try_join_all;
use headcount::backend::redis::{RedisBuilder, RedisNode};
use headcount::{Node, Presence as _, SocketEvent};

use crate::clock::{fast_forward, skip};
use crate::proxy::Proxy;
use crate::redis_server::{DEADLINE, Server, next, until};
use crate::stored_rosters::stored_players;

async fn start(name: &str, options: RedisBuilder) -> RedisNode {
    Node::builder(name).redis(options).start().await.unwrap()
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_message_arrives_after_set_meta_and_after_the_drop_of_a_guard() {
    let server = Server::start().await;
    let a = start("a", server.options()).await;
    let b = start("b", server.options()).await;
    let (here, there) = (a.roster::<u32>("room"), b.roster::<u32>("room"));
    let mut changes = b.presence().subscribe("changed").await.unwrap();
    let mut read_when_notified = async || {
        a.presence().publish("changed", "").await.unwrap();
        next(&mut changes).await.unwrap();
        there.get("alice").await.unwrap()
    };
    for level in 1..20 {
        let alice = here.track("alice", &0).await.unwrap();
        alice.set_meta(&level).unwrap();
        assert_eq!(read_when_notified().await[0].meta, Some(level));
        // The task that writes this still has the session when the guard is dropped.
        alice.set_meta(&0).unwrap();
        drop(alice);
        assert!(read_when_notified().await.is_empty());
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_reads_its_own_drops_and_metadata() {
    let server = Server::start().await;
    let node = start("a", server.options()).await;
    let (presence, room) = (node.presence(), node.roster::<u32>("room"));
    for level in 1..20 {
        let alice = room.try_track("alice", &0, 1).await.unwrap().unwrap();
        alice.set_meta(&level).unwrap();
        assert_eq!(room.get("alice").await.unwrap()[0].meta, Some(level));
        drop(alice);
        let bob = room.try_track("bob", &0, 1).await.unwrap().unwrap();
        assert_eq!(room.count().await, Ok(1));
        drop(bob);
        assert_eq!(room.count().await, Ok(0));

        let carol = room.track("carol", &0).await.unwrap();
        assert_eq!(presence.presence_counts("room").await.unwrap().len(), 1);
        drop(carol);
        assert_eq!(presence.presence_counts("room").await, Ok(Vec::new()));

        let session = presence.session();
        session.set("leader", "alice").await.unwrap();
        drop(session);
        assert_eq!(presence.set_nx("leader", "bob").await, Ok(true));
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_packet_arrives_after_the_drop_of_a_socket_with_unfinished_writes() {
    let server = Server::start().await;
    let a = start("a", server.options()).await;
    let b = start("b", server.options()).await;
    let (here, there) = (a.rooms("/").await.unwrap(), b.rooms("/").await.unwrap());
    let mut bob = there.connect("bob", "").await.unwrap();
    bob.join("arena").await.unwrap();
    for _ in 0..20 {
        let alice = here.connect("alice", "").await.unwrap();
        alice.join("arena").await.unwrap();
        for room in ["red", "blue"] {
            assert!(futures::poll!(Box::pin(alice.join(room))).is_pending());
        }
        drop(alice);
        here.to("arena").broadcast("she has left").await.unwrap();
        assert!(matches!(bob.recv().await, Some(SocketEvent::Packet(_))));
        assert_eq!(there.sockets("arena").await.unwrap(), ["bob"]);
        assert_eq!(there.size("blue").await, Ok(0));
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn the_order_survives_a_lost_connection() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let presence = proxy.options().connect().await.unwrap();
    let alice = presence.track("room", "alice", "").await.unwrap();

    proxy.abandon_at("level 2");
    alice.set_meta("level 2").unwrap();
    let sessions = presence.presences_of("room", "alice").await.unwrap();
    assert_eq!(sessions[0].meta, "level 2");

    proxy.abandon_at("EVALSHA");
    drop(alice);
    assert!(presence.presences("room").await.unwrap().is_empty());
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_update_that_arrives_after_the_end_of_its_session_does_not_bring_it_back() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let presence = proxy.options().connect().await.unwrap();
    let alice = presence.track("room", "alice", "").await.unwrap();

    proxy.abandon_at("level 2");
    alice.update("level 2").await.unwrap_err();
    alice.end().await.unwrap();
    proxy.release();
    proxy.wait_for_cut().await;
    assert_eq!(stored_players(&server, "room").await, 0);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_call_behind_an_unanswered_drop_fails_without_being_sent() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let presence = proxy.options().connect().await.unwrap();
    let alice = presence.track("room", "alice", "").await.unwrap();

    proxy.hold_at("EVALSHA");
    drop(alice);
    let error = fast_forward("the call fails", presence.rpush("log", "left")).await;
    assert!(!error.unwrap_err().may_have_been_executed());
    assert_eq!(server.call_count("rpush").await, 0);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_burst_of_metadata_is_sent_without_waiting_for_replies() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let presence = proxy.options().connect().await.unwrap();
    let players = (0..300).map(|player| presence.track("room", player.to_string(), ""));
    let players = try_join_all(players).await.unwrap();

    let writes = server.call_count("hget").await;
    proxy.hold_at("ready");
    for player in &players {
        player.set_meta("ready").unwrap();
    }
    let (list, ()) = tokio::join!(presence.presences("room"), async {
        until("all are sent", async || {
            server.call_count("hget").await >= writes + 300
        })
        .await;
        proxy.release();
    });
    assert!(list.unwrap().values().all(|it| it[0].meta == "ready"));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_call_outlasts_its_timeout_while_earlier_removals_advance() {
    let server = Server::start().await;
    let presence = server.presence("a").await;
    let players = (0..6_000).map(|player| presence.track("lobby", player.to_string(), ""));
    drop(try_join_all(players).await.unwrap());

    let listed = || stored_players(&server, "lobby");
    let (count, ()) = tokio::join!(presence.presence_count("lobby"), async {
        for _ in 0..4 {
            // No script is in flight for more than two of these steps.
            let before = listed().await;
            until("a removal", async || listed().await < before.max(1)).await;
            skip(DEADLINE / 3).await;
        }
    });
    assert_eq!(count.unwrap().players, 0);
}
