//! Rooms beside a sick node, `c`: calls for other nodes' sockets do not wait for it, those for its own
//! never succeed without it, and a join that skips it causes a gap.

use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join;
use headcount::config::Limits;
use headcount::{Rooms, RoomsError, SocketEvent};
use headcount_simulations::{Simulation, World, seeds};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use super::room_outages::{connect, received};
use crate::inspect::secs;

type Fault = (&'static str, fn(&mut World));

const PAUSE: Fault = ("pause", |world| world.pause("c"));
const PARTITION: Fault = ("partition", |world| world.partition(&["c"], &["a", "b"]));
const LAG: Fault = ("lag", |world| delay_links(world, 700));

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn delay_links(world: &mut World, delay_ms: u64) {
    for (from, to) in [("a", "c"), ("c", "a"), ("b", "c"), ("c", "b")] {
        world.slow_link(from, to, millis(delay_ms)..millis(delay_ms + 1));
    }
}

fn run(scenario: impl Fn(&mut World, &[Rooms; 3]) + Sync) {
    run_with(|simulation| simulation, scenario);
}

fn run_with(
    configure: impl Fn(Simulation) -> Simulation,
    scenario: impl Fn(&mut World, &[Rooms; 3]) + Sync,
) {
    for seed in seeds(0..2) {
        configure(Simulation::of(["a", "b", "c"]).seed(seed)).run(|world| {
            world.start_all();
            world.settle();
            let rooms = ["a", "b", "c"].map(|name| {
                let node = world.node(name);
                world.on(name, async move |_| node.rooms("/").await.unwrap())
            });
            scenario(world, &rooms);
        });
    }
}

/// Makes a call on `a`, and returns its result and duration.
fn timed<T: 'static>(world: &mut World, call: impl Future<Output = T> + 'static) -> (T, Duration) {
    world.on("a", async move |_| {
        let began = Instant::now();
        (call.await, began.elapsed())
    })
}

#[test]
fn calls_for_a_healthy_nodes_sockets_do_not_wait_for_a_sick_node() {
    for (fault, begin) in [PAUSE, PARTITION, LAG] {
        run(|world, [a, b, c]| {
            let bystander = connect(world, "c", c, "bystander");
            world.on("c", async move |_| {
                drop(spawn_local(async move {
                    for n in 0..1000 {
                        bystander.set_data(n.to_string()).await.unwrap();
                        sleep(millis(50)).await;
                    }
                }));
            });
            begin(world);
            for round in 0..10 {
                let b = b.clone();
                #[allow(clippy::async_yields_async)] // the task ends only after the kick
                let player = world.on("b", async move |_| {
                    let mut socket = b.connect(format!("tab-{round}"), "").await.unwrap();
                    socket.join("user").await.unwrap();
                    spawn_local(async move {
                        while let Some(event) = socket.recv().await {
                            if let SocketEvent::Packet(packet) = event {
                                packet.reply("here");
                            }
                        }
                    })
                });
                world.run_for(millis(100));
                let node = world.node("a");
                let open = async move { node.rooms("/new").await.map(drop) };
                let ask = a.to("user").ask("there?", secs(5));
                let ask = async move {
                    let mut acks = ask.await?;
                    assert_eq!(acks.by_ref().count().await, 1);
                    assert_eq!(acks.missing().count(), 0);
                    Ok(())
                };
                let calls = [
                    timed(world, open),
                    timed(world, a.to("user").join("red")),
                    timed(world, ask),
                    timed(world, a.to("red").leave("red")),
                    timed(world, a.to("user").disconnect()),
                ];
                let bound = millis(if round == 0 { 600 } else { 150 });
                assert!(
                    calls
                        .iter()
                        .all(|(result, took)| result.is_ok() && *took <= bound),
                    "{fault}, round {round}: {calls:?}"
                );
                world.run_for(millis(700));
                assert!(player.is_finished(), "{fault}, round {round}");
            }
        });
    }
}

#[test]
fn kicking_a_sick_nodes_player_fails_however_long_the_outage_lasts() {
    for (fault, begin) in [PAUSE, PARTITION] {
        run(|world, [a, _, c]| {
            let _player = connect(world, "c", c, "player");
            begin(world);
            for _ in 0..3 {
                for selection in [a.to("guild"), a.to("player"), a.all()] {
                    let (result, _) = timed(world, selection.disconnect());
                    let has_failed = matches!(result, Err(RoomsError::NotAll { .. }));
                    assert!(has_failed, "{fault} at {:?}: {result:?}", world.now());
                }
                world.run_for(secs(15));
            }
        });
    }
}

#[test]
fn a_kick_waits_for_a_lagging_node_that_has_the_player() {
    run(|world, [a, _, c]| {
        let player = connect(world, "c", c, "player");
        let _local = connect(world, "a", a, "local");
        LAG.1(world);
        timed(world, a.to("local").join("red")).0.unwrap();
        timed(world, a.to("guild").disconnect()).0.unwrap();
        assert!(player.disconnect_reason().is_some());
    });
}

#[test]
fn a_kick_reaches_a_socket_that_a_sick_node_has_not_listed_yet() {
    for (fault, begin) in [PARTITION, LAG] {
        run(|world, [a, _, c]| {
            let player = connect(world, "c", c, "player");
            let _local = connect(world, "a", a, "local");
            begin(world);
            world.run_for(secs(8));
            timed(world, a.to("local").join("red")).0.unwrap();
            let joining = player.join("banned");
            world.on("c", async move |_| joining.await.unwrap());
            timed(world, a.to("banned").disconnect()).0.unwrap();
            world.heal();
            world.run_for(secs(10));
            assert!(player.disconnect_reason().is_some(), "{fault}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_sockets_of_a_crashed_node_fail_no_kick() {
    run(|world, [a, _, c]| {
        let _player = connect(world, "c", c, "player");
        world.crash("c");
        for _ in 0..2 {
            world.run_for(secs(2));
            timed(world, a.to("guild").disconnect()).0.unwrap();
            world.run_for(secs(60));
        }
    });
}

#[test]
fn a_raised_subscribe_wait_or_being_cut_off_makes_a_kick_wait_for_all_nodes() {
    let default = Limits::default().subscribe_wait;
    for (wait, cut_off) in [(default + millis(1), &["c"][..]), (default, &["b", "c"])] {
        run_with(
            |it| it.configure(move |config| config.limits.subscribe_wait = wait),
            |world, [a, ..]| {
                world.partition(&["a"], cut_off);
                world.run_for(secs(8));
                let (result, _) = timed(world, a.to("unknown").disconnect());
                assert!(
                    matches!(result, Err(RoomsError::NotAll { .. })),
                    "{result:?}"
                );
            },
        );
    }
}

#[test]
fn the_packets_that_a_skipped_node_has_not_sent_are_followed_by_a_gap() {
    for (fault, begin) in [PARTITION, LAG] {
        run(|world, [a, b, c]| {
            let players = [
                connect(world, "a", a, "here"),
                connect(world, "b", b, "there"),
            ];
            let mut bystander = connect(world, "b", b, "bystander");
            begin(world);
            timed(world, a.to(["here", "there"]).join("red")).0.unwrap();
            let players = players.map(|mut player| {
                assert_eq!(received(&mut player), [""; 0], "{fault}");
                player
            });
            let broadcast = c.to("red").broadcast("lost");
            world.on("c", async move |_| broadcast.await.unwrap());
            world.run_for(secs(8));
            world.heal();
            world.run_for(secs(10));
            for mut player in players {
                assert_eq!(received(&mut player), ["gap"], "{fault}");
            }
            assert_eq!(received(&mut bystander), [""; 0], "{fault}");
        });
    }
}

#[test]
fn a_join_does_not_skip_a_distant_node() {
    run(|world, [a, b, c]| {
        let mut player = connect(world, "b", b, "player");
        delay_links(world, 80);
        let rooms: Vec<String> = (0..40).map(|n| n.to_string()).collect();
        for room in &rooms {
            timed(world, a.to("player").join(room.clone())).0.unwrap();
            let broadcast = c.to(room.clone()).broadcast(room.clone());
            world.on("c", async move |_| broadcast.await.unwrap());
        }
        world.run_for(secs(2));
        assert_eq!(received(&mut player), rooms);
    });
}

#[test]
fn joins_during_a_rolling_deploy_cause_no_gap() {
    run(|world, [a, ..]| {
        let mut player = connect(world, "a", a, "player");
        let a = a.clone();
        let joins = async move {
            for n in 0..5000 {
                let joining = a.to("player").join(n.to_string());
                join(joining, sleep(millis(10))).await.0.unwrap();
            }
        };
        world.on("a", async move |_| drop(spawn_local(joins)));
        for name in ["b", "c"] {
            world.leave(name);
            world.start(name);
            world.run_for(secs(2));
        }
        assert!(player.rooms().len() > 100);
        assert_eq!(received(&mut player), [""; 0]);
    });
}
