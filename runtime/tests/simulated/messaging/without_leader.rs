//! The side of a partition that has no leader: what continues there, what fails at once, and what
//! catches up at the heal.

use std::collections::BTreeSet;
use std::time::Duration;

use headcount::roster::Guard;
use headcount::{
    DisconnectReason, Error, HistoryEvent, Node, Presence as _, Roster, SocketEvent, Watching as _,
};
use headcount_simulations::{Server, ServerResult, Simulation, World, seeds, with_state};
use tokio::time::timeout;

use crate::inspect::{drain_messages, members, secs, set, value};
use crate::tasks::{spawn, wait_for_task};

const TICK: Duration = Duration::from_millis(10);

/// Shorter than any wait for a leader.
const PROMPT: Duration = Duration::from_secs(1);

/// How long a player is absent before their offline event.
const AFTER: Duration = Duration::from_secs(2);

/// Makes calls on a node, and checks that they complete promptly.
fn on<T: 'static>(
    world: &mut World,
    node: &str,
    calls: impl AsyncFnOnce(Node) -> T + 'static,
) -> T {
    let task = spawn(world, node, async |node| timeout(PROMPT, calls(node)).await);
    wait_for_task(world, task).expect("the calls wait for nothing")
}

/// Cuts `n0` and `n1` off from three other nodes, and waits until they have noticed.
fn cut_off_two(world: &mut World) {
    world.partition(&["n0", "n1"], &["n2", "n3", "n4"]);
    world.run_for(secs(6));
    for name in ["n0", "n1"] {
        let counted = on(world, name, async |node| {
            node.presence().atomic().incr("n").await
        });
        assert!(matches!(counted, Err(Error::TryAgain(_))), "{counted:?}");
    }
}

fn on_five_nodes(scenario: impl Fn(&mut World) + Sync) {
    for seed in seeds(0..1) {
        Simulation::new(seed).nodes(5).tick(TICK).run(|world| {
            world.start_all();
            world.settle();
            world.run_for(secs(2));
            scenario(world);
        });
    }
}

#[test]
fn logins_reconnects_and_kicks_continue() {
    let online = |node: &Node| {
        node.roster::<()>("online")
            .exclusive()
            .reconnect_window(secs(3))
    };
    let log_in = move |world: &mut World, node: &str, player: &'static str| {
        on(world, node, async move |it| {
            online(&it).track(player, &()).await
        })
        .unwrap()
    };
    let listed = move |world: &mut World, node: &str| -> BTreeSet<String> {
        let players = on(world, node, async move |it| online(&it).list().await);
        players.unwrap().into_keys().collect()
    };
    on_five_nodes(|world| {
        cut_off_two(world);
        let first = log_in(world, "n0", "ann");
        let second = log_in(world, "n1", "ann");
        let reason = on(world, "n0", async move |_| first.ended().await);
        assert_eq!(reason, DisconnectReason::Replaced);

        let dropped = (second, log_in(world, "n1", "bob"));
        world.on("n1", async |_| drop(dropped));
        let _returned = log_in(world, "n0", "ann");
        let _kicked = log_in(world, "n1", "cy");
        world.run_for(secs(1));
        assert_eq!(listed(world, "n0"), set(&["ann", "bob", "cy"]));
        assert_eq!(
            on(world, "n0", async move |it| online(&it).kick("cy").await),
            Ok(1)
        );
        world.run_for(secs(4));
        assert_eq!(listed(world, "n1"), set(&["ann"]));

        world.heal();
        world.settle();
        world.run_for(secs(1));
        assert_eq!(listed(world, "n4"), set(&["ann"]));
    });
}

#[test]
fn merged_data_its_expiry_and_topics_continue() {
    on_five_nodes(|world| {
        cut_off_two(world);
        let (mut news, mut changes) = on(world, "n1", async |node| {
            let presence = node.presence();
            (
                presence.subscribe("news").await.unwrap(),
                presence.watch("lobby").await.unwrap(),
            )
        });
        for name in ["n0", "n4"] {
            on(world, name, async move |node| {
                let presence = node.presence();
                presence.sadd("lobby", name).await.unwrap();
                presence.incr("games").await.unwrap();
                presence
                    .setex(format!("code:{name}"), "1", 2)
                    .await
                    .unwrap();
                presence.publish("news", name).await.unwrap();
            });
        }
        world.run_for(secs(1));
        assert_eq!(drain_messages(&mut news), ["n0"]);
        assert!(changes.try_recv().is_ok());
        assert_eq!(value(world, "n1", "code:n0").as_deref(), Some("1"));
        world.run_for(secs(2));
        assert_eq!(value(world, "n1", "code:n0"), None);

        world.heal();
        world.settle();
        assert_eq!(members(world, "n1", "lobby"), set(&["n0", "n4"]));
        assert_eq!(value(world, "n2", "games").as_deref(), Some("2"));
    });
}

#[test]
fn sockets_connect_join_and_receive_broadcasts() {
    on_five_nodes(|world| {
        cut_off_two(world);
        let sender = on(world, "n0", async |node| node.rooms("/").await.unwrap());
        let mut socket = on(world, "n1", async |node| {
            let rooms = node.rooms("/").await.unwrap();
            let socket = rooms.connect("ann", "").await.unwrap();
            socket.join(["guild"]).await.unwrap();
            socket
        });
        world.run_for(secs(1));
        on(world, "n0", async move |_| {
            sender.to("ann").join("raid").await.unwrap();
            sender.to("guild").broadcast("hello").await.unwrap();
        });
        world.run_for(secs(1));
        assert!(socket.rooms().iter().any(|room| room == "raid"));
        let packets = std::iter::from_fn(|| socket.try_recv().ok());
        assert_eq!(
            packets
                .filter(|it| matches!(it, SocketEvent::Packet(_)))
                .count(),
            1
        );
    });
}

#[test]
fn a_history_refuses_messages_and_its_subscriber_catches_up_without_a_gap() {
    let publish = |world: &mut World, node: &str, text: &'static str| {
        on(world, node, async move |it| {
            it.presence().history("chat").publish(text).await
        })
    };
    on_five_nodes(|world| {
        publish(world, "n0", "before").unwrap();
        cut_off_two(world);
        let refused = publish(world, "n0", "refused");
        assert!(matches!(refused, Err(Error::TryAgain(_))), "{refused:?}");
        let mut chat = on(world, "n1", async |node| {
            node.presence()
                .history("chat")
                .subscribe(None)
                .await
                .unwrap()
        });
        publish(world, "n2", "during").unwrap();
        world.heal();
        world.settle();
        publish(world, "n0", "after").unwrap();
        on(world, "n1", async move |_| {
            for expected in ["before", "during", "after"] {
                let event = chat.recv().await;
                let is_expected =
                    matches!(&event, Some(HistoryEvent::Message(it)) if it.payload == expected);
                assert!(is_expected, "{event:?} instead of {expected}");
            }
        });
    });
}

fn table(node: &Node) -> Roster<()> {
    node.roster("table").report_offline()
}

/// Records each offline event with its server. `n1` starts first, so that it is the handler.
async fn handle_events(server: Server) -> ServerResult {
    server.node().ready().await?;
    if server.name() != "n1" {
        tokio::time::sleep(secs(8)).await;
    }
    let mut events = table(server.node()).offline(AFTER).await?;
    while let Some(event) = events.recv().await {
        let seen = format!("{} on {}", event.key(), server.name());
        with_state(|all: &mut Vec<String>| all.push(seen));
        event.ack().await?;
    }
    Ok(())
}

fn take_events() -> Vec<String> {
    with_state(std::mem::take)
}

fn sit(world: &mut World, node: &str, player: &'static str) -> Guard<()> {
    on(world, node, async move |it| {
        table(&it).track(player, &()).await
    })
    .unwrap()
}

fn visit(world: &mut World, node: &str, player: &'static str) {
    let guard = sit(world, node, player);
    on(world, node, async |_| guard.end().await).unwrap();
}

/// Of two nodes, the handler is on a side that is not outnumbered.
#[test]
fn a_handler_that_is_cut_off_handles_no_event_and_each_is_handled_once() {
    for (seed, others) in seeds(0..1).flat_map(|it| [(it, &["n0"][..]), (it, &["n0", "n2"])]) {
        let simulation = Simulation::new(seed).nodes(others.len() + 1).tick(TICK);
        simulation.node(handle_events).run(|world| {
            take_events();
            world.start_all();
            world.run_for(secs(10));
            let leader = world.node("n0").leader().unwrap();
            assert_ne!(leader.whole(), "n1");
            visit(world, "n0", "ann");
            world.run_for(AFTER + secs(1));
            assert_eq!(take_events(), ["ann on n1"]);

            // His event is due before the handler notices the partition.
            visit(world, "n0", "bob");
            let _stays = sit(world, "n0", "cy");
            world.run_for(AFTER / 2);
            world.partition(&["n1"], others);
            world.run_for(secs(6));
            visit(world, "n1", "dan");
            world.run_for(secs(10));
            world.heal();
            world.run_for(secs(10));
            let events = take_events();
            let players: Vec<_> = events.iter().map(|it| &it[..3]).collect();
            assert_eq!(players, ["bob", "dan"], "{events:?}");
            assert!(!events[0].ends_with("n1"), "{events:?}");
        });
    }
}
