//! Faults that primary mode must survive, each scripted so that it happens for every seed.

use std::time::Duration;

use headcount::Config;
use headcount_simulations::{Simulation, World};
use runtime_harness::linearizability::client::send_once;

use super::{NODES, leader, primary_mode};
use crate::inspect::secs;

fn simulation(names: &[&str], change: impl FnOnce(&mut Config)) -> Simulation {
    Simulation::of(names.iter().copied())
        .tick(Duration::from_millis(2))
        .latency(Duration::from_millis(1)..Duration::from_millis(3))
        .configure(primary_mode)
        .configure(change)
}

fn with_disks(config: &mut Config) {
    config.data_dir = Some("data".into());
}

/// Starts three nodes, and returns their names with the primary first.
fn start(world: &mut World) -> [&'static str; 3] {
    world.start_all();
    world.run_for(secs(2));
    let (mut names, leader) = (NODES, leader(world));
    names.sort_by_key(|name| Some(*name) != leader.as_deref());
    names
}

/// Sends a pipeline to a node, and returns the values in its last reply.
fn send(
    world: &mut World,
    name: &str,
    commands: &'static [&'static str],
) -> Result<Vec<u64>, String> {
    let node = world.node(name);
    world.on(name, async move |_| {
        send_once(node.connect_simulated_resp().unwrap(), commands).await
    })
}

/// Sends commands to a primary that has just been cut off, then others to its successor, and heals
/// the partition.
fn send_to_both_sides(
    world: &mut World,
    [primary, second, third]: [&str; 3],
    unconfirmed: &'static [&'static str],
    confirmed: &'static [&'static str],
) {
    world.partition(&[primary], &[second, third]);
    send(world, primary, unconfirmed).unwrap_err();
    world.run_for(secs(5));
    send(world, second, confirmed).unwrap();
    world.heal();
    world.settle();
}

#[test]
fn broken_links_to_nodes_that_do_not_vote_stop_no_command() {
    // The voters start last, as after their rolling restart.
    let names = ["n0", "n1", "n2", "n3", "n4"];
    let voters = |config: &mut Config| config.voters = ["n2", "n3", "n4"].map(String::from).into();
    simulation(&names, voters).run(|world| {
        for name in names {
            world.boot(name);
            world.run_for(Duration::from_millis(50));
        }
        world.run_for(secs(8));
        for (other, voter) in [("n0", "n3"), ("n1", "n4")] {
            world.reject_tcp(other, voter);
            world.reject_tcp(voter, other);
        }
        world.run_for(secs(12));
        for (count, name) in (1..).zip(names) {
            assert_eq!(send(world, name, &["INCR n"]), Ok(vec![count]), "{name}");
        }
    });
}

#[test]
fn a_paused_follower_delays_no_command() {
    simulation(&NODES, |_| {}).run(|world| {
        let [primary, second, third] = start(world);
        world.pause(third);
        for count in 1..=60 {
            let sent_at = world.now();
            let name = [primary, second][count as usize % 2];
            assert_eq!(send(world, name, &["INCR n"]), Ok(vec![count]));
            let waited = world.now().saturating_sub(sent_at);
            assert!(waited < Duration::from_millis(100), "{count}: {waited:?}");
            world.run_for(Duration::from_millis(100));
        }
    });
}

#[test]
fn a_transaction_with_an_unknown_outcome_takes_effect_entirely_or_not_at_all() {
    simulation(&NODES, |_| {}).run(|world| {
        let names = start(world);
        send(world, names[0], &["MSET x 100 y 100 z 100"]).unwrap();
        send_to_both_sides(
            world,
            names,
            &["MULTI", "SET x 70", "SET y 130", "EXEC"],
            &["MULTI", "SET y 90", "SET z 110", "EXEC"],
        );
        let accounts = send(world, names[1], &["MGET x y z"]).unwrap();
        assert_eq!(
            accounts,
            [100, 90, 110],
            "half of a transaction has survived"
        );
    });
}

#[test]
fn a_finished_job_stays_finished() {
    simulation(&NODES, |_| {}).run(|world| {
        let names = start(world);
        send(world, names[0], &["RPUSH waiting 1"]).unwrap();
        send_to_both_sides(
            world,
            names,
            &["RPOPLPUSH waiting active"],
            &["RPOPLPUSH waiting active", "LREM active 0 1"],
        );
        let active = send(world, names[1], &["LLEN active"]).unwrap();
        assert_eq!(active, [0], "a finished job has returned");
    });
}

#[test]
fn a_counter_survives_the_crash_of_the_two_nodes_that_confirmed_it() {
    simulation(&NODES, with_disks).run(|world| {
        let [primary, second, third] = start(world);
        world.pause(third);
        world.run_for(secs(6));
        let before = send(world, primary, &["INCR n"]).unwrap();
        world.power_off(primary);
        world.power_off(second);
        world.resume(third);
        world.start_all();
        world.run_for(secs(10));
        let after = send(world, primary, &["INCR n"]).unwrap();
        assert!(after > before, "the counter has repeated a value");
    });
}

#[test]
fn a_majority_of_the_disks_resumes_without_an_operator() {
    simulation(&NODES, with_disks).run(|world| {
        let [primary, second, third] = start(world);
        world.crash(third);
        world.run_for(secs(5));
        send(world, primary, &["SET k 2"]).unwrap();
        world.run_for(secs(2));
        world.restart(second);
        world.run_for(secs(15));
        let value = send(world, primary, &["GET k"]);
        assert_eq!(
            value,
            Ok(vec![2]),
            "two nodes with their disks do not serve"
        );
    });
}

#[test]
fn commands_fail_only_while_most_disks_are_full_and_repeat_no_result() {
    simulation(&NODES, with_disks).run(|world| {
        let [primary, second, third] = start(world);
        assert_eq!(send(world, third, &["INCR n"]), Ok(vec![1]));
        let mut results = Vec::new();
        for (name, bytes) in [(primary, 1), (second, 1), (second, usize::MAX)] {
            world.set_disk_size(name, bytes);
            // A node notices only when it has something to write.
            drop(send(world, third, &["INCR other"]));
            world.run_for(secs(8));
            results.push(send(world, third, &["INCR n"]).map_err(|it| it[..8].to_owned()));
        }
        assert_eq!(
            results,
            [Ok(vec![2]), Err("TRYAGAIN".to_owned()), Ok(vec![3])]
        );
    });
}
