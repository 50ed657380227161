//! A client that subscribes, loads, and reloads after each gap ends with the current state.

use std::time::Duration;

use headcount::backend::redis::{RedisBuilder, RedisNode};
use headcount::config::Limits;
use headcount::{Event, Node, Presence as _, SocketEvent};
use tokio::time::timeout;

use crate::clock::skip;
use crate::proxy::Proxy;
use crate::redis_server::{DEADLINE, LEASE, Server, next};
use crate::stored_rosters::add_unannounced;

async fn start(name: &str, options: RedisBuilder) -> RedisNode {
    Node::builder(name).redis(options).start().await.unwrap()
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_reload_after_a_gap_includes_the_changes_whose_messages_were_lost() {
    let server = Server::start().await;
    let node = start("a", server.options()).await;
    let (presence, room) = (node.presence(), node.roster::<()>("room"));
    let mut changes = presence.subscribe("changed").await.unwrap();
    for players in 1..5 {
        assert_eq!(room.list().await.unwrap().len(), players - 1);
        presence.presence_counts("room").await.unwrap();
        add_unannounced(&server, "room", &players.to_string()).await;
        server.other(&["CLIENT", "KILL", "TYPE", "pubsub"]).await;

        assert!(matches!(next(&mut changes).await, Some(Event::Gap { .. })));
        assert_eq!(room.list().await.unwrap().len(), players);
        let counts = presence.presence_counts("room").await.unwrap();
        assert_eq!(counts[0].players, players);
        assert_eq!(presence.publish("changed", "").await, Ok(1));
        while matches!(next(&mut changes).await, Some(Event::Gap { .. })) {}
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_gap_follows_the_restore_of_ephemeral_entries() {
    let server = Server::start().await;
    let (owner, reader) = (server.presence("a").await, server.presence("b").await);
    owner.owned().sadd("lobby", "alice").await.unwrap();
    server.other(&["FLUSHALL"]).await;
    let mut changes = reader.subscribe("lobby").await.unwrap();
    assert_eq!(reader.scard("lobby").await, Ok(0));

    skip(LEASE / 3 + Duration::from_secs(1)).await;
    assert!(matches!(next(&mut changes).await, Some(Event::Gap { .. })));
    assert_eq!(reader.scard("lobby").await, Ok(1));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_gap_follows_a_lost_packet_even_if_it_was_the_last() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let a = start("a", proxy.options()).await;
    let b = start("b", server.options()).await;
    let (here, there) = (a.rooms("/").await.unwrap(), b.rooms("/").await.unwrap());
    let mut bob = there.connect("bob", "").await.unwrap();

    proxy.abandon_at("round 2");
    here.all().broadcast("round 2").await.unwrap();
    let event = timeout(DEADLINE, bob.recv()).await.expect("a gap arrives");
    assert!(matches!(event, Some(SocketEvent::Gap { .. })), "{event:?}");
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn the_gap_for_a_full_queue_follows_the_packets_that_were_queued() {
    let server = Server::start().await;
    let mut limits = Limits::default();
    limits.peer_queue_bytes = 1024 * 1024;
    let a = start("a", server.options().limits(limits)).await;
    let b = start("b", server.options()).await;
    let (here, there) = (a.rooms("/").await.unwrap(), b.rooms("/").await.unwrap());
    let mut bob = there.connect("bob", "").await.unwrap();

    // The publishing task does not run in between, so the last of them are dropped.
    let burst = async {
        for _ in 0..30 {
            here.all().broadcast(vec![0; 50_000]).await.unwrap();
        }
    };
    tokio::task::unconstrained(burst).await;
    let mut packets = 0;
    while let Some(SocketEvent::Packet(_)) = timeout(DEADLINE, bob.recv()).await.unwrap() {
        packets += 1;
    }
    assert_eq!(packets, 20);
}
