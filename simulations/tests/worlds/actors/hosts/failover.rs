//! Actor failover: hosts that crash, pause, are partitioned or leave.

use std::collections::BTreeSet;

use futures::future::join_all;
use headcount::Presence as _;
use headcount_simulations::{Simulation, seeds};

use crate::actors::split_brain::{PROCEED_TIME, proceeding};
use crate::actors::tally::{
    NODES, POISON, TallyCommand, active_hosts, ask, assert_single_instance, cluster,
    collect_updates, create, log_count, on, run_default, run_scenario, tallies, tally_keys,
};
use crate::inspect::{secs, set};
use crate::startup::start_without_absent_nodes;
use crate::tasks::{spawn, wait_for_task};

#[test]
fn only_a_dead_hosts_actors_move_and_they_resume_from_their_snapshots() {
    for seed in seeds(0..2) {
        run_scenario(cluster(seed), |world| {
            let [host, other, _] = create(world, "a");
            let colocated = (0..12)
                .filter(|id| create(world, &id.to_string())[0] == host)
                .count();
            ask(world, other, "a", TallyCommand::Add(7)).unwrap();
            let follower = spawn(world, other, async |node| {
                collect_updates(tallies(&node).get("a").follow().await.unwrap()).await
            });
            world.run_for(secs(1));
            world.power_off(host);
            world.until("the actors fail over", secs(7), |_| {
                log_count("started") == 13 + colocated + 1
            });
            assert_eq!(ask(world, other, "a", TallyCommand::Add(1)), Ok(8));
            on(world, other, async |tallies| {
                tallies.get("a").tell(TallyCommand::Stop).unwrap();
            });
            // The link to the dead host times out about when the actor moves, and causes a gap of its
            // own, before or after the event.
            let mut updates = wait_for_task(world, follower);
            updates.dedup_by(|a, b| a == "gap" && b == "gap");
            assert!(
                updates == ["gap", "8"] || updates == ["gap", "8", "gap"],
                "{updates:?}"
            );
            assert_eq!(log_count("started"), 13 + colocated + 1);
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_resumed_host_runs_no_timers_or_messages_of_an_actor_that_has_moved() {
    for seed in seeds(0..4) {
        run_scenario(cluster(seed), |world| {
            let [host, other, _] = create(world, "a");
            world.pause(host);
            on(world, other, async |tallies| {
                tallies
                    .get("a")
                    .tell(TallyCommand::Mark("waiting".into()))
                    .unwrap();
            });
            world.run_for(secs(14));
            assert_eq!(ask(world, other, "a", TallyCommand::Add(1)), Ok(1));
            world.resume(host);
            assert_eq!(ask(world, host, "a", TallyCommand::Add(1)), Ok(2));
            world.run_for(secs(8));
            assert_single_instance();
            assert_eq!((log_count("started"), log_count("mark waiting")), (2, 0));
        });
    }
}

#[test]
fn a_lone_host_resumes_from_memory_after_a_pause() {
    run_scenario(cluster(1).nodes(1), |world| {
        create(world, "a");
        world.pause("n0");
        world.run_for(secs(14));
        world.resume("n0");
        assert_eq!(
            (
                ask(world, "n0", "a", TallyCommand::Add(1)),
                log_count("started")
            ),
            (Ok(1), 1)
        );
    });
}

#[test]
fn the_majority_sides_instance_survives_a_partition() {
    for seed in seeds(0..4) {
        run_scenario(proceeding(cluster(seed)).tick(secs(1) / 50), |world| {
            let mut nodes = create(world, "a");
            nodes.rotate_left(seed as usize % 2);
            let [lone, others @ ..] = nodes;
            world.partition(&[lone], &others);
            world.run_for(PROCEED_TIME);
            assert_eq!(
                (
                    ask(world, others[0], "a", TallyCommand::Add(5)),
                    ask(world, lone, "a", TallyCommand::Add(9))
                ),
                (Ok(5), Ok(9))
            );
            let larger = &active_hosts(world, "a") - &set(&[lone]);
            world.heal();
            world.run_for(secs(10));
            assert_eq!(active_hosts(world, "a"), larger);
            assert_eq!(
                NODES.map(|node| ask(world, node, "a", TallyCommand::Read)),
                [Ok(5), Ok(5), Ok(5)]
            );
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_minority_side_cannot_stop_or_replace_the_majoritys_actor() {
    // The minority side abandons the actor, creates another, or stops one that the majority has
    // also restarted.
    for (commands, creates, panics) in [
        (
            [TallyCommand::Add(POISON), TallyCommand::Panic],
            false,
            false,
        ),
        ([TallyCommand::Add(9), TallyCommand::Stop], true, false),
        ([TallyCommand::Add(9), TallyCommand::Stop], false, true),
    ] {
        run_scenario(proceeding(cluster(1)).tick(secs(1) / 50), |world| {
            let [host, other, lone] = create(world, "a");
            world.partition(&[lone], &[host, other]);
            world.run_for(PROCEED_TIME);
            ask(world, host, "a", TallyCommand::Add(5)).unwrap();
            drop(panics.then(|| ask(world, host, "a", TallyCommand::Panic)));
            world.run_for(secs(1));
            drop(commands.map(|command| ask(world, lone, "a", command)));
            drop(creates.then(|| {
                on(world, lone, async |tallies| {
                    tallies.create("a").await.unwrap()
                })
            }));
            world.run_for(secs(1));
            world.heal();
            world.run_for(secs(8));
            world.crash(host);
            world.run_for(secs(1));
            assert_eq!(
                ask(world, lone, "a", TallyCommand::Read),
                Ok(5),
                "{creates} {panics}"
            );
            assert_eq!(
                tally_keys(world, lone)
                    .iter()
                    .collect::<BTreeSet<_>>()
                    .len(),
                2,
                "a placement and a snapshot"
            );
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_first_host_after_a_full_shutdown_waits_for_newer_snapshots() {
    run_scenario(
        cluster(1).configure(|config| config.data_dir = Some("data".into())),
        |world| {
            create(world, "a");
            for node in NODES {
                ask(world, node, "a", TallyCommand::Add(1)).unwrap();
                world.leave(node);
            }
            for node in NODES {
                start_without_absent_nodes(world, node);
                world.run_for(secs(12));
            }
            assert_eq!(ask(world, "n0", "a", TallyCommand::Read), Ok(3));
            assert_single_instance();
        },
    );
}

#[test]
fn a_host_warns_when_it_stops_waiting_for_newer_snapshots() {
    crate::membership::log::capture_warnings();
    let simulation = cluster(1).tick(secs(1) / 20);
    run_scenario(
        simulation.configure(|config| config.data_dir = Some("data".into())),
        |world| {
            let warnings =
                || crate::membership::log::warnings_with("may resume from an older snapshot").len();
            create(world, "a");
            for node in NODES {
                ask(world, node, "a", TallyCommand::Add(1)).unwrap();
                world.leave(node);
            }
            start_without_absent_nodes(world, "n0");
            world.run_for(secs(55));
            assert_eq!(warnings(), 0);
            world.run_for(secs(20));
            assert_eq!(warnings(), 1);
        },
    );
}

#[test]
fn a_placement_with_a_lost_reply_leaves_no_actor_without_a_host() {
    run_default(|world| {
        // The leader commits the claims of `n1`, which receives no reply.
        assert_eq!(world.node("n1").leader().unwrap().as_str(), "n0");
        world.cut("n0", "n1");
        world.cut("n1", "n2");
        let creating = spawn(world, "n2", async |node| {
            let tallies = tallies(&node).timeout(secs(1));
            join_all((0..40).map(|id| tallies.create(id.to_string()))).await
        });
        let created = wait_for_task(world, creating);
        world.power_off("n1");
        world.run_for(secs(12));
        let exists = |id: &usize| {
            created[*id].is_err()
                && tallies(&world.node("n0"))
                    .get(id.to_string())
                    .node()
                    .is_some()
        };
        let unanswered: Vec<usize> = (0..40).filter(exists).collect();
        assert!(!unanswered.is_empty());
        for id in unanswered {
            assert_eq!(
                ask(world, "n0", &id.to_string(), TallyCommand::Add(1)),
                Ok(1)
            );
        }
    });
}

#[test]
fn persisted_actors_resume_after_a_full_cluster_shutdown() {
    for seed in seeds(0..2) {
        run_scenario(
            cluster(seed).configure(|config| config.data_dir = Some("data".into())),
            |world| {
                create(world, "a");
                for count in 1..=4 {
                    assert_eq!(ask(world, "n1", "a", TallyCommand::Add(1)), Ok(count));
                    if count % 2 == 0 {
                        world.run_for(secs(2));
                    }
                    for node in NODES {
                        if count % 2 == 0 {
                            world.power_off(node);
                        } else {
                            drop(world.leave(node));
                        }
                    }
                    world.start_all();
                }
                assert_eq!(ask(world, "n1", "a", TallyCommand::Read), Ok(4));
                assert_single_instance();
            },
        );
    }
}

/// These keys are on users' disks. Do not change them here.
#[test]
fn a_match_and_an_award_stored_by_version_1_are_restored() {
    run_scenario(Simulation::new(1).nodes(1), |world| {
        let node = world.node("n0");
        world.on("n0", async move |presence| {
            let seats =
                r#"{"pool":"duel","seats":2,"is_closed":false,"is_group":false,"players":{"ann":{"has_joined":true}}}"#;
            presence.set("headcount:actor:1:tally:m", "old 00ab1 3 00ab2").await.unwrap();
            presence.hset("headcount:saved:1:tally:00ab2", 3, format!("{seats}\n41")).await.unwrap();
            presence.set("headcount:lease:1:00ab1", "6001 17 old").await.unwrap();
            let record = [30, xxhash_rust::xxh3::xxh3_64(b"00ab2")].map(u64::to_le_bytes).concat();
            presence.set("headcount:awarded:1:4:wins:ann", record).await.unwrap();
            // The host died before it copied the total. Without a field, ann would count as deleted.
            presence.hset("wins", "ann", 27).await.unwrap();
            let _hosting = tallies(&node).host().await.unwrap();
            assert_eq!(tallies(&node).get("m").ask(TallyCommand::Award).await, Ok(41));
            assert_eq!(tallies(&node).list("duel")[0].free, 1);
            assert_eq!(presence.hget("wins", "ann").await, Ok(Some("30".into())));
        });
    });
}

#[test]
fn a_seat_is_found_when_the_next_hosts_snapshot_arrives_before_its_claim() {
    run_scenario(Simulation::new(1).nodes(1), |world| {
        world.on("n0", async |presence| {
            let snapshot = "{\"pool\":null,\"seats\":2,\"is_closed\":false,\"is_group\":false,\
                \"players\":{\"ann\":{\"has_joined\":true}}}\n7";
            let claim = presence.set("headcount:actor:1:tally:m", "old 00ab1 3 00ab2");
            claim.await.unwrap();
            let saved = presence.hset("headcount:saved:1:tally:00ab2", 5, snapshot);
            saved.await.unwrap();
            let seats = presence.sadd("headcount:seats:1:tally:ann", "m");
            seats.await.unwrap();
        });
        assert_eq!(tallies(&world.node("n0")).matches_of("ann").len(), 1);
    });
}

#[test]
#[ignore = "slow"]
fn keys_without_an_actor_are_deleted_after_a_crash() {
    run_default(|world| {
        let [host, other, crashed] = create(world, "a");
        ask(world, host, "a", TallyCommand::Add(7)).unwrap();
        let _seat = on(world, other, async |tallies| {
            tallies.join("a", "ann").await.unwrap()
        });
        world.on(crashed, async |presence| {
            let failed_in_old_release = "headcount:saved:1:tally:kept";
            presence
                .hset(failed_in_old_release, 1, "\n1")
                .await
                .unwrap();
            presence.expire(failed_in_old_release, 3600).await.unwrap();
        });
        world.run_for(secs(1));
        let before = tally_keys(world, other);
        world.on(crashed, async |presence| {
            for (key, field) in [("saved", "1"), ("pool", "m"), ("open", "m")] {
                let key = format!("headcount:{key}:1:tally:orphan");
                presence.hset(key, field, 1).await.unwrap();
            }
            let seats = presence.sadd("headcount:seats:1:tally:bob", ["m", "a"]);
            seats.await.unwrap();
        });
        world.run_for(secs(1));
        assert_eq!(tally_keys(world, other).len(), before.len() + 5);
        world.crash(crashed);
        world.run_for(secs(40));
        assert_eq!(tally_keys(world, other), before);
    });
}

#[test]
fn a_host_that_leaves_answers_the_asks_that_it_has_begun() {
    for seed in seeds(0..6) {
        run_scenario(cluster(seed), |world| {
            let ids: Vec<String> = (0..12).map(|id| id.to_string()).collect();
            let hosts: Vec<_> = ids.iter().map(|id| create(world, id)[0]).collect();
            let answers = spawn(world, hosts[0], async move |node| {
                let actors: Vec<_> = ids.iter().map(|id| tallies(&node).get(id)).collect();
                // These delay the handover, so that the asks' retries become rare.
                let slow = join_all(actors.iter().map(|it| it.ask(TallyCommand::AddAfter(700))));
                let leave_and_ask = async {
                    tokio::time::sleep(secs(1) / 10).await;
                    let calls = actors.iter().cycle().take(240);
                    let asks = join_all(calls.map(|it| it.ask(TallyCommand::Add(1))));
                    futures::join!(node.clone().leave(), asks).1
                };
                futures::join!(slow, leave_and_ask).1
            });
            let mut failures = wait_for_task(world, answers);
            failures.retain(Result::is_err);
            assert_eq!(failures.first(), None, "{} have failed", failures.len());
        });
    }
}

#[test]
fn a_graceful_leave_loses_no_tell() {
    for seed in seeds(0..2) {
        run_scenario(cluster(seed), |world| {
            let [host, senders @ ..] = create(world, "a");
            world.until("the senders know the actor", secs(1), |world| {
                (senders.iter()).all(|node| tallies(&world.node(node)).get("a").node().is_some())
            });
            let sending = senders.map(|node| {
                spawn(world, node, async |node| {
                    for _ in 0..300 {
                        tallies(&node).get("a").tell(TallyCommand::Add(1)).unwrap();
                        tokio::time::sleep(secs(1) / 200).await;
                    }
                })
            });
            world.run_for(secs(1) / 4);
            world.leave(host);
            for task in sending {
                wait_for_task(world, task);
            }
            world.run_for(secs(1));
            assert_eq!(ask(world, senders[0], "a", TallyCommand::Read), Ok(600));
        });
    }
}
