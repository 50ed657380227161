//! Who may confirm a save, which state survives a heal, and what remains of the other.

use futures::future::join_all;
use headcount::Presence as _;
use headcount::actors::ActorError;
use headcount_simulations::{Simulation, World, seeds};

use crate::actors::guild::{
    GUILDS, Order, cluster, expect_gold, guilds, heal, order_all, other_than, try_order,
};
use crate::actors::saves::confirmed_saves::confirmed_gold;
use crate::actors::split_brain::{PROCEED_TIME, proceeding};
use crate::inspect::{run_command, secs};
use crate::startup::start_without_absent_nodes;

/// Starts these nodes with the first three machines as seeds, and makes them found a cluster even if
/// they reach too few of those.
fn boot_without_the_others(world: &mut World, nodes: &[&str]) {
    for node in nodes {
        // A configured node keeps the seeds that have not started yet.
        world.configure(node, |_| ());
    }
    for node in &nodes[1..] {
        world.boot(node);
    }
    start_without_absent_nodes(world, nodes[0]);
    world.until("they are ready", secs(20), |world| {
        nodes.iter().all(|it| world.is_ready(it))
    });
}

/// Runs a scenario in which these nodes have started, and each guild has one gold.
fn run(simulation: Simulation, nodes: &[&str], scenario: impl FnOnce(&mut World) + Send) {
    simulation.tick(secs(1) / 25).fail_on_panics().run(|world| {
        boot_without_the_others(world, nodes);
        world.run_for(secs(2));
        expect_gold(world, nodes[0], &Order::AddAndWait(1), 1);
        scenario(world);
    });
}

#[test]
#[ignore = "slow"]
fn machines_that_are_lost_a_minute_apart_block_no_save() {
    run(cluster::<false>(1, 4), &["n0", "n1", "n2", "n3"], |world| {
        for gold in 2..=4 {
            let leader = world.node(world.running()[0]).leader().unwrap().to_string();
            let lost = other_than(world, &[&leader]);
            world.power_off(&lost);
            world.run_for(secs(5));
            expect_gold(world, &leader, &Order::AddAndWait(1), gold);
            world.run_for(secs(60));
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_has_lost_two_others_at_once_confirms_nothing_after_a_minute() {
    run(cluster::<false>(1, 3), &["n0", "n1", "n2"], |world| {
        world.partition(&["n0"], &["n1", "n2"]);
        world.run_for(secs(70));
        assert_eq!(
            confirmed_gold(world, "n0", &Order::AddAndWait(0)),
            [None; GUILDS]
        );
    });
}

#[test]
fn seventy_seconds_of_isolation_on_two_nodes_lose_no_confirmed_save() {
    run(cluster::<false>(1, 2), &["n0", "n1"], |world| {
        let leader = world.node("n0").leader().unwrap().to_string();
        let other = other_than(world, &[&leader]);
        world.partition(&["n0"], &["n1"]);
        world.run_for(secs(70));
        let saved = try_order(world, &other, "0", Order::AddAndWait(7));
        assert!(
            matches!(&saved, Err(ActorError::NotReached { reason, .. }) if reason.contains("FORGET")),
            "{saved:?}"
        );
        assert_eq!(
            confirmed_gold(world, &other, &Order::AddAndWait(7)),
            [None; GUILDS]
        );
        expect_gold(world, &leader, &Order::AddAndWait(100), 101);
        heal(world);
        expect_gold(world, &other, &Order::Read, 101);
    });
}

#[test]
#[ignore = "slow"]
fn blank_actors_never_replace_those_with_a_history() {
    // The late side is as large, or larger. Its actors are read, saved and moved, but not changed.
    for (early, late) in [("n0", &["n1"][..]), ("n1", &["n0"]), ("n2", &["n0", "n1"])] {
        run(cluster::<false>(1, 3), &[early], |world| {
            world.partition(&[early], late);
            boot_without_the_others(world, late);
            world.run_for(secs(5));
            expect_gold(world, late[0], &Order::AddAndWait(0), 0);
            if let [_, second] = late {
                world.leave(second);
                world.start(second);
                world.run_for(secs(3));
            }
            heal(world);
            expect_gold(world, late[0], &Order::Read, 1);
            assert_eq!(run_command(world, early, "ACTORS CONFLICTS").len(), 1);
        });
    }
}

#[test]
fn of_two_nodes_that_have_both_created_an_actor_the_older_wins() {
    for (early, late) in [("n0", "n1"), ("n1", "n0")] {
        run(cluster::<false>(1, 2), &[early], |world| {
            world.partition(&[early], &[late]);
            boot_without_the_others(world, &[late]);
            world.run_for(secs(5));
            expect_gold(world, late, &Order::AddAndWait(7), 7);
            heal(world);
            expect_gold(world, late, &Order::Read, 1);
        });
    }
}

#[test]
fn a_late_server_loses_to_a_node_that_takes_it_for_the_other_side() {
    run(cluster::<false>(1, 2), &["n0", "n1"], |world| {
        world.power_off("n0");
        world.partition(&["n0"], &["n1"]);
        boot_without_the_others(world, &["n0"]);
        world.run_for(secs(5));
        expect_gold(world, "n0", &Order::AddAndWait(7), 7);
        heal(world);
        expect_gold(world, "n0", &Order::Read, 1);
    });
}

#[test]
#[ignore = "slow"]
fn an_actor_that_has_ended_does_not_begin_blank_after_its_paused_host_has_crashed() {
    run(
        proceeding(cluster::<false>(1, 3)),
        &["n0", "n1", "n2"],
        |world| {
            world.pause("n2");
            world.partition(&["n2"], &["n0", "n1"]);
            world.run_for(secs(10));
            order_all(world, "n0", &Order::Stop);
            world.resume("n2");
            world.run_for(PROCEED_TIME);
            heal(world);
            world.crash("n2");
            world.run_for(secs(2));
            let guilds = guilds::<false>(&world.node("n0"));
            let states = world.on("n0", async move |_| {
                let read = async |id: usize| guilds.get(id.to_string()).ask(Order::Read).await;
                join_all((0..GUILDS).map(read)).await
            });
            let gold: Vec<_> = (states.into_iter().flatten())
                .map(|it| it.unwrap().gold)
                .collect();
            assert!(!gold.is_empty() && !gold.contains(&0), "{gold:?}");
        },
    );
}

#[test]
#[ignore = "slow"]
fn the_heal_of_two_nodes_discards_no_save_that_it_confirms() {
    for seed in seeds(0..2) {
        let simulation = cluster::<false>(seed, 2).latency(secs(1) / 30..secs(1) / 10);
        run(simulation, &["n0", "n1"], |world| {
            world.partition(&["n0"], &["n1"]);
            world.run_for(secs(12));
            // The gold now shows whether a state has come from the leader's side.
            let leader = ["n0", "n1"]
                .into_iter()
                .find(|it| world.node(it).leader().is_some());
            expect_gold(world, leader.unwrap(), &Order::Add(1_000_000), 1_000_001);
            world.heal();
            let sides = ["n0", "n1"].map(|node| guilds::<false>(&world.node(node)));
            let (sender, receiver) = std::sync::mpsc::channel();
            for (node, guilds) in ["n0", "n1"].into_iter().zip(sides) {
                let sender = sender.clone();
                let saves = async move {
                    let save = async |number: u32| {
                        tokio::time::sleep(secs(1) / 60 * number).await;
                        let id = number as usize % GUILDS;
                        if let Ok(Ok(state)) =
                            guilds.get(id.to_string()).ask(Order::AddAndWait(1)).await
                        {
                            sender.send((id, state.gold)).unwrap();
                        }
                    };
                    join_all((0..360).map(save)).await
                };
                world.on(node, async |_| drop(tokio::task::spawn_local(saves)));
            }
            world.run_for(secs(20));
            let kept = order_all(world, "n0", &Order::Read);
            let confirmed: Vec<_> = receiver.try_iter().collect();
            assert!(confirmed.len() > 100);
            for (id, gold) in confirmed {
                let kept = kept[id].clone().unwrap();
                assert!(
                    (gold..gold + 1000).contains(&kept),
                    "{id} has confirmed {gold}, but has {kept}"
                );
            }
        });
    }
}

#[test]
fn the_survivor_of_the_larger_side_wins_after_the_host_has_crashed() {
    let simulation = cluster::<false>(1, 3).configure(|config| config.grace = secs(10));
    run(proceeding(simulation), &["n0", "n1", "n2"], |world| {
        world.partition(&["n2"], &["n0", "n1"]);
        world.run_for(PROCEED_TIME);
        expect_gold(world, "n0", &Order::AddAndWait(100), 101);
        world.crash("n1");
        world.run_for(secs(2));
        heal(world);
        expect_gold(world, "n2", &Order::Read, 101);
    });
}

#[test]
#[ignore = "slow"]
fn an_operator_can_read_the_discarded_states_for_a_day() {
    // With five nodes, the losers have backup nodes.
    for (nodes, small) in [(&["n0", "n1"][..], 1), (&["n0", "n1", "n2", "n3", "n4"], 2)] {
        run(
            proceeding(cluster::<false>(1, nodes.len())),
            nodes,
            |world| {
                world.partition(&nodes[..small], &nodes[small..]);
                world.run_for(PROCEED_TIME);
                expect_gold(world, nodes[0], &Order::Add(7), 8);
                expect_gold(world, nodes[small], &Order::Add(100), 101);
                world.run_for(secs(2));
                heal(world);
                let discarded = if order_all(world, "n0", &Order::Read)[0] == Ok(8) {
                    101
                } else {
                    8
                };
                assert_eq!(
                    run_command(world, "n1", "ACTORS CONFLICTS").len(),
                    1 + GUILDS
                );
                let rows = run_command(world, "n1", "ACTORS CONFLICTS guild 0");
                assert!(
                    matches!(&rows[..], [_, row] if row.contains(&format!(r#"0h00m {{"gold":{discarded},"#))),
                    "{rows:?}"
                );
                for node in nodes {
                    world.set_clock(node, 24 * 3_600_000);
                }
                world.run_for(secs(5));
                assert_eq!(run_command(world, "n1", "ACTORS CONFLICTS").len(), 1);
            },
        );
    }
}

#[test]
fn a_discarded_state_is_not_kept_in_memory_that_the_game_needs() {
    crate::membership::log::capture_warnings();
    let simulation =
        cluster::<false>(1, 3).configure(|config| config.limits.max_memory_bytes = 1 << 20);
    run(proceeding(simulation), &["n0", "n1", "n2"], |world| {
        expect_gold(world, "n0", &Order::Pad(80_000), 1);
        world.run_for(secs(2));
        world.partition(&["n2"], &["n0", "n1"]);
        world.run_for(PROCEED_TIME);
        heal(world);
        assert!(!crate::membership::log::warnings_with("too full to keep its snapshot").is_empty());
        world
            .on("n0", async |it| it.set("news", "x".repeat(10_000)).await)
            .unwrap();
    });
}
