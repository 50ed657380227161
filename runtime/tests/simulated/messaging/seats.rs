//! Admission to a roster with a limit, judged by the guards that callers hold.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use headcount::presence::TryAgain;
use headcount::roster::Guard;
use headcount::{Error, Node};
use headcount_simulations::{Simulation, World, seeds, with_state};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

pub(super) const NODES: [&str; 3] = ["n0", "n1", "n2"];
const SEATS: usize = 6;

fn cluster(seed: u64) -> Simulation {
    Simulation::of(NODES)
        .seed(seed)
        .tick(Duration::from_millis(5))
}

pub(super) fn leader_and_followers(world: &World) -> [&'static str; 3] {
    let leader = world.node("n0").leader().unwrap();
    let mut names = NODES;
    names.sort_by_key(|it| *it != leader.as_str());
    names
}

async fn sit(node: &Node, player: &str) -> Result<Option<Guard<()>>, Error> {
    node.roster("table").try_track(player, &(), SEATS).await
}

/// Ten callers at once on each of these nodes. Returns each node's guards.
fn rush(world: &mut World, nodes: &[&'static str]) -> Vec<Vec<Guard<()>>> {
    let now = world.now().as_millis();
    let tasks = nodes.iter().map(|&name| {
        spawn(world, name, async move |node| {
            let players: Vec<_> = (0..10).map(|it| format!("{name}-{now}-{it}")).collect();
            let results = join_all(players.iter().map(|it| sit(&node, it))).await;
            let is_expected = |result: &_| matches!(result, Ok(_) | Err(Error::TryAgain(_)));
            assert!(results.iter().all(is_expected), "{results:?}");
            results.into_iter().flatten().flatten().collect()
        })
    });
    let tasks: Vec<_> = tasks.collect();
    tasks
        .into_iter()
        .map(|it| wait_for_task(world, it))
        .collect()
}

fn count(guards: &[Vec<Guard<()>>]) -> usize {
    guards.iter().map(Vec::len).sum()
}

#[derive(Default)]
struct Table {
    /// A player is listed once for each of their guards.
    seated: Vec<u32>,
    most_players: usize,
    admissions: usize,
}

/// Takes seats and leaves them, as one of several tabs of a player. It cancels some of its calls.
async fn come_and_go(node: Node, player: u32, mut random: SmallRng) {
    let mut pause = || Duration::from_millis(random.random_range(0..1500));
    for _ in 0..8 {
        sleep(pause()).await;
        let Ok(Ok(Some(_seat))) = timeout(pause(), sit(&node, &player.to_string())).await else {
            continue;
        };
        with_state(|table: &mut Table| {
            table.seated.push(player);
            let players: std::collections::BTreeSet<_> = table.seated.iter().collect();
            table.most_players = table.most_players.max(players.len());
            table.admissions += 1;
        });
        sleep(4 * pause()).await;
        with_state(|table: &mut Table| {
            let position = table.seated.iter().position(|it| *it == player);
            table.seated.swap_remove(position.unwrap());
        });
    }
}

#[test]
#[ignore = "slow"]
fn thirty_callers_never_hold_more_than_six_seats_with_slow_links_and_cancellations() {
    for seed in seeds(0..4) {
        cluster(seed).run(|world| {
            world.start_all();
            world.run_for(secs(3));
            world.slow_link(
                "n0",
                "n1",
                Duration::from_millis(20)..Duration::from_millis(120),
            );
            world.slow_link(
                "n2",
                "n0",
                Duration::from_millis(5)..Duration::from_millis(40),
            );
            let callers = (0..30_u32).map(|caller| {
                let random = SmallRng::seed_from_u64(seed * 100 + u64::from(caller));
                let play = async move |node| come_and_go(node, caller % 10, random).await;
                spawn(world, NODES[caller as usize % 3], play)
            });
            for caller in callers.collect::<Vec<_>>() {
                wait_for_task(world, caller);
            }
            let table = with_state(|table: &mut Table| std::mem::take(table));
            assert_eq!(table.most_players, SEATS, "seed {seed}");
            assert!(table.admissions > 3 * SEATS, "{}", table.admissions);
            // No cancelled call has left a session or a grant behind.
            world.heal();
            world.run_for(secs(2));
            assert_eq!(count(&rush(world, &NODES)), SEATS);
        });
    }
}

#[test]
fn a_crash_frees_seats_and_a_restarted_node_gives_none_away() {
    for seed in seeds(0..2) {
        cluster(seed).run(|world| {
            world.start_all();
            let _crashed = rush(world, &["n0"]);
            world.crash("n0");
            world.run_for(secs(8));
            let seated = rush(world, &["n1", "n2"]);
            assert_eq!(count(&seated), SEATS);
            // It calls before it has loaded the roster.
            world.boot("n0");
            world.until("it runs", secs(5), |world| world.running().len() == 3);
            assert_eq!(count(&rush(world, &["n0"])), 0);
        });
    }
}

#[test]
fn a_minority_admits_nobody_and_loses_the_seats_that_the_majority_has_given_away() {
    cluster(1).run(|world| {
        world.start_all();
        let early = spawn(world, "n0", async |node| {
            [sit(&node, "ann").await, sit(&node, "bob").await].map(|it| it.unwrap().unwrap())
        });
        let _early = wait_for_task(world, early);
        world.partition(&["n0"], &["n1", "n2"]);
        world.run_for(secs(12));
        let (minority, majority) = (rush(world, &["n0"]), rush(world, &["n1", "n2"]));
        assert_eq!((count(&minority), count(&majority)), (0, SEATS));

        world.heal();
        world.settle();
        assert_eq!(count(&rush(world, &NODES)), 0);
        for node in NODES {
            let players = world.node(node).immediate().presence_count("table");
            assert_eq!(players.unwrap().players, SEATS);
        }
    });
}

#[test]
fn a_seat_is_free_when_its_end_returns_on_a_server_that_has_just_become_ready() {
    let latency = Duration::from_millis(50);
    for seed in seeds(0..2) {
        let simulation = Simulation::new(seed).nodes(2).latency(latency..latency);
        simulation.run(|world| {
            world.start("n0");
            let seat = rush(world, &["n0"]).remove(0).remove(0);
            world.start("n1");
            world.on("n0", async |_| seat.end().await).unwrap();
            let asking = spawn(world, "n1", async |node| {
                node.roster::<()>("table").count().await
            });
            assert_eq!(wait_for_task(world, asking), Ok(0));
        });
    }
}

#[test]
fn over_a_slow_link_a_seat_is_free_when_its_end_returns() {
    cluster(1).run(|world| {
        world.start_all();
        let mut seated = rush(world, &["n0"]).remove(0);
        world.slow_link(
            "n0",
            "n1",
            Duration::from_millis(100)..Duration::from_millis(120),
        );
        world.run_for(secs(1));
        let seat = seated.pop().unwrap();
        let leaving = spawn(world, "n0", async |_| seat.end().await);
        wait_for_task(world, leaving).unwrap();
        assert_eq!(count(&rush(world, &["n1"])), 1);
    });
}

#[test]
fn the_end_of_a_seat_fails_without_a_confirmation() {
    let simulation = cluster(1).configure(|it| it.limits.subscribe_wait = secs(1) / 20);
    simulation.run(|world| {
        world.start_all();
        let mut seated = rush(world, &["n0"]).remove(0);
        world.slow_link("n0", "n1", secs(1) / 10..secs(1) / 8);
        world.run_for(secs(1));
        let seat = seated.pop().unwrap();
        let leaving = spawn(world, "n0", async |_| seat.end().await);
        let (confirmed, wanted) = (1, 2);
        let unconfirmed = Err(Error::NotConfirmed { confirmed, wanted });
        assert_eq!(wait_for_task(world, leaving), unconfirmed);
        world.run_for(secs(1));
        assert_eq!(count(&rush(world, &["n1"])), 1);

        let seat = seated.pop().unwrap();
        drop(world.leave("n0"));
        assert_eq!(
            world.on("n1", async |_| seat.end().await),
            Err(Error::Closed)
        );
    });
}

/// One call for each limit, each for a new player.
fn enter(
    world: &mut World,
    name: &'static str,
    limits: Vec<usize>,
) -> JoinHandle<Result<Vec<Option<Guard<()>>>, Error>> {
    let now = world.now().as_millis();
    spawn(world, name, async move |node| {
        let table = node.roster("table");
        let calls = (limits.into_iter().enumerate())
            .map(|(player, limit)| table.try_track(format!("{name}-{now}-{player}"), &(), limit));
        try_join_all(calls).await
    })
}

fn players(world: &World) -> usize {
    let count = world.node("n1").immediate().presence_count("table");
    count.unwrap().players
}

/// How many round trips a crowd on all nodes takes to enter a room that is one seat too small.
fn round_trips_of_a_crowd(callers_per_node: usize) -> u128 {
    const ONE_WAY: Duration = Duration::from_millis(20);
    let simulation = cluster(1).latency(ONE_WAY..ONE_WAY + Duration::from_millis(1));
    simulation.run(|world| {
        world.start_all();
        // The leader's first admission also acquires its lease.
        drop(rush(world, &NODES));
        world.run_for(secs(1));
        let limit = NODES.len() * callers_per_node - 1;
        let began = world.now();
        let tasks = NODES.map(|node| enter(world, node, vec![limit; callers_per_node]));
        let seats = tasks.map(|it| wait_for_task(world, it).unwrap());
        assert_eq!(seats.iter().flatten().flatten().count(), limit);
        let round_trips = world.now().saturating_sub(began).as_millis() / (2 * ONE_WAY).as_millis();
        println!("{limit} seats in {round_trips} round trips");
        round_trips
    })
}

#[test]
fn a_crowd_of_99_shares_one_round_trip() {
    assert!(round_trips_of_a_crowd(33) <= 1);
}

#[test]
#[ignore = "slow"]
fn twenty_thousand_callers_enter_one_room_at_once() {
    assert!(round_trips_of_a_crowd(6_667) <= 10);
}

#[test]
fn a_crowd_on_one_node_does_not_delay_a_caller_on_another() {
    let latency = Duration::from_millis(20);
    cluster(1).latency(latency..latency).run(|world| {
        world.start_all();
        let [_, first, second] = leader_and_followers(world);
        let tasks = [(first, 2049), (second, 1)]
            .map(|(node, callers)| enter(world, node, vec![2049; callers]));
        let [crowd, single] = tasks.map(|it| wait_for_task(world, it).unwrap());
        assert!(crowd[..2048].iter().all(Option::is_some) && crowd[2048].is_none());
        assert!(single[0].is_some());
    });
}

#[test]
fn a_caller_that_is_not_polled_holds_only_its_seat_until_it_is_dropped() {
    cluster(1).run(|world| {
        world.start_all();
        drop(rush(world, &NODES));
        for (name, polled_ms) in NODES
            .into_iter()
            .flat_map(|it| [(it, 0), (it, 5), (it, 15)])
        {
            world.run_for(secs(1) / 4);
            assert_eq!(players(world), 0);
            let stalling = spawn(world, name, async move |node| {
                let mut call = Box::pin(async move { sit(&node, "slow").await });
                let result = timeout(Duration::from_millis(polled_ms), &mut call).await;
                (call, result)
            });
            let _stalled = wait_for_task(world, stalling);
            world.run_for(secs(1) / 4);
            let began = world.now();
            assert_eq!(count(&rush(world, &NODES)), SEATS - 1);
            assert!(world.now() < began + secs(1));
        }
    });
}

#[test]
fn calls_that_wait_for_the_leader_are_refused_cancelled_timed_out_or_closed_and_take_no_seat() {
    let simulation = cluster(1).configure(|it| it.limits.home_wait = secs(1));
    simulation.run(|world| {
        world.start_all();
        let [leader, node, other] = leader_and_followers(world);
        let tracking = spawn(world, node, async |node| {
            node.roster("table").track("ann", &()).await
        });
        let _ann = wait_for_task(world, tracking).unwrap();
        world.pause(leader);
        let late = enter(world, node, vec![2]);
        world.run_for(secs(1) / 2);
        // Each request has a `home_wait` of its own.
        let [refused, cancelled, patient] = [1, 2, 2].map(|limit| {
            world.run_for(secs(1) / 20);
            enter(world, node, vec![limit])
        });
        cancelled.abort();
        let error = wait_for_task(world, late).unwrap_err();
        assert_eq!(error, Error::TryAgain(TryAgain::SeatNotDecided));
        assert!(error.to_string().contains("seat"), "{error}");
        world.resume(leader);
        assert!(wait_for_task(world, refused).unwrap()[0].is_none());
        let seat = wait_for_task(world, patient).unwrap();
        world.run_for(secs(1) / 4);
        assert!(seat[0].is_some() && players(world) == 2);

        world.pause(leader);
        let crashing = world.node(node);
        let closed = spawn(world, other, async move |_| sit(&crashing, "bob").await);
        world.run_for(secs(1) / 4);
        world.crash(node);
        assert_eq!(wait_for_task(world, closed).unwrap_err(), Error::Closed);
    });
}

#[test]
#[ignore = "it admits 20,000 players"]
fn twenty_thousand_players_are_seated_over_links_of_2_ms_and_100_mbit() {
    const TABLES: usize = 3_334;
    /// Eight callers come to each of these at once: 1,600 admissions.
    const TABLES_AT_ONCE: usize = 200;
    let latency = Duration::from_millis(1);
    let mut simulation = Simulation::of(NODES)
        .tick(latency)
        .latency(latency..2 * latency);
    for node in NODES {
        simulation = simulation.bandwidth(node, 12_500_000);
    }
    simulation.run(|world| {
        world.start_all();
        world.run_for(secs(3));
        let traffic = |world: &World| {
            let stats = NODES.map(|node| world.node(node).stats().cluster);
            let sum = |(frames, bytes), it: &headcount::node::ClusterStats| {
                (frames + it.frames_out, bytes + it.bytes_out)
            };
            stats.iter().fold((0, 0), sum)
        };
        let (began, before, mut seats) = (world.now(), traffic(world), Vec::new());
        for first in (0..TABLES).step_by(TABLES_AT_ONCE) {
            let tasks = [0, 1, 2].map(|index| {
                spawn(world, NODES[index], async move |node| {
                    let tables = first..TABLES.min(first + TABLES_AT_ONCE);
                    let callers =
                        tables.flat_map(|table| (index..8).step_by(3).map(move |it| (table, it)));
                    let calls = callers.map(async |(table, player)| {
                        let table = node.roster(format!("table:{table}"));
                        table
                            .try_track(player.to_string(), &(), SEATS)
                            .await
                            .unwrap()
                    });
                    join_all(calls).await
                })
            });
            for task in tasks {
                seats.extend(wait_for_task(world, task).into_iter().flatten());
            }
        }
        assert_eq!(seats.len(), TABLES * SEATS);
        let (after, players) = (traffic(world), seats.len() as u64);
        println!(
            "{:?} for each rush; {} frames and {} bytes for each seated player",
            world.now().saturating_sub(began) / TABLES.div_ceil(TABLES_AT_ONCE) as u32,
            (after.0 - before.0) / players,
            (after.1 - before.1) / players,
        );
    });
}
