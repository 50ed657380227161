//! Primary mode: the histories of Redis clients at all nodes are linearizable.

pub(crate) mod connection;
// Other builds do not count work.
#[cfg(debug_assertions)]
mod cost;
mod failovers;
mod full_volumes;
mod mixed_cluster;
mod pipelines;
mod timers;
mod without_leader;

use std::sync::Arc;
use std::time::Duration;

use headcount::Config;
use headcount::config::RespMode;
use headcount_simulations::{Simulation, World, seeds};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use runtime_harness::linearizability::client::{self, Record};

use crate::inspect::secs;

const NODES: [&str; 3] = ["n0", "n1", "n2"];

/// Runs faults while two clients at each node send commands. Returns the clients' errors, or the
/// part of a history that is not linearizable.
fn run(
    seed: u64,
    nodes: usize,
    configure: impl FnOnce(&mut Config),
    faults: impl FnOnce(&mut World) + Send,
) -> Result<Vec<String>, String> {
    let record = Arc::new(Mutex::new(Record::default()));
    let shared = Arc::clone(&record);
    Simulation::new(seed)
        .nodes(nodes)
        .tick(Duration::from_millis(2))
        .latency(Duration::from_millis(1)..Duration::from_millis(20))
        .configure(configure)
        .node(move |server| {
            let record = Arc::clone(&shared);
            async move {
                let client = async || {
                    if server.node().ready().await.is_ok()
                        && let Some(stream) = server.redis_connection()
                    {
                        client::run(stream, &record, seed).await;
                    }
                };
                tokio::join!(client(), client());
                Ok(())
            }
        })
        .run(|world| {
            world.start_all();
            record.lock().is_running = true;
            world.run_for(secs(1));
            faults(world);
            world.run_for(secs(3));
            record.lock().is_running = false;
            world.settle();
        });
    let mut record = std::mem::take(&mut *record.lock());
    record
        .check()
        .map_err(|why| format!("seed {seed}: {why}"))?;
    Ok(record.errors)
}

/// The node that a running one takes for the leader.
fn leader(world: &World) -> Option<String> {
    let mut running = world.running().into_iter();
    let leader = running.find_map(|name| world.node(name).leader());
    leader.map(|it| it.to_string())
}

/// It is the default.
fn primary_mode(config: &mut Config) {
    config.resp.listen = Some("127.0.0.1:6379".to_owned());
}

fn local_mode(config: &mut Config) {
    config.resp.listen = Some("127.0.0.1:6379".to_owned());
    config.resp.mode = RespMode::Local;
}

fn rolling_restart(world: &mut World) {
    for node in NODES {
        world.leave(node);
        world.run_for(Duration::from_millis(300));
        world.start(node);
        world.run_for(secs(1));
    }
}

#[test]
#[ignore = "slow"]
fn a_rolling_restart_fails_no_command() {
    for seed in seeds(0..1) {
        let errors =
            run(seed, 3, primary_mode, rolling_restart).unwrap_or_else(|why| panic!("{why}"));
        assert_eq!(errors, [""; 0], "seed {seed}");
    }
}

/// Applies a random fault, which hits the leader in at least half of the cases, and repairs it.
fn random_fault(world: &mut World, rng: &mut SmallRng, has_disks: bool) {
    let mut names: Vec<String> = world.running().into_iter().map(String::from).collect();
    names.shuffle(rng);
    let leader = leader(world).filter(|_| rng.random());
    names.sort_by_key(|name| Some(name) != leader.as_ref());
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let (first, (one, other)) = (names[0], names.split_at(rng.random_range(1..names.len())));
    let span = Duration::from_millis(rng.random_range(200..6000));
    match rng.random_range(0..if has_disks { 11 } else { 8 }) {
        0 => world.crash(first),
        1 => world.power_off(first),
        2 => drop(world.leave(first)),
        3 => {
            for name in one {
                world.pause(name);
            }
            world.run_for(span);
            for name in one {
                world.resume(name);
            }
            return;
        }
        4 => world.partition(one, other),
        5 if rng.random() => world.partition_one_way(one, other),
        5 => world.partition_one_way(other, one),
        // Any other shape: each direction of each link fails on its own.
        6 | 7 => {
            for from in &names {
                for to in names.iter().filter(|to| *to != from) {
                    match rng.random_range(0..10) {
                        0 => world.cut(from, to),
                        1 => world.reject(from, to),
                        2 => world.reject_tcp(from, to),
                        3 => world.lose(from, to, 20),
                        _ => {}
                    }
                }
            }
        }
        8 => names.iter().for_each(|name| world.power_off(name)),
        9 => one.iter().for_each(|name| world.crash(name)),
        // Only the nodes that lose power have the last results.
        _ => {
            world.pause(first);
            world.run_for(secs(4));
            names[1..].iter().for_each(|name| world.power_off(name));
            world.resume(first);
        }
    }
    world.run_for(span);
    world.heal();
    world.start_all();
}

#[test]
#[ignore = "slow"]
fn crashes_pauses_partitions_and_power_losses_keep_one_order() {
    for seed in seeds(0..3) {
        let (nodes, has_voters, has_disks) = match seed % 6 {
            0 => (3, true, true),
            1 => (3, false, false),
            2 => (4, true, true),
            3 => (3, false, true),
            4 => (4, true, false),
            _ => (5, false, true),
        };
        let configure = |config: &mut Config| {
            primary_mode(config);
            config.voters = NODES
                .into_iter()
                .filter(|_| has_voters)
                .map(String::from)
                .collect();
            config.set_cluster_size(if has_voters { 0 } else { nodes });
            config.data_dir = has_disks.then(|| "data".into());
        };
        let faults = |world: &mut World| {
            let mut rng = SmallRng::seed_from_u64(seed);
            for _ in 0..4 {
                random_fault(world, &mut rng, has_disks);
                world.run_for(Duration::from_millis(rng.random_range(0..3000)));
            }
        };
        run(seed, nodes, configure, faults).unwrap_or_else(|why| panic!("{why}"));
    }
}

#[test]
#[ignore = "slow"]
fn a_sick_leader_is_replaced_and_one_order_is_kept() {
    for seed in seeds(0..1) {
        let configure = |config: &mut Config| {
            primary_mode(config);
            config.set_cluster_size(3);
            config.data_dir = Some("data".into());
        };
        let faults = |world: &mut World| {
            let sick = leader(world).unwrap();
            match seed % 4 {
                0 => world.slow_disk(&sick, Duration::from_millis(900)),
                1 => world.stall_disk(&sick, secs(2), secs(4)),
                2 => world.flap_link(&sick, secs(2), secs(4)),
                _ => world.starve(&sick, Duration::from_millis(480), secs(1) / 2),
            }
            let mut rng = SmallRng::seed_from_u64(seed);
            if seed / 4 % 2 == 0 {
                world.until("another node leads", secs(15), |world| {
                    leader(world).is_some_and(|it| it != sick)
                });
            } else {
                // The leader's log may lack entries that it has applied.
                world.run_for(Duration::from_millis(rng.random_range(0..4000)));
                world.power_off(&sick);
                world.start(&sick);
            }
            random_fault(world, &mut rng, true);
            world.slow_disk(&sick, Duration::ZERO);
            world.stall_disk(&sick, Duration::ZERO, secs(1));
            world.flap_link(&sick, Duration::ZERO, secs(1));
            world.starve(&sick, Duration::ZERO, secs(1));
            // The checker needs enough calls that have succeeded.
            world.run_for(secs(4));
        };
        run(seed, 3, configure, faults).unwrap_or_else(|why| panic!("{why}"));
    }
}

#[test]
fn the_checker_finds_the_anomalies_of_local_mode() {
    let anomaly = run(0, 3, local_mode, |world| world.run_for(secs(2))).unwrap_err();
    assert!(anomaly.contains("no order explains"), "{anomaly}");
}
