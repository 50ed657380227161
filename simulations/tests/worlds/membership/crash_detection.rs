//! Crash detection: how soon a dead process is Down, and the firewalls that look like one.

use std::time::Duration;

use futures::future::join_all;
use headcount::Presence;
use headcount::membership::MemberState;
use headcount_simulations::{Simulation, World, seeds};

use crate::inspect::{members, secs, set, value};

const HALF_A_SECOND: Duration = Duration::from_millis(500);

/// Starts all nodes, each with its name as an ephemeral member of `online`.
fn start(world: &mut World) {
    world.start_all();
    for node in world
        .running()
        .into_iter()
        .map(str::to_owned)
        .collect::<Vec<_>>()
    {
        let name = node.clone();
        world.on(&node, async move |presence| {
            presence.owned().sadd("online", name).await.unwrap();
        });
    }
    world.settle();
}

/// Increments twenty keys, and returns how long that took.
fn count(world: &mut World, node: &str) -> Duration {
    let began = world.now();
    world.on(node, async |presence| {
        let atomic = presence.atomic();
        for counted in join_all((0..20).map(|key| atomic.incr(key.to_string()))).await {
            counted.unwrap();
        }
    });
    world.now().saturating_sub(began)
}

/// Asserts for ten seconds that every node considers every other Up.
#[track_caller]
fn assert_all_stay_up(world: &mut World, span: Duration) {
    let end = world.now() + span;
    while world.now() < end {
        world.run_for(HALF_A_SECOND / 10);
        for observer in world.running() {
            for other in world.running() {
                let state = world.state_of(other, observer);
                assert_eq!(state, Some(MemberState::Up), "{other} at {observer}");
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_entries_of_crashed_nodes_are_hidden_within_half_a_second_and_stay_hidden() {
    for (nodes, victims) in [(2, 1), (3, 1), (3, 2), (5, 2)] {
        for seed in seeds(0..4) {
            Simulation::new(seed).nodes(nodes).run(|world| {
                start(world);
                (0..victims).for_each(|node| world.crash(&format!("n{node}")));
                for _ in 0..12 {
                    world.run_for(HALF_A_SECOND);
                    for node in world.running() {
                        assert_eq!(members(world, node, "online"), set(&world.running()));
                    }
                }
            });
        }
    }
}

#[test]
fn atomic_commands_continue_within_a_second_of_any_kills() {
    let cases: [(&[&str], &str, Duration); 4] = [
        (&["n2"], "n0", HALF_A_SECOND),
        (&["n0"], "n1", secs(1)),
        (&["n1", "n2"], "n0", secs(1)),
        (&["n0", "n1"], "n2", secs(1)),
    ];
    for seed in seeds(0..2) {
        for (victims, survivor, limit) in cases {
            Simulation::new(seed).run(|world| {
                start(world);
                count(world, survivor);
                world.settle();
                for victim in victims {
                    world.crash(victim);
                }
                let took = count(world, survivor);
                assert!(took < limit, "{victims:?}: {took:?}");
                assert_eq!(value(world, survivor, "7").as_deref(), Some("2"));
            });
        }
    }
}

#[test]
fn a_node_that_loses_power_or_is_paused_is_down_only_after_the_detection_time() {
    for fail in [World::power_off as fn(&mut World, &str), World::pause] {
        Simulation::new(1).run(|world| {
            start(world);
            fail(world, "n2");
            let took = world.until("n2 is Down", secs(5), |world| {
                world.state_of("n2", "n0") == Some(MemberState::Down)
            });
            assert!(took >= secs(2), "{took:?}");
        });
    }
}

#[test]
fn a_node_whose_tcp_is_rejected_is_not_taken_for_crashed_even_with_packet_loss() {
    for seed in seeds(0..2) {
        Simulation::new(seed).run(|world| {
            start(world);
            for other in ["n0", "n1"] {
                for (from, to) in [(other, "n2"), ("n2", other)] {
                    world.lose(from, to, 10);
                    world.reject_tcp(from, to);
                }
            }
            // A crash check ends within two seconds. Only broken links can make a node Down later.
            assert_all_stay_up(world, secs(3));
            world.run_for(secs(7));
            for other in ["n0", "n1"] {
                assert_eq!(world.state_of("n2", other), Some(MemberState::Down));
                assert_eq!(world.state_of(other, "n2"), Some(MemberState::Up));
            }
        });
    }
}

#[test]
fn a_node_that_one_peer_can_reach_stays_up() {
    for seed in seeds(0..2) {
        Simulation::new(seed).nodes(4).run(|world| {
            start(world);
            // For n0, both n2 and n3 look crashed, and n1 agrees about n3. But n2 reaches n3.
            for (one, other) in [("n0", "n2"), ("n0", "n3"), ("n1", "n3")] {
                world.reject(one, other);
                world.reject(other, one);
            }
            assert_all_stay_up(world, secs(10));
        });
    }
}

#[test]
fn a_firewall_that_rejects_everything_is_a_partition_and_heals_as_one() {
    for (seed, length) in seeds(0..4).zip([1, 5, 40].into_iter().cycle()) {
        Simulation::new(seed).run(|world| {
            start(world);
            let before = world.node("n2").me();
            for other in ["n0", "n1"] {
                world.reject(other, "n2");
                world.reject("n2", other);
            }
            world.run_for(HALF_A_SECOND);
            assert_eq!(members(world, "n0", "online"), set(&["n0", "n1"]));
            assert_eq!(members(world, "n2", "online"), set(&["n2"]));
            count(world, "n0");
            let refused = world.on("n2", async |it| it.atomic().incr("7").await);
            assert!(refused.is_err_and(|error| !error.may_have_been_executed()));
            world.run_for(secs(length) / 4);
            world.heal();
            world.settle();
            for node in ["n0", "n1", "n2"] {
                assert_eq!(members(world, node, "online"), set(&["n0", "n1", "n2"]));
                assert_eq!(value(world, node, "7").as_deref(), Some("1"));
            }
            assert_eq!(world.node("n2").me(), before);
        });
    }
}
