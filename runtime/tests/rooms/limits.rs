//! Invalid input, and very many sockets and rooms.

use futures::StreamExt as _;
use headcount::config::Limits;
use headcount::rooms::Socket;
use headcount::{Asked, ClientError, Error, RoomsError};

use crate::backend::{Backend, Cluster};
use crate::clients::{client, emitter, next, servers};
use crate::nodes::{TIMEOUT, nodes};
use crate::wait::until;

cases! {
    invalid_calls_are_refused_without_side_effects,
    an_empty_room_list_selects_no_sockets,
    #[ignore = "slow"]
    a_socket_may_join_ten_thousand_rooms_and_a_room_may_have_ten_thousand_sockets,
}

async fn invalid_calls_are_refused_without_side_effects<B: Backend>() {
    let (nodes, rooms) = servers::<B>().await;
    let mut alice = client(&rooms, 0, "alice", &["red"]).await;
    for rooms in &rooms[..2] {
        let taken = rooms.connect("alice", "").await.unwrap_err();
        assert_eq!(
            taken,
            RoomsError::SocketExists {
                id: "alice".into(),
                node: "n0".into()
            }
        );
    }
    for name in ["", "zero\0byte"] {
        assert!(matches!(
            rooms[0].connect(name, "").await,
            Err(RoomsError::BadName { what: "socket", .. })
        ));
        assert!(matches!(
            alice.join(["green", name]).await,
            Err(RoomsError::BadName { what: "room", .. })
        ));
        assert!(matches!(
            nodes.rooms(0, name).await,
            Err(RoomsError::BadName {
                what: "namespace",
                ..
            })
        ));
    }
    assert_eq!(
        alice.rooms(),
        ["red"],
        "no room of a refused call was joined"
    );
    let huge = vec![0; Limits::default().max_message_bytes + 1];
    assert!(matches!(
        rooms[1].to("red").broadcast(huge).await,
        Err(Error::TooLarge { .. })
    ));
    rooms[1]
        .to(["red", "<b>no markup</b>", "no such room"])
        .broadcast("fine")
        .await
        .unwrap();
    assert_eq!(next(&mut alice).await, "fine from a server");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_that_fails_joins_nothing_on_any_node() {
    let (Cluster(nodes), rooms) = servers().await;
    let alice = client(&rooms, 0, "alice", &["red"]).await;
    let long = "x".repeat(Limits::default().max_key_bytes + 1);
    let wanted = [&*long, "green"];
    assert!(alice.join(wanted).await.is_err());
    let elsewhere = rooms[1].to("alice").join(wanted).await;
    assert!(
        matches!(elsewhere, Err(RoomsError::NotAll { changed: 0, .. })),
        "{elsewhere:?}"
    );
    let emitter = emitter([&nodes[1]]).await;
    assert!(matches!(
        emitter.to("alice").join(wanted).await,
        Err(ClientError::Refused { .. })
    ));
    for rooms in &rooms {
        assert_eq!(rooms.all_rooms().await.unwrap(), ["red"]);
    }
    assert_eq!(alice.rooms(), ["red"]);
    alice.join("green").await.unwrap();
    assert_eq!(rooms[0].sockets("green").await.unwrap(), ["alice"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_cannot_be_sent_reports_the_local_sockets_that_it_changed() {
    let mut limits = Limits::default();
    limits.max_open_requests = 1;
    let [here, there] = &nodes(limits).await;
    let rooms = [
        here.rooms("/").await.unwrap(),
        there.rooms("/").await.unwrap(),
    ];
    let alice = client(&rooms, 0, "alice", &["red"]).await;
    let _bob = client(&rooms, 1, "bob", &["red", "blue"]).await;
    let never = |_: Asked<()>| std::future::pending::<()>();
    let _serving = there.requests().serve("never", never).await.unwrap();
    let requests = here.requests().timeout(TIMEOUT);
    let _only_slot = requests.ask_all::<()>("never", &()).unwrap();

    let partial = rooms[0].to("red").join("green").await;
    assert!(
        matches!(partial, Err(RoomsError::NotAll { changed: 1, .. })),
        "{partial:?}"
    );
    assert_eq!(alice.rooms(), ["green", "red"]);
    let refused = rooms[0].to("blue").join("green").await;
    assert!(
        matches!(refused, Err(RoomsError::Request(_))),
        "{refused:?}"
    );
}

async fn an_empty_room_list_selects_no_sockets<B: Backend>() {
    let (_nodes, rooms) = servers::<B>().await;
    let _alice = client(&rooms, 0, "alice", &["red"]).await;
    for rooms in &rooms {
        rooms.to([""; 0]).disconnect().await.unwrap();
        assert_eq!(rooms.sockets([""; 0]).await.unwrap(), [""; 0]);
        assert_eq!(rooms.all().ids().await.unwrap(), ["alice"]);
    }
}

async fn a_socket_may_join_ten_thousand_rooms_and_a_room_may_have_ten_thousand_sockets<
    B: Backend,
>() {
    let (_nodes, [here, there, _]) = servers::<B>().await;
    let busy = here.connect("busy", "").await.unwrap();
    let names: Vec<String> = (0..10_000).map(|n| format!("room {n}")).collect();
    busy.join(&names).await.unwrap();
    busy.join(["one more than a command takes"]).await.unwrap();
    let enter = async |n| {
        let socket = here.connect(format!("s{n}"), "").await.unwrap();
        socket.join("crowded").await.unwrap();
        socket
    };
    let mut crowd: Vec<Socket> = futures::stream::iter(0..10_000)
        .map(enter)
        .buffered(100)
        .collect()
        .await;
    until("the other node has all", async || {
        there.all_rooms().await.unwrap().len() == 10_002
            && there.size("crowded").await.unwrap() == 10_000
    })
    .await;
    there.to("crowded").broadcast("hello").await.unwrap();
    for socket in &mut crowd {
        assert_eq!(next(socket).await, "hello from a server");
    }
    drop((busy, crowd));
    until("all rooms are removed", async || {
        there.all_rooms().await.unwrap().is_empty()
    })
    .await;
}
