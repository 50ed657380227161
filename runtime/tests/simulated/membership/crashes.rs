//! Nodes that crash or lose power.

use std::time::Duration;

use headcount::Presence;
use headcount::membership::MemberState;
use headcount_simulations::{Simulation, World, seeds};

use crate::inspect::{TIMEOUT, members, owned_entries, secs, set, value};

const NAMES: [&str; 3] = ["a", "b", "c"];

#[test]
fn a_dead_nodes_owned_entries_are_hidden_and_then_dropped() {
    for seed in seeds(0..2) {
        Simulation::of(NAMES)
            .seed(seed)
            .configure(|config| config.grace = secs(20))
            .run(|world| {
                world.start_all();
                world.on("c", async |presence| {
                    presence
                        .owned()
                        .sadd("online", ["carol", "chris"])
                        .await
                        .unwrap();
                    presence.sadd("lobby", "carol").await.unwrap();
                    presence.incrby("games", 3).await.unwrap();
                });
                world.settle();
                let dead = world.node("c").me().origin();
                world.power_off("c");
                let survivors = ["a", "b"];
                let elapsed = world.until("c's entries are hidden", TIMEOUT, |world| {
                    survivors
                        .iter()
                        .all(|node| members(world, node, "online").is_empty())
                });
                assert!(elapsed < secs(5), "hidden after {elapsed:?}");
                for node in survivors {
                    assert_eq!(world.state_of("c", node), Some(MemberState::Down));
                    assert_eq!(
                        owned_entries(world, node, dead),
                        2,
                        "{node} hides, and destroys nothing yet"
                    );
                }
                let elapsed = world.until("c's entries are dropped", TIMEOUT, |world| {
                    survivors
                        .iter()
                        .all(|node| owned_entries(world, node, dead) == 0)
                });
                assert!(elapsed > secs(15), "dropped after {elapsed:?}");
                world.settle();
                for node in survivors {
                    assert_eq!(world.state_of("c", node), None);
                    assert_eq!(
                        members(world, node, "lobby"),
                        set(&["carol"]),
                        "shared entries outlive their writer"
                    );
                    assert_eq!(value(world, node, "games").as_deref(), Some("3"));
                }
            });
    }
}

#[test]
fn a_dead_nodes_writes_are_relayed_by_the_only_peer_that_has_them() {
    for seed in seeds(0..2) {
        Simulation::of(NAMES).seed(seed).run(|world| {
            world.start_all();
            world.settle();
            world.partition(&["c"], &["b"]);
            world.on("c", async |presence| {
                presence.sadd("lobby", ["carol", "chris"]).await.unwrap();
                presence.incrby("games", 3).await.unwrap();
            });
            world.until("a has it", TIMEOUT, |world| {
                members(world, "a", "lobby").len() == 2
            });
            world.crash("c");
            world.heal();
            world.until("b has it from a", TIMEOUT, |world| {
                members(world, "b", "lobby") == set(&["carol", "chris"])
                    && value(world, "b", "games").as_deref() == Some("3")
            });
        });
    }
}

#[test]
fn a_node_rejoins_after_repeated_crashes_with_correct_counters() {
    for seed in seeds(0..2) {
        Simulation::of(NAMES).seed(seed).run(|world| {
            world.start_all();
            let mut incarnation = world.node("c").me().incarnation;
            for round in 1..=4 {
                world.on("c", async |presence| {
                    presence.incr("games").await.unwrap();
                    presence.owned().sadd("online", "c").await.unwrap();
                });
                world.on("a", async |presence| presence.incr("games").await.unwrap());
                world.settle();
                world.crash("c");
                world.on("b", async |presence| presence.incr("games").await.unwrap());
                world.start("c");
                world.settle();
                assert!(world.node("c").me().incarnation > incarnation);
                incarnation = world.node("c").me().incarnation;
                for node in NAMES {
                    assert_eq!(
                        value(world, node, "games"),
                        Some((3 * round).to_string()),
                        "round {round} on {node}"
                    );
                    assert_eq!(
                        members(world, node, "online"),
                        set(&[]),
                        "round {round} on {node}"
                    );
                }
            }
        });
    }
}

#[test]
fn a_single_survivor_restores_the_data_of_the_restarted_nodes() {
    for seed in seeds(0..2) {
        Simulation::of(NAMES).seed(seed).run(|world| {
            world.start_all();
            world.on("a", async |presence| {
                presence.sadd("lobby", ["alice", "bob"]).await.unwrap()
            });
            world.settle();
            world.crash("a");
            world.crash("b");
            world.until("c is on its own", TIMEOUT, |world| {
                world.state_of("a", "c") != Some(MemberState::Up)
            });
            world.start_all();
            world.settle();
            assert_eq!(members(world, "a", "lobby"), set(&["alice", "bob"]));
            assert_eq!(members(world, "b", "lobby"), set(&["alice", "bob"]));
        });
    }
}

/// A seed may go Down while another dead seed is being probed. Its earlier reply then proves
/// nothing.
#[test]
#[ignore = "slow"]
fn a_dead_seed_stays_down_while_another_is_probed() {
    for late_ms in [500, 1_500, 2_500, 3_500, 4_500] {
        Simulation::new(late_ms).nodes(4).run(|world| {
            world.start_all();
            world.until("all see each other", secs(20), World::is_settled);
            world.power_off("n1");
            world.until("n1 is Down", secs(10), |world| {
                world.state_of("n1", "n3") == Some(MemberState::Down)
            });
            world.run_for(Duration::from_millis(late_ms));
            world.power_off("n2");
            world.until("n2 is Down", secs(10), |world| {
                world.state_of("n2", "n3") == Some(MemberState::Down)
            });
            for _ in 0..100 {
                world.run_for(Duration::from_millis(200));
                for dead in ["n1", "n2"] {
                    assert_eq!(
                        world.state_of(dead, "n3"),
                        Some(MemberState::Down),
                        "{dead} {late_ms} {:?}",
                        world.now()
                    );
                }
            }
        });
    }
}
