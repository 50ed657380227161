//! What seats cost in round trips, operations, disk writes and work, and at rest.

use std::ops::Range;
use std::time::Duration;

use futures::future::join_all;
use headcount_simulations::{Simulation, World};
use tokio::time::Instant;

use super::seats::{NODES, leader_and_followers};
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

const ROUND_TRIP: Duration = Duration::from_millis(40);

/// Longer than the leader renews an unused lease.
const IDLE: Duration = Duration::from_secs(7);

fn cluster() -> Simulation {
    let latency = ROUND_TRIP / 2;
    Simulation::of(NODES)
        .tick(latency / 10)
        .latency(latency..latency + Duration::from_millis(1))
}

/// Runs a scenario after each node has given a seat.
fn run<T: Send>(simulation: Simulation, scenario: impl FnOnce(&mut World) -> T + Send) -> T {
    simulation.run(|world| {
        world.start_all();
        world.run_for(secs(3));
        for node in NODES {
            visit(world, node, 0..1);
        }
        scenario(world)
    })
}

/// Takes a seat at each of these tables at once, and leaves it. Returns the most round trips that one
/// took.
fn visit(world: &mut World, name: &'static str, tables: Range<u32>) -> u128 {
    let visits = spawn(world, name, async move |node| {
        let sit = async |table| {
            let (began, table) = (Instant::now(), node.roster(format!("table:{table}")));
            let _seat = table.try_track(name, &(), 6).await.unwrap().unwrap();
            began.elapsed()
        };
        join_all(tables.map(sit)).await
    });
    let slowest = wait_for_task(world, visits).into_iter().max().unwrap();
    slowest.as_millis() / ROUND_TRIP.as_millis()
}

/// The operations of all origins that a node has applied.
fn operations(world: &World) -> u64 {
    let stats = world.node("n0").stats().presence;
    stats.local_ops + stats.remote_ops
}

#[test]
fn taking_and_leaving_a_seat_replicates_two_operations() {
    const TABLES: u32 = 90;
    run(cluster(), |world| {
        world.run_for(secs(1));
        let before = operations(world);
        for node in NODES {
            visit(world, node, 0..TABLES);
        }
        world.run_for(secs(2));
        assert_eq!(operations(world) - before, u64::from(3 * TABLES * 2));
    });
}

#[test]
fn a_seat_takes_one_round_trip_while_seats_are_in_demand_and_two_otherwise() {
    run(cluster(), |world| {
        let [leader, follower, _] = leader_and_followers(world);
        for pause_ms in [0, 130, 700, 3_000] {
            world.run_for(Duration::from_millis(pause_ms));
            assert_eq!(visit(world, follower, 0..10), 1);
            assert_eq!(visit(world, leader, 0..10), 0);
        }
        world.run_for(IDLE);
        assert_eq!(visit(world, follower, 0..10), 2);
    });
}

#[test]
fn a_seat_waits_for_no_disk() {
    let simulation = cluster().configure(|it| it.data_dir = Some("data".into()));
    run(simulation, |world| {
        let [_, follower, _] = leader_and_followers(world);
        world.run_for(IDLE);
        for node in NODES {
            world.slow_disk(node, secs(2));
        }
        assert_eq!(visit(world, follower, 0..10), 2);
        assert_eq!(visit(world, follower, 0..10), 1);
    });
}

#[test]
fn a_paused_follower_delays_no_seat() {
    run(cluster(), |world| {
        let [_, follower, paused] = leader_and_followers(world);
        world.pause(paused);
        for _ in 0..12 {
            assert_eq!(visit(world, follower, 0..10), 1);
            world.run_for(secs(1) / 2);
        }
    });
}

#[cfg(debug_assertions)]
#[test]
fn the_work_for_a_seat_depends_neither_on_its_players_sessions_nor_on_its_room() {
    use headcount_presence::internal::visited_entries;

    const CALLS: usize = 50;
    let work = |sessions: usize, players: usize| {
        run(cluster(), |world| {
            let [_, follower, _] = leader_and_followers(world);
            let sit = |world: &mut World, keys: Vec<String>| {
                let sitting = spawn(world, follower, async move |node| {
                    let room = node.roster::<()>("room");
                    join_all(keys.iter().map(|it| room.try_track(it, &(), players + 1))).await
                });
                let seats = wait_for_task(world, sitting);
                assert!(seats.iter().all(|it| matches!(it, Ok(Some(_)))));
                world.run_for(secs(1));
                seats
            };
            let _others = sit(world, (0..players).map(|it| it.to_string()).collect());
            let _own = sit(world, vec!["ann".to_owned(); sessions]);
            let before = visited_entries();
            let _more = sit(world, vec!["ann".to_owned(); CALLS]);
            visited_entries() - before
        })
    };
    let small = work(20, 20);
    for large in [work(1_500, 20), work(20, 1_500)] {
        // Background scans visit more of a larger store, but no call does.
        assert!(large < small + 10 * 1_500, "{small} and {large}");
    }
}
