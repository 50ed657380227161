//! The delivery promise for rooms: short outages delay packets and operations, longer ones leave a
//! gap, and a late operation does not undo a newer one.

use std::time::Duration;

use headcount::rooms::Socket;
use headcount::{Presence as _, Rooms, RoomsError, SocketEvent};
use headcount_simulations::{Simulation, World, seeds};
use tokio::task::spawn_local;

use crate::inspect::secs;

/// What happens to the node `c`, which has the player.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Pause,
    Partition,
}

impl Fault {
    fn begin(self, world: &mut World) {
        match self {
            Self::Pause => world.pause("c"),
            Self::Partition => world.partition(&["c"], &["a", "b"]),
        }
    }

    fn end(self, world: &mut World) {
        match self {
            Self::Pause => world.resume("c"),
            Self::Partition => world.heal(),
        }
        world.run_for(secs(10));
    }
}

/// Runs a scenario for each fault, with the rooms of the nodes `a`, `b` and `c`.
fn for_each_fault(scenario: impl Fn(&mut World, Fault, &[Rooms; 3]) + Sync) {
    for seed in seeds(0..2) {
        for fault in [Fault::Pause, Fault::Partition] {
            Simulation::of(["a", "b", "c"]).seed(seed).run(|world| {
                // Stamps must not depend on the machines' clocks.
                world.set_clock("a", 20_000);
                world.start_all();
                world.settle();
                let rooms = ["a", "b", "c"].map(|name| {
                    let node = world.node(name);
                    world.on(name, async move |_| node.rooms("/").await.unwrap())
                });
                scenario(world, fault, &rooms);
            });
        }
    }
}

pub(super) fn connect(world: &mut World, node: &str, rooms: &Rooms, id: &'static str) -> Socket {
    let rooms = rooms.clone();
    let socket = world.on(node, async move |_| {
        let socket = rooms.connect(id, "").await.unwrap();
        socket.join(["guild", "old"]).await.unwrap();
        socket
    });
    world.run_for(secs(1));
    socket
}

/// Starts a call on a node, and does not wait for it.
fn start<T: 'static>(world: &mut World, node: &str, call: impl Future<Output = T> + 'static) {
    world.on(node, async move |_| drop(spawn_local(call)));
}

/// Broadcasts from `a` four times a second, and returns the packets.
fn broadcast_for(world: &mut World, rooms: &Rooms, span: Duration) -> Vec<String> {
    let (end, mut sent) = (world.now() + span, Vec::new());
    while world.now() < end {
        sent.push(format!("{:?}", world.now()));
        let broadcast = rooms.to("guild").broadcast(sent[sent.len() - 1].clone());
        world.on("a", async move |_| broadcast.await.unwrap());
        world.run_for(secs(1) / 4);
    }
    sent
}

pub(super) fn received(socket: &mut Socket) -> Vec<String> {
    let text = |event| match event {
        SocketEvent::Packet(packet) => String::from_utf8(packet.payload.to_vec()).unwrap(),
        _ => "gap".to_owned(),
    };
    std::iter::from_fn(|| socket.try_recv().ok())
        .map(text)
        .collect()
}

#[test]
fn packets_arrive_once_and_in_order_after_a_short_outage() {
    for_each_fault(|world, fault, [a, _, c]| {
        let mut player = connect(world, "c", c, "player");
        for seconds in [1, 8, 25] {
            fault.begin(world);
            let sent = broadcast_for(world, a, secs(seconds));
            fault.end(world);
            assert_eq!(received(&mut player), sent, "{fault:?} for {seconds} s");
        }
    });
}

#[test]
fn a_socket_that_joins_during_a_partition_gets_the_packets_and_a_gap() {
    for_each_fault(|world, fault, [a, _, c]| {
        if matches!(fault, Fault::Partition) {
            fault.begin(world);
            world.run_for(secs(8));
            let mut player = connect(world, "c", c, "player");
            let mut sent = broadcast_for(world, a, secs(2));
            world.heal();
            sent.extend(broadcast_for(world, a, secs(10)));
            let (gaps, packets): (Vec<_>, Vec<_>) =
                (received(&mut player).into_iter()).partition(|event| event == "gap");
            assert_eq!(packets, sent);
            // What it loaded after joining lacks the other side's writes.
            assert!(!gaps.is_empty());
        }
    });
}

#[test]
fn packets_that_a_long_outage_has_lost_leave_a_gap_before_the_next() {
    for_each_fault(|world, fault, [a, _, c]| {
        let mut player = connect(world, "c", c, "player");
        fault.begin(world);
        world.run_for(secs(55));
        received(&mut player);
        broadcast_for(world, a, secs(1));
        fault.end(world);
        let sent = broadcast_for(world, a, secs(1));
        let mut events = received(&mut player);
        events.dedup();
        assert_eq!(events, [vec!["gap".to_owned()], sent].concat(), "{fault:?}");
    });
}

#[test]
fn the_later_of_a_join_and_a_leave_wins_whichever_arrives_first() {
    for_each_fault(|world, fault, [a, b, c]| {
        let player = connect(world, "c", c, "player");
        fault.begin(world);
        start(world, "a", a.to("player").join(["red", "green"]));
        start(world, "b", b.to("player").join(["blue", "yellow"]));
        start(world, "a", a.to("player").leave("old"));
        start(world, "b", b.to("player").leave("guild"));
        world.run_for(secs(1));
        start(world, "b", b.to("player").leave("red"));
        start(world, "a", a.to("player").leave("blue"));
        // These select nobody when they are sent.
        start(world, "b", b.to("green").leave("green"));
        start(world, "a", a.to("yellow").leave("yellow"));
        start(world, "b", b.to("player").join("old"));
        start(world, "a", a.to("player").join("guild"));
        world.run_for(secs(7));
        fault.end(world);
        assert_eq!(player.rooms(), ["guild", "old"], "{fault:?}");
    });
}

#[test]
fn a_late_disconnect_spares_a_socket_that_has_connected_since() {
    for_each_fault(|world, fault, [a, _, c]| {
        let old = connect(world, "c", c, "old session");
        fault.begin(world);
        world.run_for(secs(8));
        let disconnect = a.to("guild").disconnect();
        let result = world.on("a", async move |_| disconnect.await);
        assert!(
            matches!(result, Err(RoomsError::NotAll { .. })),
            "{result:?}"
        );
        if matches!(fault, Fault::Pause) {
            world.resume("c");
        }
        let new = connect(world, "c", c, "new session");
        world.heal();
        world.run_for(secs(10));
        assert!(old.disconnect_reason().is_some(), "{fault:?}");
        assert_eq!(new.disconnect_reason(), None, "{fault:?}");
    });
}

#[test]
fn an_ask_waits_for_a_stalled_node_unless_its_sockets_are_elsewhere() {
    for_each_fault(|world, fault, [a, b, c]| {
        let mut player = connect(world, "c", c, "player");
        let _healthy = connect(world, "b", b, "healthy");
        fault.begin(world);
        world.run_for(secs(8));
        let (began, join) = (world.now(), a.to("healthy").join("red"));
        world.on("a", async move |_| join.await.unwrap());
        assert!(world.now() < began + secs(1), "{fault:?}");

        let ask = a.to("player").ask("gift", secs(30));
        let mut acks = world.on("a", async move |_| ask.await.unwrap());
        world.run_for(secs(2));
        fault.end(world);
        let Ok(SocketEvent::Packet(packet)) = player.try_recv() else {
            panic!("no packet after {fault:?}");
        };
        world.on("c", async move |_| packet.reply("thanks"));
        let replies = world.on("a", async move |_| {
            let replies = [acks.recv().await, acks.recv().await];
            (replies, acks.missing().count())
        });
        assert_eq!(
            replies,
            ([Some(("player".into(), "thanks".into())), None], 0)
        );
    });
}

#[test]
fn a_rolling_deploy_causes_no_gap() {
    for seed in seeds(0..2) {
        Simulation::of(["a", "b", "c"]).seed(seed).run(|world| {
            world.start_all();
            world.settle();
            let node = world.node("c");
            let rooms = world.on("c", async move |_| node.rooms("/").await.unwrap());
            let mut player = connect(world, "c", &rooms, "player");
            for name in ["a", "b", "a", "b"] {
                // Each leader writes under an origin that ends with its term.
                world.on("c", async |it| it.atomic().incr("n").await.unwrap());
                world.leave(name);
                world.start(name);
                world.run_for(secs(3));
            }
            assert_eq!(received(&mut player), [""; 0]);
        });
    }
}
