//! Admission to a roster with a limit, judged by the guards that callers hold.

use std::time::Duration;

use headcount::HomeRequires::{self, Any, Majority};
use headcount::roster::Guard;
use headcount::{Error, Node};
use headcount_simulations::{Simulation, World, with_state};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{sleep, timeout};

use crate::actors::tally::{spawn, wait_for_task};
use crate::inspect::secs;
use crate::seeds::seeds;

const NODES: [&str; 3] = ["n0", "n1", "n2"];
const SEATS: usize = 6;

fn cluster(seed: u64, requires: HomeRequires) -> Simulation {
    let simulation = Simulation::of(NODES)
        .seed(seed)
        .tick(Duration::from_millis(5));
    simulation.configure(|config| config.home_requires = requires)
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
            let results = futures::future::join_all(players.iter().map(|it| sit(&node, it))).await;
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
fn thirty_callers_never_hold_more_than_six_seats_with_slow_links_and_cancellations() {
    for (seed, requires) in seeds(&[])
        .into_iter()
        .flat_map(|it| [(it, Any), (it, Majority)])
    {
        cluster(seed, requires).run(|world| {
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
            // No cancelled call has left a session or the lock behind.
            world.heal();
            world.run_for(secs(2));
            assert_eq!(count(&rush(world, &NODES)), SEATS);
        });
    }
}

#[test]
fn a_crash_frees_seats_and_a_restarted_node_gives_none_away() {
    for seed in seeds(&[]) {
        cluster(seed, Any).run(|world| {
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
fn a_partition_can_overfill_a_roster_which_then_admits_and_evicts_nobody() {
    // With `majority`, the minority admits nobody, but the seats of its players are given away.
    for (requires, minority_admits) in [(Any, SEATS - 2), (Majority, 0)] {
        cluster(1, requires).run(|world| {
            world.start_all();
            let early = spawn(world, "n0", async |node| {
                [sit(&node, "ann").await, sit(&node, "bob").await].map(|it| it.unwrap().unwrap())
            });
            let _early = wait_for_task(world, early);
            world.partition(&["n0"], &["n1", "n2"]);
            world.run_for(secs(12));
            let (minority, majority) = (rush(world, &["n0"]), rush(world, &["n1", "n2"]));
            assert_eq!(
                (count(&minority), count(&majority)),
                (minority_admits, SEATS)
            );

            world.heal();
            world.settle();
            assert_eq!(count(&rush(world, &NODES)), 0);
            for node in NODES {
                let players = world.node(node).immediate().presence_count("table");
                assert_eq!(players.unwrap().players, 2 + minority_admits + SEATS);
            }
        });
    }
}

#[test]
fn over_a_slow_link_a_seat_is_free_when_its_end_returns() {
    cluster(1, Any).run(|world| {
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
    let simulation = cluster(1, Any).configure(|it| it.limits.subscribe_wait = secs(1) / 20);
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
            let sum = |(frames, bytes), it: &headcount::ClusterStats| {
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
                    futures::future::join_all(calls).await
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
