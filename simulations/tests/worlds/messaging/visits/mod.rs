//! Sessions that are away, and offline events: single scenarios, and random plans in `checker`.

mod checker;
mod crowds;
mod listings;
mod losses;
mod replacements;
mod resumes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headcount::roster::{Guard, OfflineEvent};
use headcount::{Error, Node, Presence as _, Roster};
use headcount_simulations::{Server, ServerResult, Simulation, World, seeds, with_state};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

const MAX_MEMORY_BYTES: usize = 1 << 20;
const NODES: [&str; 3] = ["n0", "n1", "n2"];
const SEATS: usize = 3;
const WINDOW: Duration = Duration::from_secs(6);
const AFTER: Duration = Duration::from_secs(1);

/// The time after which a session is gone whose server has stopped: its removal by another node, or the
/// detection of a crash.
const CLEANUP: Duration = Duration::from_secs(2);

/// A lease, its takeover, and `AFTER`.
const FAILOVER: Duration = Duration::from_secs(14);

/// What the servers have seen.
#[derive(Default)]
struct Seen {
    /// The players that each server's watcher lists.
    lists: BTreeMap<String, BTreeSet<String>>,
    gone: Vec<(Duration, String)>,
    events: Vec<(Duration, String)>,
    /// The scenario acknowledges these, each on its server.
    unanswered: Vec<(String, OfflineEvent)>,
}

/// Writes `ballast` until the nodes are above [`MAX_MEMORY_BYTES`].
fn fill_memory(world: &mut World) {
    let fill = async |it: headcount::ClusterPresence| {
        while it.rpush("ballast", [vec![0_u8; 64 * 1024]]).await.is_ok() {}
    };
    world.on("n0", fill);
}

/// A server continues while its node leaves, as a real one does. It ends when the node has stopped.
async fn serve_until_leave<T>(server: &Server, serve: impl Future<Output = T>) -> T {
    let leave = async {
        server.shutdown_signal().await;
        server.node().clone().leave().await
    };
    futures::join!(serve, leave).0
}

fn seen<T>(access: impl FnOnce(&mut Seen) -> T) -> T {
    with_state(access)
}

fn table(node: &Node) -> Roster<()> {
    node.roster("table")
        .reconnect_window(WINDOW)
        .report_offline()
}

async fn serve(server: Server, acknowledges: bool) -> ServerResult {
    server.node().ready().await?;
    let (table, name) = (table(server.node()), server.name().to_owned());
    let (mut updates, mut events) = (table.watch().await?, table.offline(AFTER).await?);
    seen(|it| it.lists.insert(name.clone(), BTreeSet::new()));
    loop {
        tokio::select! {
            Some(update) = updates.recv() => seen(|it| {
                let list = it.lists.get_mut(&name).unwrap();
                list.extend(update.arrived);
                list.retain(|player| !update.gone.contains(player));
                it.gone.extend(update.gone.into_iter().map(|player| (server.now(), player)));
            }),
            Some(event) = events.recv() => {
                seen(|it| it.events.push((server.now(), event.key().to_owned())));
                if acknowledges {
                    event.ack().await?;
                } else {
                    seen(|it| it.unanswered.push((name.clone(), event)));
                }
            }
            else => return Ok(()),
        }
    }
}

fn cluster(seed: u64, acknowledges: bool) -> Simulation {
    Simulation::of(NODES)
        .seed(seed)
        .tick(Duration::from_millis(10))
        .node(move |server| serve(server, acknowledges))
}

fn sit(
    world: &mut World,
    node: &str,
    player: &str,
    seats: usize,
) -> Result<Option<Guard<()>>, Error> {
    let player = player.to_owned();
    let task = spawn(world, node, async move |node| {
        table(&node).try_track(player, &(), seats).await
    });
    wait_for_task(world, task)
}

fn assert_nothing_is_left(world: &mut World) {
    let keys = [
        "headcount:presence:table",
        "headcount:presence:party",
        "headcount:linger:1",
        "headcount:offline:1:table",
    ];
    for node in world.running() {
        for key in keys {
            assert_eq!(
                world.read(node, async |it| it.hlen(key).await),
                Ok(0),
                "{key} on {node}"
            );
        }
    }
}

/// The point of a visit at which a server crashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Tracked,
    Ended,
    Reported,
    TrackedAgain,
    Acknowledged,
}

fn handler(world: &mut World) -> &'static str {
    let lease = |world: &World| {
        world
            .read("n0", async |it| {
                it.get("headcount:offline-handler:1:table").await
            })
            .unwrap()
    };
    world.until("there is a handler", FAILOVER, |world| {
        lease(world).is_some()
    });
    NODES
        .into_iter()
        .find(|it| lease(world).unwrap().starts_with(it.as_bytes()))
        .unwrap()
}

fn take_event(world: &mut World, player: &str, since: Duration) -> (String, OfflineEvent) {
    let is_reported = |it: &mut Seen| {
        it.events
            .iter()
            .any(|(at, name)| *at >= since && name == player)
    };
    world.until(&format!("{player} is reported"), FAILOVER + CLEANUP, |_| {
        seen(is_reported)
    });
    seen(|it| std::mem::take(&mut it.unanswered).pop().unwrap())
}

fn acknowledge(world: &mut World, (node, event): (String, OfflineEvent)) {
    world.on(&node, async |_| event.ack().await).unwrap();
}

#[test]
fn a_player_is_reported_whenever_their_server_or_the_handler_crashes() {
    use Step::{Acknowledged, Ended, Reported, Tracked, TrackedAgain};

    for seed in seeds(0..2) {
        cluster(seed, false)
            .tick(Duration::from_millis(20))
            .run(|world| {
                let mut dice = SmallRng::seed_from_u64(seed);
                world.start_all();
                for (last, is_one_server) in [Tracked, Ended, Reported, TrackedAgain, Acknowledged]
                    .into_iter()
                    .flat_map(|it| [(it, true), (it, false)])
                {
                    world.settle();
                    let (player, handler) = (format!("{last:?}-{is_one_server}"), handler(world));
                    let server = NODES
                        .into_iter()
                        .find(|it| (*it == handler) == is_one_server)
                        .unwrap();
                    let victim = [server, handler][dice.random_range(0..2)];
                    let mut session = sit(world, server, &player, 99).unwrap();
                    let mut event = None;
                    if last >= Ended {
                        let guard = session.take().unwrap();
                        world.on(server, async |_| guard.end().await).unwrap();
                    }
                    if last >= Reported {
                        event = Some(take_event(world, &player, Duration::ZERO));
                    }
                    if last >= TrackedAgain {
                        session = sit(world, server, &player, 99).unwrap();
                    }
                    if last >= Acknowledged {
                        acknowledge(world, event.take().unwrap());
                    }
                    world.run_for(Duration::from_millis(dice.random_range(100..600)));
                    let crashed_at = world.now();
                    world.crash(victim);
                    if let Some(guard) = session.filter(|_| victim != server) {
                        world.on(server, async |_| guard.end().await).unwrap();
                    }
                    drop(event);
                    let event = take_event(world, &player, crashed_at);
                    acknowledge(world, event);
                    world.start(victim);
                }
                world.run_for(AFTER);
                assert_nothing_is_left(world);
            });
    }
}

#[test]
fn a_heal_shows_no_quitter_and_reports_a_player_again_who_was_reported_too_early() {
    cluster(2, true).run(|world| {
        world.start_all();
        world.settle();
        let [quitter, stayer] =
            ["quitter", "stayer"].map(|it| sit(world, "n0", it, SEATS).unwrap());
        world.settle();
        world.partition(&["n0"], &["n1", "n2"]);
        world.run_for(secs(20));
        let reported = || {
            seen(|it| std::mem::take(&mut it.events))
                .into_iter()
                .map(|it| it.1)
                .collect::<Vec<_>>()
        };
        assert_eq!(reported(), ["quitter", "stayer"]);
        let quit = world.on("n0", async |_| quitter.unwrap().end().await);
        assert_eq!(quit, Ok(()));
        world.heal();
        for _ in 0..500 {
            world.step();
            assert!(seen(|it| !it.lists["n1"].contains("quitter")));
        }
        assert_eq!(reported(), ["quitter"]);
        world.crash("n0");
        drop(stayer);
        world.run_for(FAILOVER);
        assert_eq!(reported(), ["stayer"]);
    });
}

#[test]
fn a_handler_that_answers_nothing_is_replaced() {
    cluster(2, false)
        .tick(Duration::from_millis(50))
        .run(|world| {
            world.start_all();
            let guard = sit(world, "n0", "ann", SEATS).unwrap().unwrap();
            world.on("n0", async |_| guard.end().await).unwrap();
            world.run_for(secs(45));
            let handlers = seen(|it| {
                it.unanswered
                    .iter()
                    .map(|it| it.0.clone())
                    .collect::<BTreeSet<_>>()
            });
            assert_eq!(handlers.len(), 2);
        });
}

#[test]
fn a_wrong_clock_ends_no_window_early() {
    cluster(2, true).run(|world| {
        world.start_all();
        world.set_clock("n1", 600_000);
        world.set_clock("n2", -600_000);
        world.run_for(secs(10));
        for (node, player) in [("n0", "ann"), ("n2", "bob")] {
            let guard = sit(world, node, player, SEATS).unwrap();
            world.on(node, async |_| drop(guard));
        }
        world.run_for(WINDOW.saturating_sub(secs(1)));
        assert_eq!(seen(|it| it.gone.clone()), []);
    });
}

/// Prints how long the events of a crashed server's crowd take, in virtual time.
#[test]
#[ignore = "it tracks 20,000 players"]
fn twenty_thousand_players_of_a_crashed_server_are_reported_in_time() {
    const PLAYERS: usize = 20_000;
    for (is_handler, aim) in [(false, secs(10)), (true, secs(20))] {
        let latency = Duration::from_millis(2);
        let simulation = NODES
            .into_iter()
            .fold(cluster(2, true), |it, node| it.bandwidth(node, 12_500_000));
        simulation.tick(latency).latency(latency..latency).run(|world| {
            world.start_all();
            let handler = handler(world);
            let server = NODES.into_iter().find(|it| (*it == handler) == is_handler).unwrap();
            let crowd = spawn(world, server, async |node| {
                let table = table(&node);
                futures::future::try_join_all((0..PLAYERS).map(|it| table.track(format!("p{it}"), &()))).await
            });
            let _crowd = wait_for_task(world, crowd).unwrap();
            world.settle();
            world.crash(server);
            world.until("the window has ended", CLEANUP + WINDOW, |_| seen(|it| !it.gone.is_empty()));
            let took = world.until("all are reported", aim + AFTER, |_| seen(|it| it.events.len()) == PLAYERS);
            println!("reported {took:?} after the window, with a delay of {AFTER:?}; it was the handler: {is_handler}");
            world.run_for(secs(2));
            assert_eq!(seen(|it| it.events.len()), PLAYERS);
        });
    }
}

#[test]
fn a_number_that_json_would_lose_is_refused() {
    Simulation::new(0).nodes(1).run(|world| {
        world.start_all();
        let refusals = spawn(world, "n0", async |node| {
            let online = node.roster::<f64>("online");
            let guard = online.track("ann", &1.0).await.unwrap();
            [
                online.track("bob", &f64::NAN).await.err(),
                guard.update(&f64::INFINITY).await.err(),
                guard.set_meta(&f64::NAN).err(),
                node.channel::<f64>("x").publish(&f64::NAN).await.err(),
            ]
        });
        for error in wait_for_task(world, refusals) {
            let is_refused = matches!(error, Some(Error::NotSerializable { .. }));
            assert!(is_refused, "{error:?}");
        }
    });
}

#[test]
fn a_warning_shows_marks_without_a_handler() {
    let simulation = Simulation::new(0)
        .nodes(1)
        .tick(Duration::from_millis(100))
        .node(async |server| {
            let online = server.node().roster::<f64>("online").report_offline();
            drop(online.track("ann", &1.0).await?);
            Ok(())
        });
    let exploration = simulation
        .explore()
        .faults([])
        .at_end("the log", |_| panic!());
    let report = exploration
        .try_replay(&exploration.plan(0).to_json())
        .unwrap_err()
        .to_string();
    let warning = "no server handles the offline events";
    assert_eq!(report.matches(warning).count(), 1, "{report}");
}
