//! Single scenarios in which default settings must grant nothing twice, or must continue.

use std::ops::Range;

use headcount::Presence as _;
use headcount_simulations::{Simulation, World};
use tokio::time::timeout;

use crate::inspect::secs;

const NODES: [&str; 5] = ["n0", "n1", "n2", "n3", "n4"];
const SIZES: [usize; 3] = [2, 3, 5];

fn run(size: usize, scenario: impl FnOnce(&mut World) + Send) {
    let simulation = Simulation::new(1).nodes(size).tick(secs(1) / 50);
    simulation.run(|world| {
        world.start_all();
        world.run_for(secs(2));
        scenario(world);
    });
}

#[test]
fn exactly_one_side_of_a_partition_sets_a_key_counts_and_pops() {
    for size in SIZES {
        run(size, |world| {
            world
                .on("n0", async |it| it.rpush("jobs", "a").await)
                .unwrap();
            world.settle();
            world.partition(&NODES[..size / 2], &NODES[size / 2..size]);
            world.run_for(secs(8));
            let mut results = ["n0", NODES[size - 1]].map(|node| {
                world.on(node, async move |it| {
                    let is_set = it.set_nx("sword", node).await.ok();
                    let order = it.atomic().incr("order").await.ok();
                    (is_set, order, it.lpop("jobs").await.ok())
                })
            });
            results.sort();
            let granted = (Some(true), Some(1), Some(Some("a".into())));
            assert_eq!(results, [(None, None, None), granted], "{size} nodes");
        });
    }
}

#[test]
fn a_lock_has_one_holder_while_a_node_is_isolated() {
    for size in SIZES {
        run(size, |world| {
            let take = |world: &mut World, name: &str| {
                let node = world.node(name);
                world.on(name, async move |_| {
                    timeout(secs(15), node.lock("quests")).await.ok()?.ok()
                })
            };
            let first = take(world, "n0").unwrap();
            world.partition(&["n0"], &NODES[1..size]);
            let second = take(world, "n1");
            let is_kept = world.on("n0", async move |_| first.is_held());
            assert_ne!(is_kept, second.is_some(), "{size} nodes");
        });
    }
}

/// Seats one player on `n0` and tries another on `n1` during an outage of `n0`.
fn assert_one_player_after(outage: impl Fn(&mut World, usize) + Sync) {
    for size in SIZES {
        run(size, |world| {
            let sit = |world: &mut World, node: &str, player: &'static str| {
                let room = world.node(node).roster::<()>("table");
                world.on(node, async move |_| room.try_track(player, &(), 1).await)
            };
            let ann = sit(world, "n0", "ann").unwrap().unwrap();
            world.settle();
            outage(world, size);
            world.run_for(secs(8));
            let bob = sit(world, "n1", "bob");
            // Of two nodes, only the leader continues.
            assert!(size == 2 || matches!(bob, Ok(Some(_))), "{size} nodes");
            world.heal();
            world.resume("n0");
            world.settle();
            world.run_for(secs(5));
            for node in &NODES[..size] {
                let room = world.node(node).roster::<()>("table");
                let players = world.on(node, async move |_| room.count().await);
                assert_eq!(players, Ok(1), "on {node} of {size} nodes");
            }
            world.on("n0", async move |_| drop((ann, bob)));
        });
    }
}

#[test]
fn a_room_is_not_overfull_after_a_partition() {
    assert_one_player_after(|world, size| world.partition(&["n0"], &NODES[1..size]));
}

#[test]
fn a_room_is_not_overfull_after_a_pause() {
    assert_one_player_after(|world, _| world.pause("n0"));
}

#[test]
fn a_node_that_loses_only_its_link_to_the_leader_is_served_by_another() {
    for follower in 0..2 {
        run(3, |world| {
            let leader = world.node("n0").leader().unwrap().to_string();
            let mut others = NODES[..3].iter().filter(|it| **it != leader);
            world.partition(&[&leader], &[others.nth(follower).unwrap()]);
            world.run_for(secs(8));
            for (node, count) in NODES.into_iter().zip(1..=3) {
                let order = world.on(node, async |it| it.atomic().incr("order").await);
                assert_eq!(order, Ok(count), "on {node}");
            }
        });
    }
}

/// Runs a scenario with three nodes in each zone, after which the last node must serve.
fn assert_resumes(size: usize, scenario: impl FnOnce(&mut World) + Send) {
    let simulation = Simulation::new(1).nodes(size).tick(secs(1) / 50);
    let zoned = (0..size).fold(simulation, |all, node| {
        all.zone(&format!("n{node}"), format!("machine-{}", node / 3))
    });
    zoned.run(|world| {
        scenario(world);
        world.run_for(secs(5));
        let last = format!("n{}", size - 1);
        assert_eq!(
            world.on(&last, async |it| it.atomic().incr("order").await),
            Ok(1)
        );
    });
}

fn start(world: &mut World, nodes: Range<usize>) {
    let names: Vec<_> = nodes.map(|it| format!("n{it}")).collect();
    for name in &names {
        world.boot(name);
    }
    world.until("they are ready", secs(60), |world| {
        names.iter().all(|it| world.is_ready(it))
    });
    world.run_for(secs(2));
}

fn stop(world: &mut World, nodes: Range<usize>, stop: fn(&mut World, &str)) {
    for node in nodes {
        stop(world, &format!("n{node}"));
    }
}

#[test]
fn commands_resume_when_one_of_two_nodes_is_killed() {
    assert_resumes(2, |world| {
        start(world, 0..2);
        world.crash("n0");
    });
}

#[test]
fn commands_resume_when_two_of_three_nodes_are_killed_in_turn() {
    assert_resumes(3, |world| {
        start(world, 0..3);
        world.crash("n0");
        world.run_for(secs(10));
        world.crash("n1");
    });
}

#[test]
fn commands_resume_when_the_old_half_of_a_deploy_is_killed() {
    assert_resumes(6, |world| {
        start(world, 0..3);
        start(world, 3..6);
        stop(world, 0..3, World::crash);
    });
}

#[test]
fn commands_resume_when_nine_of_ten_nodes_are_killed() {
    assert_resumes(10, |world| {
        start(world, 0..10);
        stop(world, 0..9, World::crash);
    });
}

#[test]
fn commands_resume_when_the_first_of_three_machines_loses_power() {
    assert_resumes(9, |world| {
        for nodes in [0..3, 3..6, 6..9] {
            start(world, nodes);
        }
        stop(world, 0..3, World::power_off);
    });
}

#[test]
fn commands_resume_when_a_voter_is_killed_while_most_others_leave_with_their_disks() {
    for delay_ms in [180, 240, 300, 360] {
        let simulation = Simulation::new(1).nodes(5).tick(secs(1) / 100);
        let persistent = simulation.configure(|config| config.data_dir = Some("data".into()));
        persistent.run(|world| {
            start(world, 0..5);
            stop(world, 0..3, World::begin_leave);
            world.run_for(secs(delay_ms) / 1_000);
            world.crash("n3");
            world.run_for(secs(5));
            let order = world.on("n4", async |it| it.atomic().incr("order").await);
            assert_eq!(order, Ok(1), "after {delay_ms} ms");
        });
    }
}
