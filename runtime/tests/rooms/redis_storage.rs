//! The data that rooms store in Redis, as other programs see it, and socket events after a lost
//! connection.

use std::collections::BTreeMap;

use headcount::config::Limits;
use headcount::{Node, Presence, SocketEvent};

use crate::backend::{Backend, OverRedis};
use crate::clients::{client, next, servers};
use crate::nodes::TIMEOUT;
use crate::redis_server::Server;
use crate::wait::until;

/// All sets whose key starts with `prefix`, with their members.
async fn sets(server: &Server, prefix: &str) -> BTreeMap<String, Vec<String>> {
    let keys: Vec<String> =
        redis::from_redis_value(server.other(&["KEYS", &format!("{prefix}*")]).await).unwrap();
    let mut sets = BTreeMap::new();
    for key in keys {
        let mut members: Vec<String> =
            redis::from_redis_value(server.other(&["SMEMBERS", &key]).await).unwrap();
        members.sort();
        sets.insert(key, members);
    }
    sets
}

fn expected(sets: &[(&str, &[&str])]) -> BTreeMap<String, Vec<String>> {
    let owned = |members: &[&str]| members.iter().map(ToString::to_string).collect();
    sets.iter()
        .map(|(key, members)| ((*key).to_owned(), owned(members)))
        .collect()
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_holds_the_socket_io_redis_sets_without_a_dead_nodes_sockets() {
    let (mut nodes, rooms) = servers::<OverRedis>().await;
    let chat = nodes.rooms(0, "/chat").await.unwrap();
    let _alice = client(&rooms, 0, "alice", &["red", "blue"]).await;
    let _bob = client(&rooms, 2, "bob", &["red", "green"]).await;
    let _carol = client(std::slice::from_ref(&chat), 0, "carol", &["red"]).await;
    let all = [
        ("socket.io#alice", &["blue", "red"][..]),
        ("socket.io#blue", &["alice"]),
        ("socket.io#bob", &["green", "red"]),
        ("socket.io#green", &["bob"]),
        ("socket.io#red", &["alice", "bob"]),
        ("socket.io/chat#carol", &["red"]),
        ("socket.io/chat#red", &["carol"]),
    ];
    assert_eq!(sets(&nodes.server, "socket.io").await, expected(&all));
    assert_eq!(
        rooms[1].sockets("red").await.unwrap(),
        ["alice", "bob"],
        "and not those of the other namespace"
    );
    assert_eq!(chat.sockets("red").await.unwrap(), ["carol"]);
    let entry = nodes
        .server
        .other(&["HGET", "headcount:sockets:1:socket.io", "bob"])
        .await;
    assert_eq!(redis::from_redis_value::<String>(entry).unwrap(), "n2\0BOB");
    nodes.kill_last();
    let left = [
        ("socket.io#alice", &["blue", "red"][..]),
        ("socket.io#blue", &["alice"]),
        ("socket.io#red", &["alice"]),
        ("socket.io/chat#carol", &["red"]),
        ("socket.io/chat#red", &["carol"]),
    ];
    let left = expected(&left);
    until("bob is gone, and his room too", async || {
        sets(&nodes.server, "socket.io").await == left
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_key_is_configurable_and_change_events_are_refused_with_the_reason() {
    let server = Server::start().await;
    let node = Node::builder("a")
        .redis(server.options().key("game"))
        .start()
        .await
        .unwrap();
    let rooms = node.rooms("/").await.unwrap();
    let _alice = client(std::slice::from_ref(&rooms), 0, "alice", &["red"]).await;
    assert_eq!(
        sets(&server, "game").await,
        expected(&[("game#alice", &["red"]), ("game#red", &["alice"])])
    );
    let refused = rooms.changes().await.unwrap_err().to_string();
    assert!(refused.contains("does not report changes"), "{refused}");
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sockets_get_a_gap_after_a_lost_connection_and_continue() {
    let (mut nodes, rooms) = servers::<OverRedis>().await;
    let mut alice = client(&rooms, 0, "alice", &["red"]).await;
    let mut bob = client(&rooms, 1, "bob", &["red"]).await;
    nodes.server.kill();
    let here = async {
        rooms[0].to("red").broadcast("here").await.unwrap();
        assert_eq!(next(&mut alice).await, "here from a server");
    };
    tokio::time::timeout(TIMEOUT, here)
        .await
        .expect("the node's own sockets do not wait for the Redis");
    nodes.server.restart().await;
    for socket in [&mut alice, &mut bob] {
        let event = tokio::time::timeout(TIMEOUT, socket.recv())
            .await
            .expect("a gap comes");
        assert!(
            matches!(event, Some(SocketEvent::Gap { missed: 0 })),
            "{event:?}"
        );
    }
    until("their rooms are written again", async || {
        rooms[2]
            .sockets("red")
            .await
            .is_ok_and(|sockets| sockets == ["alice", "bob"])
    })
    .await;
    rooms[2].to("red").broadcast("back").await.unwrap();
    for socket in [&mut alice, &mut bob] {
        while next(socket).await != "back from a server" {}
    }
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn internal_topics_are_invisible_to_users() {
    let nodes = OverRedis::start(Limits::default()).await;
    let presence = nodes.nodes[0].presence();
    let mut all = presence.psubscribe("*").await.unwrap();
    let _rooms = nodes.rooms(1, "/").await.unwrap();
    assert_eq!(presence.channels(None).await.unwrap(), [""; 0]);
    presence.publish("t", "hello").await.unwrap();
    let event = tokio::time::timeout(TIMEOUT, all.recv()).await.unwrap();
    assert!(format!("{event:?}").contains("hello"), "{event:?}");
}
