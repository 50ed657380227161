//! Seats through outages: who may take one without a leader, and which are lost when a node returns.

use std::time::Duration;

use futures::FutureExt as _;
use headcount::roster::Guard;
use headcount::{DisconnectReason, Error, HomeRequires, Presence as _, Roster};
use headcount_simulations::{Simulation, World, seeds};

use super::seats::{NODES, leader_and_followers};
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

/// Longer than it takes to mark a node Down.
const OUTAGE: Duration = Duration::from_secs(8);

/// Runs a scenario with the names of the leader and of two followers.
fn run(simulation: Simulation, scenario: impl FnOnce(&mut World, [&'static str; 3]) + Send) {
    simulation.run(|world| {
        world.start_all();
        world.run_for(secs(2));
        let names = leader_and_followers(world);
        scenario(world, names);
    });
}

fn cluster() -> Simulation {
    Simulation::of(NODES).tick(Duration::from_millis(5))
}

fn table(world: &World, node: &str) -> Roster<()> {
    world.node(node).roster("table")
}

fn ask(
    world: &mut World,
    (node, table): (&str, Roster<()>),
    player: &'static str,
    limit: usize,
) -> Result<Option<Guard<()>>, Error> {
    let asking = spawn(world, node, async move |_| {
        table.try_track(player, &(), limit).await
    });
    wait_for_task(world, asking)
}

fn sit(world: &mut World, node: &str, player: &'static str, limit: usize) -> Guard<()> {
    let seat = ask(world, (node, table(world, node)), player, limit);
    seat.unwrap().unwrap()
}

fn track(world: &mut World, node: &str, player: &'static str) -> Guard<()> {
    let table = table(world, node);
    let tracking = world.on(node, async move |_| table.track(player, &()).await);
    tracking.unwrap()
}

fn players(world: &World, node: &str) -> Vec<String> {
    let table = table(world, node);
    let list = world.read(node, async |_| table.list().await);
    list.unwrap().into_keys().collect()
}

fn is_lost(guard: &Guard<()>) -> bool {
    let reason = guard.ended().now_or_never();
    assert!(reason.is_none_or(|it| it == DisconnectReason::SeatLost));
    reason.is_some()
}

fn cut_off(world: &mut World, node: &str, time: Duration) {
    let others: Vec<_> = NODES.into_iter().filter(|it| *it != node).collect();
    world.partition(&[node], &others);
    world.run_for(time);
}

/// Heals the network, and checks that all nodes then list these players.
fn heal(world: &mut World, expected: &[&str]) {
    world.heal();
    world.settle();
    world.run_for(secs(3));
    for node in world.running() {
        assert_eq!(players(world, node), expected, "on {node}");
    }
}

#[test]
fn a_room_with_one_seat_has_one_player_after_a_partition_or_a_pause() {
    let names = ["n0", "n1", "n2", "n3", "n4"];
    let cases = [2, 3, 5].map(|size| [(size, false), (size, true)]);
    for (size, is_paused) in cases.into_iter().flatten() {
        Simulation::new(1).nodes(size).run(|world| {
            world.start_all();
            let ann = sit(world, "n0", "ann", 1);
            world.settle();
            if is_paused {
                world.pause("n0");
            } else {
                world.partition(&["n0"], &names[1..size]);
            }
            world.run_for(OUTAGE);
            let bob = ask(world, ("n1", table(world, "n1")), "bob", 1);
            // One of two nodes may have no leader.
            let bob = bob.ok().flatten();
            assert!(bob.is_some() || size == 2);
            if is_paused {
                world.resume("n0");
            }
            heal(world, &[if bob.is_some() { "bob" } else { "ann" }]);
            assert_eq!(is_lost(&ann), bob.is_some());
            assert!(!bob.as_ref().is_some_and(is_lost));
        });
    }
}

#[test]
fn the_latest_seats_of_a_returning_node_end_before_any_peer_lists_them() {
    // The second outage outlasts the grace period, so the node returns as a new incarnation.
    let cases = [(OUTAGE, 0), (OUTAGE, 1), (3 * OUTAGE, 0), (3 * OUTAGE, 1)];
    for (seed, (outage, role)) in seeds(0..1).flat_map(|it| cases.map(|case| (it, case))) {
        let simulation = cluster().seed(seed).configure(|it| it.grace = 2 * OUTAGE);
        run(simulation, |world, names| {
            let (returning, others) = (names[role], [names[1 - role], names[2]]);
            let early = ["cat", "bob", "ann"].map(|it| sit(world, returning, it, 4));
            let dan = sit(world, others[0], "dan", 4);
            cut_off(world, returning, outage);
            let late = ["eve", "fay"].map(|it| sit(world, others[1], it, 4));
            world.heal();
            world.until("cat is listed again", secs(20), |world| {
                let lists = others.map(|it| players(world, it));
                assert!(lists.iter().all(|it| it.len() <= 4), "{lists:?}");
                lists.iter().all(|it| it.contains(&"cat".to_owned()))
            });
            heal(world, &["cat", "dan", "eve", "fay"]);
            assert_eq!(early.each_ref().map(is_lost), [false, true, true]);
            assert!(!late.iter().chain([&dan]).any(is_lost));
            assert_eq!(early[2].set_meta(&()), Err(Error::Closed));
        });
    }
}

#[test]
fn a_new_leader_knows_whose_seats_its_predecessor_has_given_away() {
    Simulation::new(0).nodes(5).run(|world| {
        world.start_all();
        world.run_for(secs(3));
        let leader = world.node("n0").leader().unwrap().to_string();
        let mut others = ["n0", "n1", "n2", "n3", "n4"].to_vec();
        others.retain(|it| *it != leader);
        let ann = sit(world, others[0], "ann", 1);
        world.partition(&others[..1], &[&others[1..], &[&leader]].concat());
        world.run_for(OUTAGE);
        let bob = sit(world, others[1], "bob", 1);
        world.restart(&leader);
        heal(world, &["bob"]);
        assert_eq!([&ann, &bob].map(is_lost), [true, false]);
    });
}

#[test]
fn without_a_leader_only_a_player_with_a_seat_on_that_node_gets_one() {
    run(cluster(), |world, [leader, node, _]| {
        let table = table(world, node).reconnect_window(secs(60));
        let ann = ask(world, (node, table.clone()), "ann", 3).unwrap();
        let bob = ask(world, (node, table.clone()), "bob", 3);
        world.on(node, async move |_| drop(bob));
        let _cat = sit(world, leader, "cat", 3);
        // A window keeps only a seat whose session has reached the other side.
        world.until("the leader lists all", secs(1), |world| {
            players(world, leader).len() == 3
        });
        cut_off(world, node, OUTAGE);
        let began = world.now();
        for player in ["cat", "dan"] {
            let error = ask(world, (node, table.clone()), player, 3).unwrap_err();
            assert!(matches!(error, Error::TryAgain(_)), "{error}");
        }
        let again = ["ann", "bob"].map(|it| ask(world, (node, table.clone()), it, 3));
        assert!(world.now() < began + secs(1));
        // Their windows keep their seats on the other side too.
        let dan = ask(world, (leader, self::table(world, leader)), "dan", 3);
        assert!(dan.unwrap().is_none());
        heal(world, &["ann", "bob", "cat"]);
        let again = again.map(|it| it.unwrap().unwrap());
        assert!(!again.iter().chain(&ann).any(is_lost));
    });
}

#[test]
fn a_seat_is_lost_after_its_window_even_if_it_is_away_or_has_no_guard_yet() {
    run(cluster(), |world, [leader, node, _]| {
        let table = table(world, node).reconnect_window(secs(10));
        let ann = ask(world, (node, table.clone()), "ann", 2).unwrap();
        let mut bob = Box::pin(async move { table.try_track("bob", &(), 2).await });
        let polling = spawn(world, node, async move |_| {
            assert!((&mut bob).now_or_never().is_none());
            (bob,)
        });
        let (bob,) = wait_for_task(world, polling);
        world.run_for(secs(1));
        cut_off(world, node, OUTAGE + secs(10));
        let _late = ["cat", "dan"].map(|it| sit(world, leader, it, 2));
        world.on(node, async move |_| drop(ann));
        world.heal();
        world.until("both seats are lost", secs(8), |world| {
            players(world, node) == ["cat", "dan"]
        });
        let bob = world.on(node, async move |_| bob.await);
        assert!(is_lost(&bob.unwrap().unwrap()));
        heal(world, &["cat", "dan"]);
    });
}

#[test]
fn sessions_of_track_count_and_are_never_lost() {
    run(cluster(), |world, [leader, node, _]| {
        let ann = sit(world, node, "ann", 2);
        let guest = track(world, node, "guest");
        cut_off(world, node, OUTAGE);
        let bob = sit(world, leader, "bob", 2);
        heal(world, &["bob", "guest"]);
        assert_eq!([&ann, &guest, &bob].map(is_lost), [true, false, false]);
    });
}

#[test]
fn a_room_above_a_seats_limit_keeps_it_unless_somebody_was_admitted_during_its_outage() {
    run(cluster(), |world, [leader, node, other]| {
        let ann = sit(world, node, "ann", 1);
        let bob = sit(world, other, "bob", 2);
        let _guest = track(world, other, "guest");
        let tab = sit(world, other, "ann", 1);
        tab.release(false);
        for lost in [node, leader] {
            cut_off(world, lost, OUTAGE);
            let elsewhere = world.node(other).roster("elsewhere");
            assert!(ask(world, (other, elsewhere), "cat", 1).unwrap().is_some());
            heal(world, &["ann", "bob", "guest"]);
        }
        assert!(!is_lost(&ann) && !is_lost(&bob));
    });
}

#[test]
fn an_exclusive_login_takes_over_the_seat_of_a_node_that_is_cut_off() {
    run(cluster(), |world, [leader, node, _]| {
        let [old, new] = [node, leader].map(|it| (it, table(world, it).exclusive()));
        let first = ask(world, old, "ann", 1).unwrap().unwrap();
        cut_off(world, node, OUTAGE);
        let second = ask(world, new, "ann", 1).unwrap().unwrap();
        heal(world, &["ann"]);
        let reasons = [first, second].map(|it| it.ended().now_or_never());
        assert_eq!(reasons, [Some(DisconnectReason::Replaced), None]);
    });
}

#[test]
fn a_grant_that_arrives_after_a_pause_seats_nobody() {
    let latency = Duration::from_millis(20);
    run(cluster().latency(latency..2 * latency), |world, names| {
        let [leader, node, _] = names;
        drop(sit(world, leader, "cat", 1));
        let table = table(world, node);
        let ann = spawn(world, node, async move |_| {
            table.try_track("ann", &(), 1).await
        });
        world.run_for(latency / 2);
        world.pause(node);
        world.run_for(OUTAGE);
        let _bob = sit(world, leader, "bob", 1);
        world.resume(node);
        assert!(!matches!(wait_for_task(world, ann), Ok(Some(_))));
        heal(world, &["bob"]);
    });
}

#[test]
fn seats_resume_within_a_second_of_a_kill_and_five_of_a_silent_loss() {
    for (seed, is_silent) in seeds(0..3).flat_map(|it| [(it, false), (it, true)]) {
        run(cluster().seed(seed), |world, [leader, node, other]| {
            let _ann = sit(world, other, "ann", 2);
            let began = world.now();
            if is_silent {
                world.power_off(leader);
            } else {
                world.crash(leader);
            }
            let _bob = sit(world, node, "bob", 2);
            let time = world.now().saturating_sub(began);
            assert!(time < secs(if is_silent { 5 } else { 1 }), "{time:?}");
            let cat = ask(world, (node, table(world, node)), "cat", 2);
            assert!(cat.unwrap().is_none());
        });
    }
}

#[test]
fn a_node_with_full_memory_takes_no_seat_and_ends_those_that_it_has_lost() {
    const MAX_MEMORY_BYTES: usize = 1 << 20;
    let simulation = cluster().configure(|it| it.limits.max_memory_bytes = MAX_MEMORY_BYTES);
    run(simulation, |world, [leader, node, _]| {
        let ann = sit(world, node, "ann", 1);
        cut_off(world, node, OUTAGE);
        let _bob = sit(world, leader, "bob", 1);
        let filling = async |it: headcount::ClusterPresence| {
            it.set("ballast", vec![0_u8; MAX_MEMORY_BYTES]).await
        };
        world.on(node, filling).unwrap();
        heal(world, &["bob"]);
        assert!(is_lost(&ann));
        let cat = ask(world, (node, table(world, node)), "cat", 2);
        assert!(matches!(cat, Err(Error::OutOfMemory { .. })));
        world.on(node, async |it| it.del("ballast").await).unwrap();
        world.run_for(secs(1));
        drop(sit(world, leader, "dan", 2));
    });
}

#[test]
fn with_any_both_sides_give_the_seat_and_one_player_keeps_it() {
    let simulation = cluster().configure(|it| it.home_requires = HomeRequires::Any);
    run(simulation, |world, [leader, node, _]| {
        cut_off(world, node, secs(40));
        let seats = [(leader, "ann"), (node, "bob")].map(|(on, it)| sit(world, on, it, 1));
        // The side that has proceeded has the greater generation.
        heal(world, &["bob"]);
        assert_eq!(seats.each_ref().map(is_lost), [true, false]);
    });
}
