//! Cleanup after sockets and nodes end.

use headcount::DisconnectReason;

use crate::backend::Backend;
use crate::clients::{client, next, next_packet, servers};
use crate::wait::until;

cases! {
    a_dropped_socket_leaves_all_rooms_and_frees_its_id,
    a_killed_nodes_sockets_leave_all_rooms_and_other_nodes_continue,
    a_node_that_leaves_ends_its_sockets,
    a_disconnected_socket_knows_that_it_was_deliberate,
    namespaces_are_independent,
}

async fn a_dropped_socket_leaves_all_rooms_and_frees_its_id<B: Backend>() {
    let (_nodes, rooms) = servers::<B>().await;
    let alice = client(&rooms, 0, "alice", &["red", "blue"]).await;
    drop(alice);
    assert_eq!(
        rooms[0].all_rooms().await.unwrap(),
        [""; 0],
        "at once on its own node"
    );
    for rooms in &rooms {
        until("nothing is left", async || {
            rooms.all().ids().await.unwrap().is_empty()
                && rooms.all_rooms().await.unwrap().is_empty()
        })
        .await;
        assert_eq!(rooms.rooms_of("alice").await.unwrap(), [""; 0]);
    }
    let _again = client(&rooms, 1, "alice", &["red"]).await;
}

async fn a_killed_nodes_sockets_leave_all_rooms_and_other_nodes_continue<B: Backend>() {
    let (mut nodes, rooms) = servers::<B>().await;
    let mut alice = client(&rooms, 0, "alice", &["red"]).await;
    let _lost = client(&rooms, 2, "lost", &["red", "only there"]).await;
    nodes.kill_last();
    for rooms in &rooms[..2] {
        until("it is out of every room", async || {
            rooms.sockets("red").await.unwrap() == ["alice"]
                && rooms.all_rooms().await.unwrap() == ["red"]
        })
        .await;
    }
    rooms[1].to("red").broadcast("still here").await.unwrap();
    assert_eq!(next_packet(&mut alice).await, "still here from a server");
    until("the node is no longer counted", async || {
        rooms[0].server_count() == 2
    })
    .await;
}

async fn a_node_that_leaves_ends_its_sockets<B: Backend>() {
    let (mut nodes, rooms) = servers::<B>().await;
    let mut alice = client(&rooms, 2, "alice", &["red"]).await;
    nodes.leave_last().await;
    assert!(rooms[2].to("red").broadcast("too late").await.is_err());
    until("she is gone", async || {
        rooms[0].sockets("red").await.unwrap().is_empty()
    })
    .await;
    assert_eq!(next(&mut alice).await, "the end");
    assert_eq!(
        alice.disconnect_reason(),
        Some(DisconnectReason::NodeStopped)
    );
}

async fn a_disconnected_socket_knows_that_it_was_deliberate<B: Backend>() {
    let (mut nodes, rooms) = servers::<B>().await;
    let mut alice = client(&rooms, 2, "alice", &["red"]).await;
    assert_eq!(alice.disconnect_reason(), None);
    rooms[0].to("alice").disconnect().await.unwrap();
    assert_eq!(next(&mut alice).await, "the end");
    nodes.leave_last().await;
    assert_eq!(alice.disconnect_reason(), Some(DisconnectReason::Requested));
}

async fn namespaces_are_independent<B: Backend>() {
    let (nodes, rooms) = servers::<B>().await;
    let chat = [
        nodes.rooms(0, "/chat").await.unwrap(),
        nodes.rooms(1, "/chat").await.unwrap(),
    ];
    let mut alice = client(&rooms, 0, "alice", &["red"]).await;
    let mut other_alice = client(&chat, 0, "alice", &["red"]).await;
    chat[1].to("red").broadcast("chat").await.unwrap();
    assert_eq!(next(&mut other_alice).await, "chat from a server");
    drop((other_alice, chat));
    rooms[1].to("red").broadcast("root").await.unwrap();
    assert_eq!(next(&mut alice).await, "root from a server");
    let again = nodes.rooms(1, "/chat").await.unwrap();
    until("the other namespace is empty", async || {
        again.all().ids().await.unwrap().is_empty()
    })
    .await;
}
