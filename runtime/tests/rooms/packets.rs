//! Which sockets get a packet, and in which order.

use std::time::Duration;

use headcount::config::Limits;
use headcount::rooms::Selection;
use headcount::{Rooms, SocketEvent};

use crate::backend::Backend;
use crate::clients::{client, has_no_event, next, servers};
use crate::nodes::builder;
use crate::wait::until;

cases! {
    a_packet_reaches_the_selected_sockets_of_all_nodes_once,
    a_packet_names_its_sender_and_is_not_delivered_to_it,
    a_senders_packets_arrive_in_order_and_after_its_earlier_joins,
    a_slow_socket_gets_a_gap_for_its_oldest_packets_and_skips_volatile_ones,
    sockets_reply_to_a_packet_and_missing_nodes_are_reported,
    a_crashed_node_is_missing_after_its_sockets_have_been_removed,
}

async fn a_packet_reaches_the_selected_sockets_of_all_nodes_once<B: Backend>() {
    let (_nodes, rooms) = servers::<B>().await;
    let mut sockets = [
        client(&rooms, 0, "a", &["red"]).await,
        client(&rooms, 0, "b", &["red", "blue"]).await,
        client(&rooms, 1, "c", &["red", "blue"]).await,
        client(&rooms, 2, "d", &["blue", "afk"]).await,
        client(&rooms, 2, "e", &[]).await,
    ];
    let [red, blue, both] = [&["red"][..], &["blue"], &["red", "blue"]];
    let server = &rooms[1];
    let chosen: [(&str, &Rooms, Selection, &str); 10] = [
        ("everybody", server, server.all(), "abcde"),
        ("a room", server, server.to(red), "abc"),
        (
            "a room on other nodes than this one",
            &rooms[2],
            rooms[2].to("red"),
            "abc",
        ),
        (
            "two rooms, each socket once",
            server,
            server.to(both),
            "abcd",
        ),
        ("all but a room", server, server.except("red"), "de"),
        (
            "a room but those in another",
            server,
            server.to(blue).except("afk"),
            "bc",
        ),
        ("one socket, by its id", server, server.to("a"), "a"),
        (
            "a room but one socket",
            server,
            server.to(red).except("c"),
            "ab",
        ),
        ("this node's", &rooms[0], rooms[0].all().local(), "ab"),
        ("nobody", server, server.to("green"), ""),
    ];
    for (what, sender, selection, expected) in chosen {
        selection.broadcast(what).await.unwrap();
        sender.all().broadcast("and then").await.unwrap();
        for socket in &mut sockets {
            let mut got = Vec::new();
            while got
                .last()
                .is_none_or(|last| last != "and then from a server")
            {
                got.push(next(socket).await);
            }
            let mut all = vec!["and then from a server".to_owned()];
            if expected.contains(socket.id()) {
                all.insert(0, format!("{what} from a server"));
            }
            assert_eq!(got, all, "{}", socket.id());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn packets_reach_a_node_whose_name_is_shortened_on_the_wire() {
    let start =
        async |name: &str, seeds: Vec<String>| builder(name).seeds(seeds).start().await.unwrap();
    let short = start("short", Vec::new()).await;
    let long = start(
        "game-server-eu-west-1-7d9f8b6c5d-x2x9k",
        vec![short.me().addr.to_string()],
    )
    .await;
    let rooms = [
        short.rooms("/").await.unwrap(),
        long.rooms("/").await.unwrap(),
    ];
    until("they know each other", async || {
        rooms.iter().all(|rooms| rooms.server_count() == 2)
    })
    .await;
    let mut alice = client(&rooms, 1, "alice", &["red"]).await;
    rooms[0].to("red").broadcast("hello").await.unwrap();
    assert_eq!(next(&mut alice).await, "hello from a server");
}

async fn a_packet_names_its_sender_and_is_not_delivered_to_it<B: Backend>() {
    let (_nodes, rooms) = servers::<B>().await;
    let mut alice = client(&rooms, 0, "alice", &["game"]).await;
    let mut bob = client(&rooms, 1, "bob", &["game"]).await;
    alice.to("game").broadcast("one").await.unwrap();
    alice.others().broadcast("two").await.unwrap();
    assert_eq!(
        [next(&mut bob).await, next(&mut bob).await],
        ["one from alice", "two from alice"]
    );
    bob.to("game").broadcast("three").await.unwrap();
    assert_eq!(
        next(&mut alice).await,
        "three from bob",
        "and none of her own before"
    );
}

async fn a_senders_packets_arrive_in_order_and_after_its_earlier_joins<B: Backend>() {
    let (_nodes, rooms) = servers::<B>().await;
    let mut bob = client(&rooms, 2, "bob", &["game"]).await;
    let alice = client(&rooms, 0, "alice", &[]).await;
    for n in 0..500 {
        alice.join(format!("room {n}")).await.unwrap();
        alice.to("game").broadcast(n.to_string()).await.unwrap();
    }
    for n in 0..500 {
        assert_eq!(next(&mut bob).await, format!("{n} from alice"));
        assert_eq!(
            rooms[2].sockets(format!("room {n}")).await.unwrap(),
            ["alice"],
            "the earlier join is visible"
        );
    }
}

async fn a_slow_socket_gets_a_gap_for_its_oldest_packets_and_skips_volatile_ones<B: Backend>() {
    let queue = Limits::default().subscriber_queue;
    let (_nodes, rooms) = servers::<B>().await;
    let mut slow = client(&rooms, 0, "slow", &[]).await;
    rooms[0].all().volatile().broadcast("idle").await.unwrap();
    rooms[0].all().volatile().broadcast("late").await.unwrap();
    assert_eq!(next(&mut slow).await, "idle from a server");
    assert!(
        has_no_event(&mut slow),
        "a volatile packet does not wait behind another"
    );
    for n in 0..queue + 3 {
        rooms[0].all().broadcast(n.to_string()).await.unwrap();
    }
    assert!(matches!(
        slow.recv().await,
        Some(SocketEvent::Gap { missed: 3 })
    ));
    assert_eq!(next(&mut slow).await, "3 from a server");
}

async fn sockets_reply_to_a_packet_and_missing_nodes_are_reported<B: Backend>() {
    let (mut nodes, rooms) = servers::<B>().await;
    let mut sockets = [
        client(&rooms, 0, "a", &["game"]).await,
        client(&rooms, 1, "b", &["game"]).await,
        client(&rooms, 1, "c", &["game"]).await,
        client(&rooms, 2, "d", &["game"]).await,
    ];
    let hour = Duration::from_hours(1);
    let mut acks = rooms[0].to("game").ask("ready?", hour).await.unwrap();
    assert_eq!(acks.expected(), 4);
    for socket in &mut sockets[..3] {
        let Some(SocketEvent::Packet(packet)) = socket.recv().await else {
            panic!("it was sent")
        };
        assert!(packet.wants_reply());
        if socket.id() != "c" {
            packet.reply(format!("{} is", socket.id())); // c drops the packet
        }
    }
    let mut replies = [acks.recv().await.unwrap(), acks.recv().await.unwrap()];
    replies.sort();
    assert_eq!(
        replies,
        [("a".into(), "a is".into()), ("b".into(), "b is".into())]
    );
    nodes.kill_last();
    assert_eq!(acks.recv().await, None, "at once, and not after an hour");
    assert_eq!(
        acks.missing().map(ToString::to_string).collect::<Vec<_>>(),
        ["n2"]
    );
}

async fn a_crashed_node_is_missing_after_its_sockets_have_been_removed<B: Backend>() {
    let (mut nodes, rooms) = servers::<B>().await;
    let mut socket = client(&rooms, 2, "d", &["game"]).await;
    let (game, hour) = (rooms[0].to("game"), Duration::from_hours(1));
    let mut acks = game.ask("ready?", hour).await.unwrap();
    let _unanswered = socket.recv().await;
    nodes.kill_last();
    until("its socket is removed", async || {
        rooms[0].sockets("game").await.unwrap().is_empty()
    })
    .await;
    assert_eq!(acks.recv().await, None);
    let missing: Vec<_> = acks.missing().map(ToString::to_string).collect();
    assert_eq!(missing, ["n2"]);
}
