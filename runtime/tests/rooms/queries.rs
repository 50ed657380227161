//! Cluster-wide queries about sockets and rooms, and change events.

use headcount::rooms::RoomChange;
use headcount::{Asked, Bytes};

use crate::backend::{Backend, Cluster};
use crate::clients::{client, next, servers};
use crate::nodes::collect_replies;
use crate::wait::until;

cases! {
    any_node_can_query_all_sockets,
    a_selection_joins_leaves_and_disconnects_on_all_nodes,
    a_packet_reaches_sockets_that_its_sender_just_added_to_the_room,
    server_side_emit_reaches_other_servers_and_collects_replies,
}

async fn any_node_can_query_all_sockets<B: Backend>() {
    let (_nodes, rooms) = servers::<B>().await;
    let alice = client(&rooms, 0, "alice", &["red", "blue"]).await;
    let _bob = client(&rooms, 1, "bob", &["red"]).await;
    for rooms in &rooms {
        assert_eq!(rooms.sockets("red").await.unwrap(), ["alice", "bob"]);
        assert_eq!(
            rooms.sockets(["red", "blue"]).await.unwrap(),
            ["alice", "bob"]
        );
        assert_eq!(
            rooms.sockets("alice").await.unwrap(),
            ["alice"],
            "its own room"
        );
        assert_eq!(rooms.rooms_of("alice").await.unwrap(), ["blue", "red"]);
        assert_eq!(rooms.all_rooms().await.unwrap(), ["blue", "red"]);
        let sizes = [
            rooms.size("red").await,
            rooms.size("blue").await,
            rooms.size("bob").await,
            rooms.size("x").await,
        ];
        assert_eq!(sizes.map(Result::unwrap), [2, 1, 1, 0]);
        let found = rooms.to("blue").fetch_sockets().await.unwrap();
        assert_eq!(
            (&*found[0].id, &*found[0].node, &found[0].data),
            ("alice", "n0", &Bytes::from("ALICE"))
        );
        assert_eq!(found[0].rooms, ["blue", "red"]);
        assert_eq!(rooms.rooms_of("nobody").await.unwrap(), [""; 0]);
    }
    alice.set_data("away").await.unwrap();
    alice.leave("blue").await.unwrap();
    until("the change is replicated", async || {
        let sockets = rooms[2].to("alice").fetch_sockets().await.unwrap();
        sockets[0].data == "away"
            && sockets[0].rooms == ["red"]
            && rooms[2].all_rooms().await.unwrap() == ["red"]
    })
    .await;
    alice.leave_all().await.unwrap();
    assert_eq!(alice.rooms(), [""; 0]);
}

async fn a_selection_joins_leaves_and_disconnects_on_all_nodes<B: Backend>() {
    let (_nodes, rooms) = servers::<B>().await;
    let mut alice = client(&rooms, 0, "alice", &["red"]).await;
    let _bob = client(&rooms, 1, "bob", &["red"]).await;
    rooms[2].to("red").join(["blue", "green"]).await.unwrap();
    until("they have joined", async || {
        rooms[2].sockets("blue").await.unwrap() == ["alice", "bob"]
    })
    .await;
    rooms[2].to("bob").leave("blue").await.unwrap();
    until("bob has left", async || {
        rooms[2].sockets("blue").await.unwrap() == ["alice"]
    })
    .await;
    rooms[2].to("blue").disconnect().await.unwrap();
    assert!(alice.recv().await.is_none());
    until("alice is removed", async || {
        rooms[1].all().ids().await.unwrap() == ["bob"]
    })
    .await;
    assert!(
        alice.join("red").await.is_err(),
        "a disconnected socket cannot join"
    );
}

/// This is how a server forms a match from waiting players and then notifies them.
async fn a_packet_reaches_sockets_that_its_sender_just_added_to_the_room<B: Backend>() {
    let (_nodes, rooms) = servers::<B>().await;
    let mut players = [
        client(&rooms, 0, "alice", &[]).await,
        client(&rooms, 1, "bob", &[]).await,
    ];
    for n in 0..100 {
        let game = format!("match {n}");
        rooms[0].to(["alice", "bob"]).join(&game).await.unwrap();
        rooms[0].to(&game).broadcast(game.clone()).await.unwrap();
        for player in &mut players {
            assert_eq!(next(player).await, format!("{game} from a server"));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn room_changes_reach_every_node_starting_with_the_current_state() {
    let (_nodes, rooms) = servers::<Cluster>().await;
    let alice = client(&rooms, 0, "alice", &["red"]).await;
    let mut changes = rooms[2].changes().await.unwrap();
    let bob = client(&rooms, 1, "bob", &["red"]).await;
    drop(alice);
    until("alice is gone", async || {
        rooms[2].sockets("red").await.unwrap() == ["bob"]
    })
    .await;
    drop(bob);
    let (room, socket) = (|| "red".to_owned(), |id: &str| id.to_owned());
    let expected = [
        RoomChange::Created { room: room() },
        RoomChange::Joined {
            room: room(),
            socket: socket("alice"),
        },
        RoomChange::Joined {
            room: room(),
            socket: socket("bob"),
        },
        RoomChange::Left {
            room: room(),
            socket: socket("alice"),
        },
        RoomChange::Left {
            room: room(),
            socket: socket("bob"),
        },
        RoomChange::Deleted { room: room() },
    ];
    for change in expected {
        assert_eq!(changes.recv().await, Some(change));
    }
}

async fn server_side_emit_reaches_other_servers_and_collects_replies<B: Backend>() {
    let (_nodes, rooms) = servers::<B>().await;
    let mut handling = Vec::new();
    for rooms in &rooms[1..] {
        let shout = async |request: Asked<Bytes>| Bytes::from(request.value.to_ascii_uppercase());
        handling.push(rooms.on_server_side(shout).await.unwrap());
    }
    let replies = collect_replies(rooms[0].server_side_emit("hello").unwrap()).await;
    let hello = || Ok(Bytes::from("HELLO"));
    assert_eq!(
        replies,
        [("n1".to_owned(), hello()), ("n2".to_owned(), hello())]
    );
}
