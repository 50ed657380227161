//! One wrong clock deletes nothing, and moves no deadline.

use std::time::Duration;

use headcount::Presence as _;
use headcount::presence::Ttl;
use headcount_simulations::{Simulation, World, seeds};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

const NODES: [&str; 4] = ["n0", "n1", "n2", "n3"];
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
const TWO_HOURS_MS: i64 = 7_200_000;

/// How many keys each node writes.
const KEYS: usize = 20;

fn cluster(seed: u64, nodes: usize, has_disks: bool) -> Simulation {
    Simulation::new(seed)
        .nodes(nodes)
        .configure(move |config| config.data_dir = has_disks.then(|| "data".into()))
}

/// Keys with a TTL, and the true time at which each expires.
#[derive(Default)]
struct Sessions(Vec<(String, Duration)>);

impl Sessions {
    /// Writes keys on every running node.
    fn write(&mut self, world: &mut World, ttl: Duration) {
        for node in running(world) {
            let keys: Vec<String> = (0..KEYS)
                .map(|key| format!("session:{}", self.0.len() + key))
                .collect();
            self.0
                .extend(keys.iter().map(|key| (key.clone(), world.now() + ttl)));
            world.on(&node, async move |presence| {
                for key in keys {
                    presence
                        .setex(key, "x", ttl.as_secs() as i64)
                        .await
                        .unwrap();
                }
            });
        }
        world.settle();
    }

    /// Every running node has every key, with its true TTL.
    #[track_caller]
    fn assert_intact(&self, world: &World) {
        for node in running(world) {
            for (key, deadline) in &self.0 {
                let ttl = world.read(&node, async |presence| presence.ttl(key).await.unwrap());
                let expected = deadline.saturating_sub(world.now());
                let is_right =
                    matches!(ttl, Ttl::Remaining(left) if left.abs_diff(expected) < SECOND);
                assert!(
                    is_right,
                    "{key} on {node} has {ttl:?} instead of {expected:?}"
                );
            }
        }
    }
}

fn running(world: &World) -> Vec<String> {
    world.running().into_iter().map(str::to_owned).collect()
}

#[test]
#[ignore = "slow"]
fn a_node_that_restarts_with_a_wrong_clock_deletes_nothing() {
    for (nodes, has_disks) in [(3, true), (3, false), (2, true), (2, false)] {
        for (ahead_ms, ttl) in [
            (TWO_HOURS_MS, HOUR),
            (90_000, 60 * SECOND),
            (-TWO_HOURS_MS, HOUR),
        ] {
            cluster(1, nodes, has_disks).run(move |world| {
                let mut sessions = Sessions::default();
                world.start_all();
                sessions.write(world, ttl);
                for ahead_ms in [ahead_ms, 0] {
                    world.leave("n1");
                    world.set_clock("n1", ahead_ms);
                    world.start("n1");
                    sessions.write(world, ttl);
                    world.run_for(3 * SECOND);
                    sessions.assert_intact(world);
                }
                assert_eq!(
                    world.node("n0").stats().presence.clocks_ahead,
                    0,
                    "no write has a stamp of that clock"
                );
            });
        }
    }
}

#[test]
fn a_clock_that_is_stepped_while_its_node_runs_deletes_nothing() {
    for nodes in [2, 3] {
        cluster(1, nodes, false).run(|world| {
            let mut sessions = Sessions::default();
            world.start_all();
            for ahead_ms in [TWO_HOURS_MS, 0, -TWO_HOURS_MS, 0] {
                world.set_clock("n1", ahead_ms);
                sessions.write(world, HOUR);
                sessions.assert_intact(world);
                world.run_for(3 * SECOND);
                sessions.assert_intact(world);
            }
        });
    }
}

#[test]
fn a_node_with_a_wrong_clock_keeps_the_clusters_time_when_it_loses_its_peers() {
    cluster(1, 3, false).run(|world| {
        let mut sessions = Sessions::default();
        world.start_all();
        world.set_clock("n2", TWO_HOURS_MS);
        world.run_for(3 * SECOND);
        sessions.write(world, HOUR);
        world.partition(&["n0", "n1"], &["n2"]);
        world.run_for(10 * SECOND);
        sessions.assert_intact(world);
        world.heal();
        world.leave("n0");
        world.leave("n1");
        world.run_for(10 * SECOND);
        world.start("n0");
        sessions.assert_intact(world);
    });
}

#[test]
fn the_first_node_after_a_full_shutdown_deletes_nothing_before_the_others_are_back() {
    // A node that serves alone and lacks no other node's file waits for one minute only.
    for (cluster_size, loses_power, alone_for) in [(0, false, 40), (0, true, 100), (2, false, 100)]
    {
        cluster(1, 2, true)
            .configure(|config| config.set_cluster_size(cluster_size))
            .run(move |world| {
                let mut sessions = Sessions::default();
                world.start_all();
                sessions.write(world, HOUR);
                world.run_for(2 * SECOND);
                for node in ["n0", "n1"] {
                    if loses_power {
                        world.power_off(node);
                    } else {
                        world.leave(node);
                    }
                }
                world.set_clock("n1", TWO_HOURS_MS);
                world.boot("n1");
                world.run_for(alone_for * SECOND);
                world.start("n0");
                world.run_for(3 * SECOND);
                sessions.assert_intact(world);
            });
    }
}

#[test]
fn a_lone_node_follows_its_own_clock_and_removes_stored_keys_only_after_a_minute() {
    cluster(1, 1, true).run(|world| {
        let mut sessions = Sessions::default();
        world.start_all();
        sessions.write(world, HOUR);
        world.leave("n0");
        world.set_clock("n0", TWO_HOURS_MS);
        world.start("n0");
        world.run_for(55 * SECOND);
        world.set_clock("n0", 0);
        world.run_for(SECOND);
        sessions.assert_intact(world);

        let stored = world.node("n0").stats().presence.keys;
        world.set_clock("n0", TWO_HOURS_MS);
        world.run_for(10 * SECOND);
        assert_eq!(world.node("n0").stats().presence.keys, stored - KEYS);
    });
}

#[test]
fn a_node_that_has_served_alone_keeps_its_time_when_a_second_joins() {
    for ahead_ms in [TWO_HOURS_MS, -TWO_HOURS_MS] {
        cluster(1, 2, false).run(move |world| {
            let mut sessions = Sessions::default();
            world.start("n0");
            sessions.write(world, HOUR);
            world.set_clock("n1", ahead_ms);
            world.start("n1");
            world.run_for(3 * SECOND);
            sessions.assert_intact(world);
        });
    }
}

#[test]
fn nodes_follow_when_all_clocks_are_set() {
    for nodes in [2, 3] {
        cluster(1, nodes, false).run(|world| {
            world.start_all();
            Sessions::default().write(world, HOUR);
            for node in running(world) {
                world.set_clock(&node, TWO_HOURS_MS);
            }
            world.until("the keys are removed", 3 * SECOND, |world| {
                world.node("n0").stats().presence.keys == 0
            });
        });
    }
}

#[test]
#[ignore = "slow"]
fn one_wrong_clock_deletes_nothing_under_random_restarts_and_partitions() {
    for seed in seeds(0..2) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let nodes = &NODES[..rng.random_range(2..=NODES.len())];
        cluster(seed, nodes.len(), rng.random()).run(move |world| {
            let mut sessions = Sessions::default();
            let wrong = *nodes.choose(&mut rng).unwrap();
            world.start_all();
            sessions.write(world, HOUR);
            for _ in 0..8 {
                if rng.random_bool(0.7) {
                    world.set_clock(wrong, rng.random_range(-2 * TWO_HOURS_MS..2 * TWO_HOURS_MS));
                }
                let node = *nodes.choose(&mut rng).unwrap();
                match rng.random_range(0..4) {
                    0 => world.crash(node),
                    1 => drop(world.leave(node)),
                    2 => world.pause(node),
                    _ => {
                        let others: Vec<&str> = nodes
                            .iter()
                            .copied()
                            .filter(|other| *other != node)
                            .collect();
                        world.partition(&[node], &others);
                    }
                }
                world.run_for(rng.random_range(Duration::ZERO..8 * SECOND));
                world.heal();
                world.resume(node);
                world.start_all();
                world.settle();
                sessions.write(world, HOUR);
                sessions.assert_intact(world);
            }
        });
    }
}
