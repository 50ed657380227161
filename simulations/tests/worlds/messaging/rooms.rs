//! Rooms while the network fails and a node dies.

use std::time::Duration;

use headcount::{Presence as _, SocketEvent};
use headcount_simulations::{Server, ServerResult, Simulation, World};
use tokio::time::Instant;

use crate::inspect::{TIMEOUT, secs};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Connects one socket, which records each packet and replies to it. The socket on c withholds its
/// reply on request.
async fn serve(server: Server) -> ServerResult {
    let name = server.name().to_owned();
    let rooms = server.node().rooms("/").await?;
    let mut socket = rooms.connect(&name, "").await?;
    socket.join("all").await?;
    let mut unanswered = Vec::new();
    while let Some(event) = socket.recv().await {
        // A gap reports a broken link.
        let SocketEvent::Packet(packet) = event else {
            continue;
        };
        server
            .presence()
            .rpush(format!("heard:{name}"), packet.payload.clone())
            .await?;
        if name == "c" && packet.payload == "be silent" {
            unanswered.push(packet);
        } else {
            packet.reply(name.clone());
        }
    }
    Ok(())
}

/// What a node knows of the room.
fn sockets(world: &World, node: &str) -> Vec<String> {
    let rooms = world.node(node);
    world.read(node, async move |_| {
        rooms
            .rooms("/")
            .await
            .unwrap()
            .sockets("all")
            .await
            .unwrap()
    })
}

fn received_packets(world: &World, node: &str) -> Vec<String> {
    let received = world.read("a", async |presence| {
        presence
            .lrange(format!("heard:{node}"), 0, -1)
            .await
            .unwrap()
    });
    received
        .iter()
        .map(|packet| String::from_utf8_lossy(packet).into_owned())
        .collect()
}

/// Sends a packet from a node. Returns the sockets that replied, the nodes that did not finish, and
/// the elapsed time.
fn ask(
    world: &mut World,
    node: &str,
    packet: &'static str,
) -> (Vec<String>, Vec<String>, Duration) {
    let from = world.node(node);
    world.on(node, async move |_| {
        let begin = Instant::now();
        let rooms = from.rooms("/").await.unwrap();
        let mut acks = rooms
            .to("all")
            .ask(packet, Duration::from_hours(1))
            .await
            .unwrap();
        let mut replied = Vec::new();
        while let Some((socket, payload)) = acks.recv().await {
            assert_eq!(payload, socket);
            replied.push(socket);
        }
        replied.sort();
        (
            replied,
            acks.missing().map(ToString::to_string).collect(),
            begin.elapsed(),
        )
    })
}

#[test]
fn both_sides_of_a_partition_continue_and_a_crash_ends_the_wait_for_acks() {
    Simulation::of(NAMES)
        .seed(1)
        .node(serve)
        .run_twice(|world| {
            world.start_all();
            world.settle();
            world.until("all know all sockets", TIMEOUT, |world| {
                NAMES.iter().all(|node| sockets(world, node) == NAMES)
            });
            let (replied, missing, elapsed) = ask(world, "a", "first");
            assert_eq!((replied, missing), (NAMES.map(String::from).into(), vec![]));
            assert!(elapsed < secs(1), "{elapsed:?}");

            world.partition(&["a"], &["b", "c"]);
            world.until("each side knows its own", TIMEOUT, |world| {
                sockets(world, "a") == ["a"]
                    && sockets(world, "b") == ["b", "c"]
                    && sockets(world, "c") == ["b", "c"]
            });
            assert_eq!(ask(world, "a", "alone").0, ["a"]);
            assert_eq!(ask(world, "b", "together").0, ["b", "c"]);
            world.heal();
            world.until("all know all again", TIMEOUT, |world| {
                NAMES.iter().all(|node| sockets(world, node) == NAMES)
            });

            let sent_at = world.now();
            let from = world.node("a");
            world.on("a", async move |presence| {
                let rooms = from.rooms("/").await.unwrap();
                let mut acks = rooms
                    .to("all")
                    .ask("be silent", Duration::from_hours(1))
                    .await
                    .unwrap();
                assert_eq!(acks.expected(), 3);
                tokio::task::spawn_local(async move {
                    while acks.recv().await.is_some() {}
                    let missing: Vec<String> = acks.missing().map(ToString::to_string).collect();
                    presence.set("missing", missing.join(" ")).await.unwrap();
                });
            });
            world.until("c has it", TIMEOUT, |world| {
                received_packets(world, "c")
                    .last()
                    .is_some_and(|last| last == "be silent")
            });
            world.crash("c");
            world.until("the wait has ended", secs(10), |world| {
                world
                    .read("a", async |presence| presence.get("missing").await.unwrap())
                    .is_some_and(|missing| missing == "c")
            });
            assert!(world.now() < sent_at + secs(20), "long before the deadline");
            world.until("c is in no room", TIMEOUT, |world| {
                sockets(world, "a") == ["a", "b"] && sockets(world, "b") == ["a", "b"]
            });

            assert_eq!(
                received_packets(world, "a"),
                ["first", "alone", "be silent"]
            );
            assert_eq!(
                received_packets(world, "b"),
                ["first", "together", "be silent"]
            );
            assert_eq!(
                received_packets(world, "c"),
                ["first", "together", "be silent"]
            );
        });
}

#[test]
fn when_a_join_has_returned_the_packets_of_every_node_reach_the_socket() {
    Simulation::of(NAMES).node(serve).run(|world| {
        world.start_all();
        world.until("all sockets are there", TIMEOUT, |world| {
            NAMES.iter().all(|node| sockets(world, node).len() == 3)
        });
        world.slow_link("b", "c", secs(1) / 5..secs(1) / 5);
        // The socket is on another node than the caller, and then on the caller's own.
        for caller in ["a", "b"] {
            let (joiner, sender, room) = (world.node(caller), world.node("c"), move || {
                format!("room of {caller}")
            });
            world.on(caller, async move |_| {
                joiner
                    .rooms("/")
                    .await
                    .unwrap()
                    .to("b")
                    .join(room())
                    .await
                    .unwrap();
            });
            world.on("c", async move |_| {
                sender
                    .rooms("/")
                    .await
                    .unwrap()
                    .to(room())
                    .broadcast(caller)
                    .await
                    .unwrap();
            });
        }
        world.until("both have arrived", secs(2), |world| {
            received_packets(world, "b") == ["a", "b"]
        });
    });
}
