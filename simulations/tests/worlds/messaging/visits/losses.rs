//! Reconnect windows, kicks and offline events, where they meet a lost or a replaced server.

use std::time::Duration;

use headcount::backup::{Backup, RestoreOptions};
use headcount::roster::{Cause, Guard};
use headcount::{DisconnectReason, Node, Presence as _, Roster};
use headcount_simulations::{Server, ServerResult, Simulation, World, seeds, with_state};

use super::{MAX_MEMORY_BYTES, NODES, fill_memory, serve_until_leave};
use crate::inspect::secs;
use crate::membership::log::{capture_warnings, warnings_with};
use crate::startup::start_without_absent_nodes;
use crate::tasks::{spawn, wait_for_task};

const WINDOW: Duration = Duration::from_secs(20);

/// The events so far: the handler's server, the player, the cause and the metadata.
type Events = Vec<(String, String, Cause, Option<u32>)>;

fn table(node: &Node) -> Roster<u32> {
    node.roster("table")
        .reconnect_window(WINDOW)
        .report_offline()
}

fn cluster(seed: u64) -> Simulation {
    capture_warnings();
    Simulation::new(seed).tick(Duration::from_millis(20))
}

/// Each event takes half a second.
async fn handle_events(server: Server, after: Duration) -> ServerResult {
    server.node().ready().await?;
    let mut events = table(server.node()).offline(after).await?;
    let handle = async {
        while let Some(event) = events.recv().await {
            let seen = (
                server.name().into(),
                event.key().into(),
                event.cause(),
                event.meta(),
            );
            with_state(|all: &mut Events| all.push(seen));
            tokio::time::sleep(Duration::from_millis(500)).await;
            event.ack().await?;
        }
        Ok(())
    };
    serve_until_leave(&server, handle).await
}

fn events() -> Events {
    with_state(|all: &mut Events| all.clone())
}

fn on<T: 'static>(world: &mut World, node: &str, call: impl AsyncFnOnce(Node) -> T + 'static) -> T {
    let task = spawn(world, node, call);
    wait_for_task(world, task)
}

fn log_in(world: &mut World, node: &str, player: &'static str) -> Guard<u32> {
    let guard = on(world, node, async move |it| {
        table(&it).track(player, &7).await
    });
    world.settle();
    guard.unwrap()
}

fn quit(world: &mut World, node: &str, player: &'static str) {
    let guard = log_in(world, node, player);
    on(world, node, async |_| guard.end().await).unwrap();
}

/// Whether each of a player's sessions is away.
fn away(world: &mut World, node: &str, player: &'static str) -> Vec<bool> {
    let sessions = on(world, node, async move |it| table(&it).get(player).await);
    sessions.unwrap().iter().map(|it| it.away).collect()
}

#[test]
fn servers_that_start_during_a_window_keep_its_seat_and_free_it_with_the_others() {
    for seed in seeds(0..2) {
        let simulation =
            cluster(seed).configure(|it| it.data_dir = (seed % 2 == 1).then(|| "data".into()));
        simulation.run(|world| {
            world.start_all();
            let _ann = log_in(world, "n0", "ann");
            world.crash("n0");
            let ends_at = world.now() + WINDOW;
            world.run_for(secs(8));
            world.start("n0");
            for node in ["n1", "n2"] {
                world.leave(node);
                world.start(node);
            }
            world.run_for(ends_at.saturating_sub(world.now() + secs(1)));
            assert_eq!(NODES.map(|it| away(world, it, "ann")), [[true]; 3]);
            world.run_for(secs(2));
            assert_eq!(NODES.map(|it| away(world, it, "ann")), [[false; 0]; 3]);

            // Neither a peer's retained entries nor a file or a log bring the session back.
            for wait in [0, 70, 700] {
                world.run_for(secs(wait));
                world.restart("n1");
                assert_eq!(away(world, "n1", "ann"), [false; 0], "after {wait} s");
            }
        });
    }
}

#[test]
fn a_lone_server_keeps_its_seats_through_its_own_crash_with_a_data_file() {
    let simulation = cluster(0)
        .nodes(1)
        .configure(|it| it.data_dir = Some("data".into()));
    simulation.run(|world| {
        world.start_all();
        let _ann = log_in(world, "n0", "ann");
        world.run_for(secs(2));
        for expected in [&[true][..], &[true], &[]] {
            world.restart("n0");
            assert_eq!(away(world, "n0", "ann"), expected);
            world.run_for(WINDOW / 2 + secs(1));
        }
    });
}

#[test]
fn a_lone_survivor_frees_the_seats_of_the_others_and_a_heal_restores_them() {
    cluster(0).run(|world| {
        world.start_all();
        let _ann = log_in(world, "n0", "ann");
        world.partition(&["n2"], &["n0", "n1"]);
        world.run_for(WINDOW);
        assert_eq!(away(world, "n2", "ann"), [true]);
        world.run_for(secs(5));
        assert_eq!(away(world, "n2", "ann"), [false; 0]);
        world.heal();
        world.settle();
        world.run_for(secs(1));
        assert_eq!(NODES.map(|it| away(world, it, "ann")), [[false]; 3]);
        assert_eq!(
            world.read("n1", async |it| it.exists("headcount:absent:1").await),
            Ok(0)
        );
    });
}

#[test]
fn a_kick_reaches_a_paused_server_and_its_order_expires() {
    cluster(0).tick(Duration::from_millis(50)).run(|world| {
        world.start_all();
        let online = |node: &Node| node.roster::<()>("online");
        let first = on(world, "n0", async move |it| {
            online(&it).track("ann", &()).await
        })
        .unwrap();
        world.settle();
        world.pause("n0");
        world.run_for(secs(8));
        assert_eq!(
            on(world, "n1", async move |it| online(&it).kick("ann").await),
            Ok(0)
        );
        let later = on(world, "n2", async move |it| {
            online(&it).track("ann", &()).await
        })
        .unwrap();
        world.resume("n0");
        assert_eq!(
            on(world, "n0", async move |_| first.ended().await),
            DisconnectReason::Requested
        );
        world.settle();
        let listed = on(world, "n0", async move |it| online(&it).get("ann").await).unwrap();
        assert_eq!(
            listed.iter().map(|it| it.reference).collect::<Vec<_>>(),
            [later.reference()]
        );

        // An order from more than an hour ago, since running that long would take minutes.
        let backdate = async |it: headcount::ClusterPresence| {
            it.hset("headcount:kicks:1", "6:onlineann", "1").await
        };
        assert_eq!(world.on("n1", backdate), Ok(false));
        world.run_for(secs(1));
        let order = async |it: headcount::ClusterPresence| {
            it.hexists("headcount:kicks:1", "6:onlineann").await
        };
        assert_eq!(world.read("n0", order), Ok(false));
    });
}

#[test]
fn a_login_on_a_paused_server_is_replaced_by_a_later_one_that_is_away() {
    cluster(0).run(|world| {
        world.start_all();
        let log_in = async |it: Node| table(&it).exclusive().track("ann", &7).await.unwrap();
        let first = on(world, "n0", log_in);
        world.pause("n0");
        world.run_for(secs(5));
        let later = on(world, "n1", log_in);
        world.on("n1", async |_| drop(later));
        world.resume("n0");
        world.run_for(secs(3));
        assert_eq!(NODES.map(|it| away(world, it, "ann")), [[true]; 3]);
        assert_eq!(
            on(world, "n0", async move |_| first.ended().await),
            DisconnectReason::Replaced
        );
    });
}

#[test]
fn deploys_do_not_postpone_an_event() {
    let after = secs(60);
    cluster(0)
        .tick(Duration::from_millis(50))
        .node(move |it| handle_events(it, after))
        .run(|world| {
            world.start_all();
            quit(world, "n0", "ann");
            let due_at = world.now() + after;
            for _ in 0..2 {
                world.run_for(secs(20));
                for node in NODES {
                    world.leave(node);
                    world.start(node);
                }
            }
            world.run_for(due_at.saturating_sub(world.now() + secs(1)));
            assert_eq!(events(), []);
            world.run_for(secs(2));
            assert_eq!(events().len(), 1);
        });
}

#[test]
fn a_handler_in_a_crash_loop_stops_no_event() {
    cluster(1)
        .node(|it| handle_events(it, secs(10)))
        .run(|world| {
            world.start_all();
            let handler = super::handler(world);
            let healthy = NODES.into_iter().find(|it| *it != handler).unwrap();
            quit(world, healthy, "ann");
            for _ in 0..4 {
                world.crash(handler);
                world.run_for(secs(1));
                world.start(handler);
                world.run_for(secs(5));
            }
            assert!(!events().is_empty());
        });
}

#[test]
fn a_login_and_a_kick_before_the_node_is_ready_take_effect() {
    let simulation = cluster(0).node(async |server| {
        if server.start() > 1 {
            let online = table(server.node()).exclusive();
            let _ann = online.track("ann", &8).await?;
            online.kick("bob").await?;
            std::future::pending::<()>().await;
        }
        Ok(())
    });
    simulation.run(|world| {
        world.start_all();
        let ann = on(world, "n0", async |it| {
            table(&it).exclusive().track("ann", &7).await
        })
        .unwrap();
        let bob = log_in(world, "n0", "bob");
        world.restart("n1");
        let reasons = on(world, "n0", async move |_| {
            (ann.ended().await, bob.ended().await)
        });
        assert_eq!(
            reasons,
            (DisconnectReason::Replaced, DisconnectReason::Requested)
        );
    });
}

#[test]
fn a_login_during_a_leave_fails_or_keeps_its_seat() {
    let online = |node: &Node| {
        node.roster::<()>("online")
            .reconnect_window(WINDOW)
            .exclusive()
    };
    let logging_in = move |server: Server| async move {
        server.shutdown_signal().await;
        let online = online(server.node());
        let log_in = async |player: u64| {
            tokio::time::sleep(Duration::from_millis(5 * player)).await;
            let guard = online.track(player.to_string(), &()).await;
            with_state(|confirmed: &mut Vec<u64>| {
                confirmed.extend(guard.is_ok().then_some(player));
            });
        };
        futures::join!(
            futures::future::join_all((0..40).map(log_in)),
            server.node().clone().leave()
        );
        Ok(())
    };
    for leaver in NODES {
        cluster(0).node(logging_in).run(|world| {
            with_state(Vec::<u64>::clear);
            world.start_all();
            world.leave(leaver);
            let observer = NODES.into_iter().find(|it| *it != leaver).unwrap();
            let listed = on(world, observer, async move |it| online(&it).list().await).unwrap();
            for player in with_state(|confirmed: &mut Vec<u64>| confirmed.clone()) {
                assert!(
                    listed.contains_key(&player.to_string()),
                    "{player} has lost their seat"
                );
            }
        });
    }
}

#[test]
fn a_leave_waits_for_the_event_in_progress() {
    cluster(0)
        .node(|it| handle_events(it, secs(1)))
        .run(|world| {
            world.start_all();
            quit(world, "n0", "ann");
            world.until("the event has begun", secs(5), |_| !events().is_empty());
            world.leave(&events()[0].0);
            world.run_for(secs(15));
            assert_eq!(events().len(), 1);
        });
}

#[test]
fn with_full_memory_a_seat_is_kept_and_its_event_lacks_only_the_metadata() {
    let simulation = cluster(0).configure(|it| it.limits.max_memory_bytes = MAX_MEMORY_BYTES);
    simulation
        .node(|it| handle_events(it, secs(1)))
        .run(|world| {
            world.start_all();
            let ann = log_in(world, "n0", "ann");
            fill_memory(world);
            world.run_for(secs(15));
            world.on("n0", async |_| drop(ann));
            world.run_for(secs(1));
            assert_eq!(away(world, "n1", "ann"), [true]);
            world.run_for(WINDOW + secs(1));
            let reported: Vec<_> = events().into_iter().map(|it| (it.1, it.2, it.3)).collect();
            assert_eq!(reported, [("ann".to_owned(), Cause::Dropped, None)]);
        });
}

#[test]
fn a_restore_brings_back_no_session_and_reports_the_players_of_the_backup() {
    cluster(0).run(|world| {
        world.start_all();
        let (ann, _bob) = (log_in(world, "n0", "ann"), log_in(world, "n1", "bob"));
        world.on("n0", async |_| drop(ann));
        let backup = on(world, "n0", Backup::of_keys);
        for node in NODES {
            world.crash(node);
        }
        world.start_all();
        // The new cluster has a deadline and a mark of its own.
        let cy = log_in(world, "n2", "cy");
        world.on("n2", async |_| drop(cy));
        let reported = on(world, "n1", async move |node| {
            backup
                .restore(&node, &RestoreOptions::default(), |_, _| ())
                .await
                .unwrap();
            assert!(table(&node).list().await.unwrap().keys().eq(["cy"]));
            let mut events = table(&node).offline(secs(1)).await.unwrap();
            let both = [events.recv().await.unwrap(), events.recv().await.unwrap()];
            both.map(|it| (it.key().to_owned(), it.cause()))
        });
        assert!(
            reported.contains(&("ann".into(), Cause::Dropped)),
            "{reported:?}"
        );
        assert!(
            reported.contains(&("bob".into(), Cause::ServerGone)),
            "{reported:?}"
        );
    });
}

#[test]
fn a_stream_with_another_delay_warns_once() {
    cluster(0).run(|world| {
        world.start_all();
        let _streams = [("n0", 1), ("n1", 1), ("n2", 2)].map(|(node, after)| {
            world.run_for(secs(1));
            on(world, node, async move |it| {
                table(&it).offline(secs(after)).await
            })
            .unwrap()
        });
        world.run_for(secs(5));
        assert_eq!(
            warnings_with("with a delay of 1000 ms, so this one, with 2000 ms").len(),
            1
        );
    });
}

#[test]
fn an_outnumbered_node_names_that_as_the_cause_of_missing_events() {
    cluster(0)
        .node(|it| handle_events(it, secs(1)))
        .run(|world| {
            world.start_all();
            let _kept = log_in(world, "n0", "ann");
            world.partition(&["n0"], &["n1", "n2"]);
            world.run_for(secs(48));
            assert_eq!(warnings_with("call `offline`"), [""; 0]);
            assert_eq!(warnings_with("cannot reach most nodes").len(), 1);
        });
}

#[test]
fn an_end_mark_is_kept_while_its_session_s_end_is_still_on_the_way() {
    let simulation = cluster(0).nodes(2).bandwidth("n1", 100_000);
    let simulation = simulation.node(async |server| match server.name() {
        "n0" => handle_events(server, secs(1)).await,
        _ => std::future::pending().await,
    });
    simulation.run(|world| {
        world.start_all();
        world.settle();
        let guard = on(world, "n1", async |node| {
            let table = node.roster::<String>("table").reconnect_window(WINDOW);
            let large = "x".repeat(300_000);
            table.report_offline().track("ann", &large).await.unwrap()
        });
        world.run_for(secs(10));
        // The mark and the session that is away each take three seconds.
        drop(guard);
        world.until("ann is reported", 2 * WINDOW, |_| !events().is_empty());
        assert_eq!(events()[0].2, Cause::Dropped);
    });
}

#[test]
fn a_node_that_restarts_alone_from_its_file_reports_nobody_within_the_grace_period() {
    const GRACE: Duration = Duration::from_mins(1);
    for are_others_lost in [false, true] {
        let simulation = cluster(0).configure(|config| {
            config.data_dir = Some("data".into());
            config.grace = GRACE;
        });
        let simulation = simulation.node(|server| handle_events(server, secs(1)));
        simulation.run(|world| {
            world.start_all();
            let _ann = log_in(world, "n0", "ann");
            world.leave("n2");
            if are_others_lost {
                world.crash("n0");
                world.crash("n1");
            } else {
                world.partition(&["n2"], &["n0", "n1"]);
            }
            start_without_absent_nodes(world, "n2");
            world.run_for(GRACE.saturating_sub(secs(15)));
            assert_eq!(events(), []);
            world.heal();
            world.run_for(GRACE);
            assert_eq!(events().len(), usize::from(are_others_lost));
        });
    }
}

#[test]
fn the_event_is_about_the_lost_session_if_another_has_ended_just_before() {
    let cases = [100, 400, 900]
        .into_iter()
        .flat_map(|ms| [(ms, WINDOW), (ms, Duration::ZERO)]);
    for (seed, (ms, window)) in (0..).zip(cases) {
        let handler = async |server: Server| match server.name() {
            "n0" => handle_events(server, secs(1)).await,
            _ => std::future::pending().await,
        };
        cluster(seed).node(handler).run(move |world| {
            world.start_all();
            let mut track = |node, tab: u32| {
                on(world, node, async move |it| {
                    table(&it)
                        .reconnect_window(window)
                        .track("ann", &tab)
                        .await
                        .unwrap()
                })
            };
            let shop_node = NODES[1 + seed as usize / 2 % 2];
            let (_game, shop) = (track("n1", 1), track(shop_node, 2));
            world.run_for(secs(3));
            on(world, shop_node, async |_| shop.end().await).unwrap();
            world.run_for(Duration::from_millis(ms));
            world.crash("n1");
            world.run_for(window + secs(10));
            let meta = (!window.is_zero()).then_some(1);
            let expected = ("n0".into(), "ann".into(), Cause::ServerGone, meta);
            assert_eq!(
                events(),
                [expected],
                "after {ms} ms, with a window of {window:?}"
            );
        });
    }
}

#[test]
fn kicks_and_later_logins_reach_the_players_of_a_node_whose_clock_was_far_ahead() {
    cluster(1).run(|world| {
        let log_in = |world: &mut World, node, player: &'static str| {
            on(world, node, async move |it| {
                table(&it).exclusive().track(player, &7).await.unwrap()
            })
        };
        world.set_clock("n0", 2 * 3_600_000);
        world.start("n0");
        let while_ahead = ["ann", "bob"].map(|it| log_in(world, "n0", it));
        world.set_clock("n0", 0);
        world.start_all();
        world.run_for(secs(30));
        let afterwards = ["cat", "dan"].map(|it| log_in(world, "n0", it));
        world.run_for(secs(1));

        for player in ["ann", "cat"] {
            on(world, "n1", async move |it| table(&it).kick(player).await).unwrap();
        }
        let later = ["bob", "dan"].map(|it| log_in(world, "n1", it));
        world.run_for(secs(10));
        let reason = |it: &Guard<u32>| futures::FutureExt::now_or_never(it.ended());
        let expected = [DisconnectReason::Requested, DisconnectReason::Replaced].map(Some);
        assert_eq!(while_ahead.each_ref().map(reason), expected);
        assert_eq!(afterwards.each_ref().map(reason), expected);
        assert_eq!(later.each_ref().map(reason), [None, None]);
    });
}
