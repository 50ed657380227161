//! Full volumes refuse growing writes, and can be drained.

use std::time::Duration;

use headcount::{Error, Presence as _};
use headcount_presence::internal::{Condition, Health};
use headcount_presence::protocol::Remedy;
use headcount_simulations::{Simulation, World, seeds};

use super::connection::{Reply, call};
use super::{NODES, leader, primary_mode};
use crate::inspect::{run_command, secs};

const VOLUME_BYTES: usize = 1_000_000;
const VALUE_BYTES: usize = VOLUME_BYTES / 100;

/// A voter whose files have stopped growing recovers once the data takes a third of its volume.
const RECOVERABLE_KEYS: usize = 33;

/// Runs a scenario with the names of three voters, the leader first.
fn run(seed: u64, scenario: impl FnOnce(&mut World, [&str; 3]) + Send) {
    Simulation::new(seed)
        .tick(Duration::from_millis(5))
        .latency(Duration::from_millis(1)..Duration::from_millis(5))
        .configure(primary_mode)
        .configure(|config| {
            config.data_dir = Some("data".into());
            config.voters = NODES.map(String::from).into();
        })
        .run(|world| {
            world.start_all();
            world.run_for(secs(2));
            let (mut names, leader) = (NODES, leader(world));
            names.sort_by_key(|name| Some(*name) != leader.as_deref());
            scenario(world, names);
        });
}

fn resize(world: &mut World, nodes: &[&str], bytes: usize) {
    for node in nodes {
        world.set_disk_size(node, bytes);
    }
    world.run_for(secs(2));
}

fn health(world: &World, node: &str) -> Health {
    (world.presence(node).shared()).read(|state, _| state.health(true, false))
}

fn set(world: &mut World, node: &str, key: usize) -> Reply {
    call(
        world,
        node,
        &format!("SET {key} {}", "x".repeat(VALUE_BYTES)),
    )
}

#[track_caller]
fn is_refused(reply: Reply) -> bool {
    reply.is_err_and(|error| {
        assert!(
            error.starts_with("OOM") && error.contains("volume"),
            "{error}"
        );
        true
    })
}

/// Adds keys until compaction no longer makes room. Returns their number.
fn fill(world: &mut World, node: &str) -> usize {
    let refused = (0..100).find(|key| {
        is_refused(set(world, node, *key)) && {
            world.run_for(secs(3));
            is_refused(set(world, node, *key))
        }
    });
    refused.expect("no write was refused")
}

/// Deletes keys, after which writes must work again.
fn drain(world: &mut World, node: &str, keys: usize) {
    for key in 0..keys {
        assert_eq!(call(world, node, &format!("DEL {key}")).unwrap(), ["1"]);
    }
    world.until("all nodes are healthy", secs(20), |world| {
        NODES
            .iter()
            .all(|it| health(world, it).conditions.is_empty())
    });
    world.run_for(secs(1));
    set(world, node, 0).unwrap();
}

#[test]
#[ignore = "slow"]
fn full_volumes_refuse_growth_but_stay_ready_restart_and_can_be_drained() {
    for seed in seeds(0..1) {
        run(seed, |world, [first, second, _]| {
            resize(world, &NODES, VOLUME_BYTES);
            let keys = fill(world, second);
            assert!((40..50).contains(&keys), "{keys}");
            // The files differ in what they have yet to compact, so one may still have room.
            let conditions = NODES.map(|it| health(world, it).conditions).concat();
            assert!(
                conditions.len() >= 2 && conditions.iter().all(|it| *it == Condition::DiskFull)
            );
            for node in NODES {
                assert!(health(world, node).is_ready());
                let results = world.on(node, async |it| {
                    [it.incr("merged").await, it.atomic().incr("atomic").await]
                });
                assert!(
                    results
                        .iter()
                        .all(|it| matches!(it, Err(Error::DiskFull { .. })))
                );
            }
            world.leave(first);
            assert_eq!(call(world, second, "EXPIRE 0 900").unwrap(), ["1"]);
            world.start(first);
            for node in NODES {
                world.power_off(node);
            }
            world.start_all();
            world.run_for(secs(8));
            assert!(is_refused(set(world, second, keys)));
            assert_eq!(call(world, first, "DBSIZE").unwrap(), [keys.to_string()]);
            drain(world, second, 10);
        });
    }
}

#[test]
#[ignore = "slow"]
fn volumes_of_four_times_the_data_outlast_a_burst_of_overwrites() {
    for seed in seeds(0..1) {
        run(seed, |world, [first, ..]| {
            resize(world, &NODES, VOLUME_BYTES);
            let mut written = 0;
            for _ in 0..400 {
                if is_refused(set(world, first, written % 25)) {
                    world.run_for(Duration::from_millis(50));
                } else {
                    written += 1;
                }
            }
            assert!(written > 200, "{written}");
            drain(world, first, 0);
            assert_eq!(leader(world).unwrap(), first);
        });
    }
}

#[test]
fn a_leader_with_room_refuses_what_its_followers_cannot_store() {
    run(0, |world, [first, second, third]| {
        resize(world, &[second, third], VOLUME_BYTES);
        fill(world, first);
        drain(world, first, 10);
    });
}

#[test]
fn volumes_that_another_program_has_nearly_filled_can_be_drained() {
    run(0, |world, [first, ..]| {
        for key in 0..30 {
            set(world, first, key).unwrap();
        }
        world.run_for(secs(7));
        resize(world, &NODES, 40 * VALUE_BYTES);
        assert!(is_refused(set(world, first, 0)));
        drain(world, first, 25);
    });
}

#[test]
fn a_value_that_fits_only_into_the_log_can_be_deleted() {
    run(0, |world, [first, ..]| {
        resize(world, &NODES, VOLUME_BYTES);
        let value = "x".repeat(60 * VALUE_BYTES);
        call(world, first, &format!("SET 0 {value}")).unwrap();
        world.run_for(secs(8));
        assert!(is_refused(set(world, first, 1)));
        drain(world, first, 1);
    });
}

#[test]
fn small_members_count_with_their_size_in_a_checkpoint() {
    run(0, |world, [first, ..]| {
        resize(world, &NODES, VOLUME_BYTES / 4);
        let members: Vec<String> = (0..200).map(|it| it.to_string()).collect();
        let members = members.join(" ");
        let add = |key: &usize| is_refused(call(world, first, &format!("SADD {key} {members}")));
        let keys = (0..200).find(add).unwrap();
        assert!((18..28).contains(&keys), "{keys}");
        drain(world, first, keys / 2);
    });
}

#[test]
#[ignore = "slow"]
fn a_voter_that_returns_to_full_volumes_catches_up() {
    run(0, |world, [first, _, third]| {
        resize(world, &NODES, VOLUME_BYTES);
        for key in 0..30 {
            set(world, first, key).unwrap();
        }
        world.leave(third);
        fill(world, first);
        // The others drop their operation logs, so it needs a snapshot.
        world.run_for(secs(70));
        world.start(third);
        drain(world, first, 10);
    });
}

#[test]
#[ignore = "slow"]
fn one_small_volume_stops_no_write_and_recovers_after_deletions() {
    for seed in seeds(0..3) {
        run(seed, |world, [first, _, third]| {
            resize(world, &[third], VOLUME_BYTES);
            for key in 0..120 {
                set(world, first, key).unwrap();
            }
            world.until("it is not ready", secs(10), |it| {
                !health(it, third).is_ready()
            });
            drain(world, first, 120 - RECOVERABLE_KEYS);
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_small_volume_that_a_snapshot_would_nearly_fill_recovers_after_deletions() {
    run(0, |world, [first, _, third]| {
        world.lose_disk(third);
        resize(world, &[third], VOLUME_BYTES);
        for key in 0..80 {
            set(world, first, key).unwrap();
        }
        world.boot(third);
        world.run_for(secs(10));
        drain(world, first, 80 - RECOVERABLE_KEYS);
    });
}

#[test]
fn an_idle_voter_that_cannot_vote_is_unready_only_while_the_others_have_a_leader() {
    run(0, |world, [first, second, third]| {
        resize(world, &[third], 1);
        world.until("it is not ready", secs(15), |it| {
            !health(it, third).is_ready()
        });
        assert_eq!(
            health(world, third).readiness_problem(),
            Some(Condition::NotVoting)
        );
        set(world, third, 0).unwrap();
        assert!(health(world, first).is_ready() && health(world, second).is_ready());
        world.crash(second);
        world.until("it is ready", secs(15), |it| health(it, third).is_ready());
    });
}

#[test]
fn doctor_has_a_remedy_if_full_volumes_keep_leaving_voters_from_handing_over() {
    let (old, new) = (["n0", "n1"], ["n2", "n3"]);
    let simulation = Simulation::new(0).nodes(4).tick(secs(1) / 50);
    let simulation = simulation.configure(primary_mode).configure(|config| {
        config.data_dir = Some("data".into());
        config.set_cluster_size(2);
    });
    simulation.run(|world| {
        for nodes in [old, new] {
            for node in nodes {
                world.boot(node);
            }
            world.run_for(secs(8));
        }
        set(world, "n2", 0).unwrap();
        resize(world, &old, 1);
        for node in old {
            world.leave(node);
        }
        world.run_for(secs(20));
        assert!(set(world, "n2", 1).is_err());
        assert!(
            health(world, "n2")
                .conditions
                .contains(&Condition::NoMajority)
        );
        let presence = world.presence("n2");
        for remedy in presence.shared().read(|state, _| state.remedies()) {
            let Remedy::StartOrForget(name) = remedy else {
                panic!("{remedy:?} is no command");
            };
            run_command(world, "n2", &format!("FORGET {name}"));
        }
        world.run_for(secs(10));
        set(world, "n2", 1).unwrap();
        assert_eq!(call(world, "n3", "EXISTS 0 1").unwrap(), ["2"]);
    });
}
