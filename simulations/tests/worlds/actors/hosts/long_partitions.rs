//! The actors of the side that has kept its majority survive those of one that has proceeded, and
//! lost nodes block nothing.

use std::collections::BTreeSet;
use std::ops::Range;

use futures::future::join_all;
use headcount::presence::Ttl;
use headcount::{Presence as _, Watching as _};
use headcount_cluster::primitives::knobs::{Knob, KnobGuard};
use headcount_simulations::{Simulation, World, seeds};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use tokio::task::JoinHandle;

use crate::actors::guild::{
    GUILDS, IDLE_TIMEOUT, Order, cluster, expect_gold, guilds, heal, host_of, order, order_all,
    persistent,
};
use crate::actors::saves::confirmed_saves::confirmed_gold;
use crate::actors::split_brain::{PROCEED_TIME, forget, proceeding};
use crate::inspect::{run_command, secs, value};
use crate::seeds::seeds_with;
use crate::startup::start_without_absent_nodes;
use crate::tasks::spawn;

const GRACE_SECONDS: u64 = 10;
const NODES: [&str; 12] = [
    "n0", "n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8", "n9", "n10", "n11",
];

/// Runs a scenario in which the first nodes have started, and each guild has one gold.
fn run(simulation: Simulation, started: usize, scenario: impl FnOnce(&mut World) + Send) {
    let simulation = simulation.tick(secs(1) / 40).fail_on_panics();
    simulation
        .configure(|config| config.grace = secs(GRACE_SECONDS))
        .run(|world| {
            NODES[..started].iter().for_each(|node| world.boot(node));
            world.run_for(secs(6));
            expect_gold(world, "n0", &Order::AddAndWait(1), 1);
            scenario(world);
        });
}

fn wait_for_sleep(world: &mut World, nodes: &[&str]) {
    world.until("the actors sleep", secs(60), |world| {
        nodes
            .iter()
            .all(|it| world.node(it).stats().presence.actors == 0)
    });
}

fn run_for_random(world: &mut World, seconds: Range<u64>) {
    world.run_for(secs(rand::rng().random_range(seconds)));
}

#[test]
fn running_actors_of_the_larger_side_keep_even_their_unsaved_state() {
    crate::membership::log::capture_warnings();
    run(proceeding(cluster::<false>(1, 4)), 4, |world| {
        world.partition(&["n3"], &NODES[..3]);
        world.run_for(PROCEED_TIME);
        expect_gold(world, "n0", &Order::AddUnsaved(100), 101);
        expect_gold(world, "n3", &Order::AddAndWait(7), 8);
        heal(world);
        expect_gold(world, "n3", &Order::Read, 101);
        let warnings = crate::membership::log::warnings_with(
            "from n3 is discarded, because its side has proceeded",
        );
        assert_eq!(warnings.len(), GUILDS);
    });
}

#[test]
fn the_side_with_most_voters_wins_after_a_mistaken_forget_although_it_has_fewer_nodes() {
    run(cluster::<false>(1, 6), 3, |world| {
        world.partition(&NODES[2..6], &NODES[..2]);
        forget(world, "n2", &NODES[..2]);
        for node in &NODES[3..6] {
            world.start(node);
        }
        expect_gold(world, "n0", &Order::AddUnsaved(100), 101);
        expect_gold(world, "n2", &Order::AddAndWait(7), 8);
        heal(world);
        expect_gold(world, "n2", &Order::Read, 101);
        assert_eq!(
            run_command(world, "n1", "ACTORS CONFLICTS").len(),
            1 + GUILDS
        );
    });
}

#[test]
fn a_side_that_has_long_lost_its_majority_does_not_roll_back_one_that_has_proceeded() {
    run(cluster::<false>(1, 3), 3, |world| {
        world.partition(&["n2"], &NODES[..2]);
        world.run_for(secs(8));
        expect_gold(world, "n0", &Order::AddAndWait(100), 101);
        world.power_off("n1");
        forget(world, "n2", &NODES[..2]);
        world.run_for(secs(25));
        expect_gold(world, "n2", &Order::AddAndWait(7), 8);
        heal(world);
        expect_gold(world, "n0", &Order::Read, 8);
    });
}

#[test]
fn epochs_exceed_those_that_were_lost_with_most_voters() {
    let epochs = |world: &mut World, node| -> Vec<u64> {
        let all = order_all(world, node, &Order::ReadEpoch).into_iter();
        all.map(Result::unwrap).collect()
    };
    run(cluster::<false>(1, 3), 3, |world| {
        world.partition(&["n2"], &NODES[..2]);
        world.run_for(secs(6));
        let lost = epochs(world, "n0");
        NODES[..2].iter().for_each(|node| world.power_off(node));
        forget(world, "n2", &NODES[..2]);
        world.run_for(secs(5));
        let later = epochs(world, "n2");
        assert!(
            lost.iter().zip(&later).all(|(lost, it)| it > lost),
            "{lost:?} {later:?}"
        );
    });
}

/// A host of the larger side whose new claim has been accepted, and which has not stored a snapshot in that
/// epoch yet.
fn adopting_host(world: &World) -> Option<String> {
    let mut places = NODES[..4]
        .iter()
        .flat_map(|node| (0..GUILDS).map(move |id| (node, id)));
    places.find_map(|(node, id)| {
        let claim = world
            .read(node, async |it| {
                it.get(format!("headcount:actor:1:guild:{id}")).await
            })
            .ok()??;
        let fields: Vec<&str> = str::from_utf8(&claim).unwrap().split(' ').collect();
        let (host, epoch, key) = (
            fields[0],
            fields[2],
            format!("headcount:saved:1:guild:{}", fields[3]),
        );
        let snapshot = world.read(host, async |it| it.hget(key, epoch).await);
        (host != "n3" && snapshot == Ok(None)).then(|| host.to_owned())
    })
}

#[test]
#[ignore = "slow"]
fn the_larger_side_wins_if_a_host_fails_while_it_applies_the_vote() {
    for seed in seeds(0..4) {
        let simulation = cluster::<false>(seed, 4).latency(secs(1) / 30..secs(1) / 25);
        run(proceeding(simulation), 4, |world| {
            world.partition(&["n3"], &NODES[..3]);
            world.run_for(PROCEED_TIME);
            expect_gold(world, "n0", &Order::AddAndWait(100), 101);
            expect_gold(world, "n3", &Order::AddAndWait(7), 8);
            world.heal();
            world.until("a vote is applied", secs(90), |world| {
                adopting_host(world).is_some()
            });
            let host = adopting_host(world).unwrap();
            if seed % 2 == 0 {
                world.crash(&host);
            } else {
                world.pause(&host);
                world.run_for(secs(8));
                world.resume(&host);
            }
            world.run_for(secs(20));
            expect_gold(world, "n3", &Order::Read, 101);
        });
    }
}

#[test]
fn a_winner_that_was_changing_hosts_does_not_get_the_losers_snapshot() {
    run(proceeding(cluster::<false>(1, 4)), 4, |world| {
        world.partition(&["n3"], &NODES[..3]);
        world.run_for(PROCEED_TIME);
        expect_gold(world, "n0", &Order::AddAndWait(100), 101);
        expect_gold(world, "n3", &Order::Add(7), 8);
        world.power_off("n1");
        // As if it had claimed its actors in the next odd epoch, and stored no snapshot yet.
        world.on("n0", async |presence| {
            let mut changed = 0;
            for key in (0..GUILDS).map(|id| format!("headcount:actor:1:guild:{id}")) {
                let claim = presence.get(&key).await.unwrap().unwrap();
                let claim = str::from_utf8(&claim).unwrap();
                if claim.starts_with("n1 ") && claim.contains(" 1 ") {
                    presence
                        .set(&key, claim.replace(" 1 ", " 3 "))
                        .await
                        .unwrap();
                    changed += 1;
                }
            }
            assert!(changed > 0);
        });
        heal(world);
        expect_gold(world, "n3", &Order::Read, 101);
    });
}

#[test]
#[ignore = "slow"]
fn saves_of_the_larger_side_survive_if_their_host_is_paused_through_the_heal() {
    for nodes in [3, 4] {
        run(proceeding(cluster::<false>(1, nodes)), nodes, |world| {
            NODES[3..nodes].iter().for_each(|node| world.crash(node));
            world.run_for(secs(2));
            world.partition(&["n2"], &NODES[..2]);
            let mut ids = (0..GUILDS).map(|id| id.to_string());
            let id = ids.find(|id| host_of(world, "n0", id) == "n0").unwrap();
            world.until(
                "the other side has restored the actor",
                PROCEED_TIME,
                |world| host_of(world, "n2", &id) == "n2",
            );
            order(world, "n0", &id, Order::AddAndWait(100));
            world.pause("n0");
            world.heal();
            world.run_for(secs(8));
            world.resume("n0");
            heal(world);
            assert_eq!(order(world, "n2", &id, Order::Read).gold, 101);
        });
    }
}

/// n1 and n2 confirm a save that n0 lacks, and n1 restarts while n2 is paused. Without a disk, most
/// nodes then lack the save.
#[test]
#[ignore = "slow"]
fn a_save_survives_if_one_of_its_two_nodes_restarts_empty_while_the_other_is_paused() {
    let simulation = || cluster::<false>(1, 3);
    for simulation in [simulation(), persistent(simulation())] {
        run(simulation, 3, |world| {
            world.pause("n0");
            world.run_for(secs(7));
            expect_gold(world, "n2", &Order::AddAndWait(100), 101);
            world.leave("n1");
            world.pause("n2");
            world.resume("n0");
            world.run_for(secs(8));
            world.boot("n1");
            world.run_for(secs(8));
            let confirmed = confirmed_gold(world, "n0", &Order::AddAndWait(0));
            assert!(
                confirmed.iter().flatten().all(|it| *it == 101),
                "{confirmed:?}"
            );
            world.resume("n2");
            heal(world);
            expect_gold(world, "n2", &Order::Read, 101);
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_larger_side_wins_if_one_of_its_two_nodes_stops_during_the_heal() {
    for is_graceful in [true, false] {
        run(proceeding(cluster::<false>(1, 3)), 3, |world| {
            world.partition(&["n2"], &NODES[..2]);
            world.run_for(PROCEED_TIME);
            expect_gold(world, "n0", &Order::AddAndWait(100), 101);
            expect_gold(world, "n2", &Order::AddAndWait(7), 8);
            world.heal();
            if is_graceful {
                world.leave("n1");
            } else {
                world.crash("n1");
            }
            heal(world);
            expect_gold(world, "n2", &Order::Read, 101);
        });
    }
}

#[test]
#[ignore = "slow"]
fn nodes_that_start_during_the_heal_do_not_outvote_the_larger_side() {
    for simulation in [cluster::<false>(1, 5), persistent(cluster::<false>(1, 5))] {
        run(proceeding(simulation), 3, |world| {
            world.partition(&["n0", "n3", "n4"], &["n1", "n2"]);
            world.run_for(PROCEED_TIME);
            expect_gold(world, "n1", &Order::AddAndWait(100), 101);
            expect_gold(world, "n0", &Order::AddAndWait(7), 8);
            world.boot("n3");
            world.boot("n4");
            world.run_for(secs(1) / 4);
            heal(world);
            expect_gold(world, "n0", &Order::Read, 101);
        });
    }
}

#[test]
fn of_two_equal_sides_the_one_that_has_kept_serving_wins() {
    for (serving, stopped) in [("n0", "n1"), ("n1", "n0")] {
        run(proceeding(persistent(cluster::<false>(1, 2))), 2, |world| {
            world.partition(&[serving], &[stopped]);
            world.run_for(PROCEED_TIME);
            expect_gold(world, stopped, &Order::AddAndWait(7), 8);
            world.leave(stopped);
            expect_gold(world, serving, &Order::AddAndWait(100), 101);
            world.boot(stopped);
            heal(world);
            expect_gold(world, stopped, &Order::Read, 101);
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_save_that_has_waited_for_the_vote_is_confirmed_only_on_the_winning_side() {
    for seed in seeds(0..2) {
        let simulation = cluster::<false>(seed, 3).latency(secs(1) / 30..secs(1) / 10);
        run(proceeding(simulation), 3, |world| {
            world.partition(&["n2"], &NODES[..2]);
            world.run_for(PROCEED_TIME);
            expect_gold(world, "n0", &Order::AddAndWait(100), 101);
            expect_gold(world, "n2", &Order::Add(7), 8);
            world.on("n0", async |it| it.set("met", 1).await).unwrap();
            world.heal();
            world.until("the sides meet", secs(30), |it| {
                value(it, "n2", "met").is_some()
            });
            let guilds = guilds::<false>(&world.node("n2"));
            let confirmed = world.on("n2", async move |_| {
                let save = async |number: u32| {
                    tokio::time::sleep(secs(1) / 70 * number).await;
                    let guild = guilds.get((number as usize % GUILDS).to_string());
                    Some(guild.ask(Order::AddAndWait(0)).await.ok()?.ok()?.gold)
                };
                join_all((0..400).map(save)).await
            });
            let gold: BTreeSet<u64> = confirmed.into_iter().flatten().collect();
            assert_eq!(gold, [101].into());
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_larger_side_wins_after_the_sides_have_forgotten_each_other() {
    run(proceeding(cluster::<false>(1, 3)), 3, |world| {
        let _knobs = KnobGuard::set(&[(Knob::TombstoneRetentionSeconds, 10)]);
        world.partition(&["n2"], &NODES[..2]);
        world.run_for(secs(GRACE_SECONDS + 50));
        expect_gold(world, "n0", &Order::AddAndWait(100), 101);
        expect_gold(world, "n2", &Order::AddAndWait(7), 8);
        heal(world);
        expect_gold(world, "n2", &Order::Read, 101);
    });
}

#[test]
#[ignore = "slow"]
fn sleepers_of_the_larger_side_survive_a_later_writer_in_the_same_epoch() {
    let reason = "the writer saves when it has received only an earlier snapshot of the sleeper";
    for seed in seeds_with(0..2, &[(420_008, reason), (224_854_077, reason)]) {
        run(proceeding(cluster::<true>(seed, 4)), 4, |world| {
            wait_for_sleep(world, &NODES[..4]);
            world.partition(&["n3"], &NODES[..3]);
            world.run_for(PROCEED_TIME);
            expect_gold(world, "n0", &Order::AddAndWait(100), 101);
            wait_for_sleep(world, &NODES[..3]);
            expect_gold(world, "n3", &Order::AddAndWait(7), 8);
            heal(world);
            expect_gold(world, "n3", &Order::Read, 101);
        });
    }
}

#[test]
#[ignore = "slow"]
fn an_actor_whose_copies_the_smaller_side_has_lost_does_not_expire() {
    run(proceeding(cluster::<false>(1, 6)), 6, |world| {
        expect_gold(world, "n0", &Order::Add(1), 2);
        world.run_for(secs(3));
        world.partition(&["n5"], &NODES[..5]);
        world.run_for(PROCEED_TIME);
        assert!(
            order_all(world, "n5", &Order::Read)
                .iter()
                .any(Result::is_err)
        );
        heal(world);
        expect_gold(world, "n5", &Order::Read, 2);
        world.read("n0", async |presence| {
            for entry in presence
                .watch_prefix("headcount:saved:1:guild:")
                .await
                .unwrap()
                .current()
                .unwrap()
            {
                assert_eq!(presence.ttl(entry.key).await, Ok(Ttl::Never));
            }
        });
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_restarts_behind_a_partition_replaces_no_actor() {
    let runs = seeds(0..10).map(|seed| (seed, true));
    for (seed, has_disks) in runs.chain([(1, false)]) {
        let simulation = cluster::<false>(seed, 3);
        let simulation = if has_disks {
            persistent(simulation)
        } else {
            simulation
        };
        run(proceeding(simulation), 3, |world| {
            world.leave("n2");
            world.partition(&["n2"], &NODES[..2]);
            start_without_absent_nodes(world, "n2");
            expect_gold(world, "n0", &Order::AddAndWait(100), 101);
            world.run_for(secs(if has_disks { 62 } else { 1 }));
            expect_gold(world, "n2", &Order::AddAndWait(7), 7 + u64::from(has_disks));
            heal(world);
            expect_gold(world, "n2", &Order::Read, 101);
        });
    }
}

/// A verdict of Gone from the restarted node would make the others reincarnate at the heal.
#[test]
fn a_node_that_restarts_behind_a_partition_costs_the_others_no_lock() {
    for seed in seeds(0..2) {
        run(persistent(cluster::<false>(seed, 3)), 3, |world| {
            let holders = ["n0", "n1"].map(|name| {
                spawn(world, name, async move |node| {
                    node.lock(name).await.unwrap().lost().await;
                })
            });
            let origins = |world: &World| ["n0", "n1"].map(|it| world.node(it).me().origin());
            let before = origins(world);
            world.leave("n2");
            world.partition(&["n2"], &NODES[..2]);
            start_without_absent_nodes(world, "n2");
            world.run_for(secs(3 * GRACE_SECONDS));
            heal(world);
            assert!(
                !holders.iter().any(JoinHandle::is_finished),
                "a lock is lost"
            );
            assert_eq!(origins(world), before);
        });
    }
}

#[test]
#[ignore = "slow"]
fn two_survivors_of_ten_nodes_serve_and_later_win_a_partition() {
    run(
        proceeding(persistent(cluster::<true>(1, 11))),
        10,
        |world| {
            wait_for_sleep(world, &NODES[..10]);
            NODES[2..10].iter().for_each(|node| world.power_off(node));
            // With so many dead members, gossip takes a varying time to suspect the last one.
            world.until("they have timed out", secs(GRACE_SECONDS + 10), |world| {
                let is_gone = |node| ["n0", "n1"].map(|at| world.state_of(node, at)) == [None; 2];
                NODES[2..10].iter().copied().all(is_gone)
            });
            world.run_for(PROCEED_TIME);
            expect_gold(world, "n0", &Order::AddAndWait(1), 2);
            wait_for_sleep(world, &NODES[..2]);
            world.run_for(IDLE_TIMEOUT);
            world.start("n10");
            world.partition(&["n0"], &["n1", "n10"]);
            world.run_for(PROCEED_TIME);
            expect_gold(world, "n10", &Order::AddAndWait(100), 102);
            expect_gold(world, "n0", &Order::AddAndWait(7), 9);
            heal(world);
            expect_gold(world, "n0", &Order::Read, 102);
        },
    );
}

#[test]
#[ignore = "slow"]
fn no_later_start_waits_for_a_lost_disk() {
    run(persistent(cluster::<true>(1, 4)), 3, |world| {
        wait_for_sleep(world, &NODES[..3]);
        world.power_off("n2");
        world.run_for(secs(5));
        world.start("n3");
        expect_gold(world, "n3", &Order::AddAndWait(1), 2);
        let survivors = ["n0", "n1", "n3"];
        wait_for_sleep(world, &survivors);
        world.run_for(secs(2));
        for node in survivors {
            world.power_off(node);
        }
        for node in survivors {
            world.boot(node);
        }
        world.run_for(secs(8));
        expect_gold(world, "n3", &Order::Read, 2);
    });
}

/// Three nodes against two. Each side keeps one seed, and may replace its other nodes.
#[test]
#[ignore = "slow"]
fn the_larger_side_wins_with_random_lengths_orders_and_new_names_on_both_sides() {
    let reason = "a node of the smaller side gets the other side's claim first";
    for seed in seeds_with(0..3, &[(7, reason)]) {
        let simulation = if seed % 3 == 0 {
            cluster::<false>(seed, 8)
        } else {
            cluster::<true>(seed, 8)
        };
        let simulation = if seed % 2 == 0 {
            simulation
        } else {
            persistent(simulation)
        };
        // With latency, claims change while the sides are still merging.
        let latency = secs(1) / [40, 500, 25, 100, 60][seed as usize % 5];
        run(
            proceeding(simulation.latency(latency / 2..latency)),
            5,
            |world| {
                run_for_random(world, 0..10);
                world.partition(&["n0", "n2", "n3", "n5", "n6"], &["n1", "n4", "n7"]);
                world.run_for(PROCEED_TIME);
                let mut replacements = vec![("n2", "n5"), ("n3", "n6"), ("n4", "n7")];
                replacements.shuffle(&mut rand::rng());
                replacements.truncate(3 - seed as usize % 4);
                let mut gold = 101;
                expect_gold(world, "n0", &Order::AddAndWait(100), gold);
                for (old, new) in replacements {
                    world.start(new);
                    world.leave(old);
                    run_for_random(world, 0..25);
                    gold += 100;
                    expect_gold(world, "n0", &Order::AddAndWait(100), gold);
                    order_all(world, "n1", &Order::Add(7));
                }
                run_for_random(world, 0..12);
                // The smaller side keeps writing while the partition heals.
                let guilds = guilds::<false>(&world.node("n1"));
                let writes = rand::random_range(0..150);
                world.on("n1", async move |_| {
                    tokio::task::spawn_local(async move {
                        for id in (0..GUILDS).cycle().take(writes) {
                            drop(guilds.get(id.to_string()).tell(Order::AddAndWait(0)));
                            tokio::time::sleep(secs(1) / 20).await;
                        }
                    });
                });
                heal(world);
                expect_gold(world, "n1", &Order::Read, gold);
                world.crash("n0");
                world.run_for(secs(2));
                expect_gold(world, "n1", &Order::Read, gold);
            },
        );
    }
}
