//! Network partitions and their healing.

use headcount::Presence;
use headcount::membership::MemberState;
use headcount_simulations::{Simulation, World, seeds};

use crate::inspect::{TIMEOUT, field, members, owned_entries, secs, set, value};

const NAMES: [&str; 3] = ["a", "b", "c"];

#[test]
fn both_sides_of_a_partition_write_and_agree_after_it() {
    for seed in seeds(0..2) {
        Simulation::of(NAMES).seed(seed).run(|world| {
            world.start_all();
            world.on("a", async |presence| {
                presence.sadd("lobby", ["alice", "bob"]).await.unwrap();
                presence.incrby("games", 5).await.unwrap();
                presence.hset("rooms", "one", "old").await.unwrap();
            });
            world.settle();

            world.partition(&["a"], &["b", "c"]);
            world.on("a", async |presence| {
                presence.sadd("lobby", "carol").await.unwrap();
                presence.srem("lobby", "alice").await.unwrap();
                presence.incrby("games", 10).await.unwrap();
                presence.hset("rooms", "two", "a's").await.unwrap();
            });
            world.on("b", async |presence| {
                // Added again: a removal on the other side has not seen this one.
                presence.sadd("lobby", ["alice", "dave"]).await.unwrap();
                presence.incrby("games", 100).await.unwrap();
                presence.hset("rooms", "one", "b's").await.unwrap();
            });
            world.on("c", async |presence| {
                presence.incrby("games", 1000).await.unwrap()
            });
            world.run_for(secs(1));
            assert!(!world.agree(), "nothing passes");
            world.heal();
            world.settle();

            for node in NAMES {
                assert_eq!(
                    members(world, node, "lobby"),
                    set(&["bob", "carol", "dave", "alice"]),
                    "on {node}"
                );
                assert_eq!(
                    value(world, node, "games").as_deref(),
                    Some("1115"),
                    "on {node}"
                );
                assert_eq!(
                    field(world, node, "rooms", "one").as_deref(),
                    Some("b's"),
                    "on {node}"
                );
                assert_eq!(
                    field(world, node, "rooms", "two").as_deref(),
                    Some("a's"),
                    "on {node}"
                );
            }
        });
    }
}

#[test]
fn owned_entries_are_hidden_in_a_partition_and_return_within_two_seconds() {
    for seed in seeds(0..2) {
        Simulation::of(NAMES).seed(seed).run(|world| {
            world.start_all();
            for name in NAMES {
                world.on(name, async move |presence| {
                    presence.owned().sadd("online", name).await.unwrap()
                });
            }
            world.settle();
            world.partition(&["c"], &["a", "b"]);
            let elapsed = world.until("each side sees only itself", TIMEOUT, |world| {
                members(world, "c", "online") == set(&["c"])
                    && members(world, "a", "online") == set(&["a", "b"])
                    && members(world, "b", "online") == set(&["a", "b"])
            });
            assert!(elapsed < secs(5), "hidden after {elapsed:?}");
            world.run_for(secs(30));
            world.heal();
            let elapsed = world.until("everybody is seen again", TIMEOUT, |world| {
                NAMES
                    .iter()
                    .all(|node| members(world, node, "online") == set(&NAMES))
            });
            assert!(
                elapsed <= secs(2),
                "seed {seed}: shown again after {elapsed:?}"
            );
            world.settle();
        });
    }
}

#[test]
fn a_timed_out_node_rejoins_with_a_new_incarnation_and_its_owned_entries() {
    for seed in seeds(0..2) {
        Simulation::of(NAMES)
            .seed(seed)
            .configure(|config| config.grace = secs(3))
            .run(|world| {
                world.start_all();
                for name in NAMES {
                    world.on(name, async move |presence| {
                        presence.owned().sadd("online", name).await.unwrap();
                        presence.owned().hset("servers", name, "up").await.unwrap();
                        presence
                            .owned()
                            .set(format!("address:{name}"), name)
                            .await
                            .unwrap();
                        presence.owned().incrby("seats", 5).await.unwrap();
                        presence.sadd("lobby", name).await.unwrap();
                    });
                }
                world.settle();
                let before = world.node("c").me();
                world.partition(&["c"], &["a", "b"]);
                world.until("c is Gone for a and b, and they for c", TIMEOUT, |world| {
                    ["a", "b"].iter().all(|node| {
                        world.state_of("c", node).is_none()
                            && world.state_of(node, "c").is_none()
                            && owned_entries(world, node, before.origin()) == 0
                    })
                });
                world.on("c", async |presence| {
                    presence
                        .owned()
                        .sadd("online", "c's late guest")
                        .await
                        .unwrap()
                });
                world.on("a", async |presence| {
                    presence.srem("lobby", "c").await.unwrap()
                });
                world.heal();
                world.until("c has a new incarnation", TIMEOUT, |world| {
                    world.node("c").me().incarnation > before.incarnation
                });
                world.settle();

                let origin = world.node("c").me().origin();
                for node in NAMES {
                    assert_eq!(
                        members(world, node, "online"),
                        set(&["a", "b", "c", "c's late guest"]),
                        "on {node}"
                    );
                    assert_eq!(members(world, node, "lobby"), set(&["a", "b"]), "on {node}");
                    for name in NAMES {
                        assert_eq!(
                            field(world, node, "servers", name).as_deref(),
                            Some("up"),
                            "{name}'s on {node}"
                        );
                        assert_eq!(
                            value(world, node, &format!("address:{name}")).as_deref(),
                            Some(name),
                            "on {node}"
                        );
                    }
                    assert_eq!(
                        value(world, node, "seats").as_deref(),
                        Some("15"),
                        "on {node}: each owner's part, once"
                    );
                    assert_eq!(owned_entries(world, node, before.origin()), 0, "on {node}");
                    assert_eq!(owned_entries(world, node, origin), 5, "on {node}");
                    assert!(
                        world
                            .state_of(node, "a")
                            .is_some_and(|state| state == MemberState::Up)
                    );
                }
            });
    }
}

#[test]
fn a_minority_that_returns_after_the_grace_period_does_not_disturb_the_majority() {
    let all = ["a", "b", "c", "d", "e"];
    // The last case has a node that has never met the majority, and knows it only by its data.
    for (minority, restarted) in [(1, None), (2, None), (2, Some("b"))] {
        let (minority, majority) = all[..minority + 3].split_at(minority);
        let names = [minority, majority].concat();
        for seed in seeds(0..2) {
            let simulation = Simulation::of(names.clone()).seed(seed);
            let simulation = simulation.configure(|config| config.grace = secs(3));
            simulation.run(|world| {
                world.start_all();
                for &name in majority {
                    world.on(name, async move |presence| {
                        presence.owned().sadd("online", name).await.unwrap()
                    });
                }
                world.settle();
                let identities = |world: &World| -> Vec<_> {
                    majority.iter().map(|name| world.node(name).me()).collect()
                };
                let before = identities(world);
                let mut events = world.node("a").members();
                world.partition(minority, majority);
                world.run_for(secs(10));
                if let Some(name) = restarted {
                    world.leave(name);
                    world.start(name);
                }
                world.run_for(secs(10));
                let events = std::iter::from_fn(|| events.try_recv().ok());
                let gone = events.filter(|event| event.state == MemberState::Gone);
                let gone = gone.filter(|event| before.contains(&event.member));
                assert_eq!(gone.count(), 3, "the minority reports them as Gone");
                assert_eq!(members(world, "a", "online"), set(&[]));

                world.heal();
                world.until("all nodes show the majority's entries", TIMEOUT, |world| {
                    for name in majority {
                        assert_eq!(members(world, name, "online"), set(majority));
                    }
                    let is_back = |name: &&str| members(world, name, "online") == set(majority);
                    minority.iter().all(is_back)
                });
                world.settle();
                world.run_for(secs(35));
                assert_eq!(identities(world), before, "seed {seed}");
                for name in &names {
                    assert_eq!(members(world, name, "online"), set(majority));
                }
            });
        }
    }
}

/// Both nodes dial each other during the partition. Links that replaced each other would lose the
/// frames sent on them. That can happen only to the node with the smaller name, when the dials
/// cross within one round trip.
#[test]
fn after_a_heal_the_nodes_agree_on_one_connection() {
    for seed in seeds(0..4) {
        Simulation::of(["a", "b"]).seed(seed).run(|world| {
            let links_established = |world: &World| {
                ["a", "b"].map(|node| world.node(node).stats().cluster.links_established)
            };
            world.start_all();
            world.settle();
            let before = links_established(world);
            world.partition(&["a"], &["b"]);
            world.run_for(secs(10));
            world.heal();
            world.settle();
            world.run_for(secs(5));
            let [a, b] = links_established(world);
            assert_eq!(b, before[1] + 1);
            assert!(
                (1..=2).contains(&(a - before[0])),
                "{before:?}, then {a} and {b}"
            );
        });
    }
}

#[test]
fn writes_travel_through_a_third_node_within_a_second_while_one_link_is_broken() {
    for seed in seeds(0..2) {
        Simulation::of(NAMES).seed(seed).run(|world| {
            world.start_all();
            world.settle();
            world.partition(&["a"], &["c"]);
            // From before the link is found broken, until long after it was closed.
            for tenth in 0..150_u32 {
                world.read("a", async |presence| {
                    presence.set("tenth", tenth.to_string()).await.unwrap();
                });
                world.run_for(secs(1) / 10);
                let arrived =
                    value(world, "c", "tenth").map_or(0, |it| 1 + it.parse::<u32>().unwrap());
                let missing = tenth + 1 - arrived;
                assert!(missing < 10, "c lacks the last {missing} writes\n{world:?}");
            }
        });
    }
}
