//! Actor messages, snapshots and panics, in a cluster without faults.

use futures::future::join_all;
use headcount::Presence as _;
use headcount::actors::ActorError;
use headcount_simulations::Simulation;
use tokio::time::sleep;

use crate::actors::tally::{
    NODES, POISON, TallyCommand, ask, cluster, collect_updates, create, log_count, on, run_default,
    run_scenario, tallies, tally_keys,
};
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

#[test]
fn concurrent_creates_reach_the_same_actor_deterministically() {
    cluster(1).run_twice(|world| {
        world.start_all();
        let add = async |node| {
            tallies(&node)
                .create("a")
                .await
                .unwrap()
                .ask(TallyCommand::Add(1))
                .await
                .unwrap()
        };
        let mut counts = NODES
            .map(|node| spawn(world, node, add))
            .map(|task| wait_for_task(world, task));
        counts.sort_unstable();
        assert_eq!((counts, log_count("started")), ([1, 2, 3], 1));
    });
}

#[test]
fn a_late_message_does_not_restart_a_stopped_actor() {
    run_default(|world| {
        let [_, other, _] = create(world, "a");
        let received = on(world, other, async |tallies| {
            let updates = tallies.get("a").follow().await.unwrap();
            for command in [
                TallyCommand::Add(5),
                TallyCommand::Stop,
                TallyCommand::Add(1),
            ] {
                tallies.get("a").tell(command).unwrap();
            }
            collect_updates(updates).await
        });
        assert_eq!(received, ["5"]);
        for node in NODES {
            assert_eq!(
                ask(world, node, "a", TallyCommand::Read),
                Err(ActorError::NoSuchActor { id: "a".into() })
            );
        }
        world.run_for(secs(1));
        assert_eq!(
            (
                tally_keys(world, other),
                log_count("started"),
                log_count("stopped")
            ),
            (vec![], 1, 1)
        );
        create(world, "a");
        assert_eq!(ask(world, other, "a", TallyCommand::Read), Ok(0));
    });
}

#[test]
fn an_atomic_response_lets_no_later_message_pass() {
    run_default(|world| {
        for (node, counts) in create(world, "a").into_iter().zip([[1, 2, 3], [4, 5, 6]]) {
            let replies = on(world, node, async |tallies| {
                let actor = tallies.get("a");
                join_all(
                    [
                        TallyCommand::AddAfter(300),
                        TallyCommand::AddAfter(10),
                        TallyCommand::Add(1),
                    ]
                    .map(|command| actor.ask(command)),
                )
                .await
            });
            assert_eq!(replies, counts.map(Ok));
        }
    });
}

#[test]
fn a_call_cycle_between_actors_times_out() {
    run_default(|world| {
        create(world, "a");
        create(world, "b");
        assert_eq!(
            ask(
                world,
                "n0",
                "a",
                TallyCommand::Forward(vec!["b".into(), "a".into()])
            ),
            Ok(1)
        );
        assert_eq!(ask(world, "n0", "b", TallyCommand::Read), Ok(1));
    });
}

#[test]
fn every_panic_restores_the_previous_snapshot() {
    run_default(|world| {
        let nodes = create(world, "a");
        assert_eq!(ask(world, "n0", "a", TallyCommand::Add(7)), Ok(7));
        for (node, command) in nodes.repeat(4).into_iter().zip(
            [
                vec![TallyCommand::Panic; 6],
                vec![TallyCommand::PanicLater; 6],
            ]
            .concat(),
        ) {
            assert!(
                ask(world, node, "a", command)
                    .unwrap_err()
                    .may_have_been_handled()
            );
            assert_eq!(ask(world, node, "a", TallyCommand::Read), Ok(7));
        }
    });
}

#[test]
fn an_actor_that_cannot_be_restored_stops_and_its_followers_learn_why() {
    run_default(|world| {
        let [_, other, _] = create(world, "a");
        ask(world, other, "a", TallyCommand::Add(POISON)).unwrap();
        let received = on(world, other, async |tallies| {
            let updates = tallies.get("a").follow().await.unwrap();
            tallies.get("a").tell(TallyCommand::Panic).unwrap();
            collect_updates(updates).await
        });
        let (last, gaps) = received.split_last().unwrap();
        assert_eq!(last, "it panicked: a poisoned save");
        assert_eq!(gaps, ["gap"; 6], "three starts on each of two hosts");
        assert!(matches!(
            ask(world, other, "a", TallyCommand::Read),
            Err(ActorError::NoSuchActor { .. })
        ));
    });
}

#[test]
fn snapshots_are_limited_to_one_a_second_and_the_last_is_not_lost() {
    run_default(|world| {
        let [host, other, _] = create(world, "a");
        on(world, host, async |tallies| {
            for _ in 0..250 {
                tallies.get("a").tell(TallyCommand::Add(1)).unwrap();
                sleep(secs(1) / 100).await;
            }
        });
        world.run_for(secs(2));
        let stats = world.node(host).stats().presence;
        // One more call notes the state with which the actor was created.
        assert_eq!((log_count("save"), stats.actors), (1 + 4, 1));
        assert!(
            (8..=16).contains(&stats.actor_saved_bytes),
            "{}",
            stats.actor_saved_bytes
        );
        world.crash(host);
        world.run_for(secs(1));
        assert_eq!(ask(world, other, "a", TallyCommand::Read), Ok(250));
    });
}

#[test]
fn an_invalid_call_says_what_to_correct_and_has_no_other_effect() {
    run_default(|world| {
        create(world, "a");
        on(world, "n1", async |tallies| {
            let actor = tallies.get("a");
            for (error, expected) in [
                (
                    actor.ask_by_name::<u64>("undo", &()).await.err(),
                    r#"does not handle the message "undo", only ["do"]"#,
                ),
                (
                    actor.ask_by_name::<u64>("do", &"Fly").await.err(),
                    "unknown variant `Fly`",
                ),
                (tallies.create("").await.err(), "1 to 256"),
                (tallies.join("a", "x".repeat(257)).await.err(), "1 to 256"),
                (tallies.host().await.err(), "already"),
                (
                    tallies.pool("p", 0).join("ann").await.err(),
                    "1 to 1000 seats",
                ),
                (
                    tallies.pool("p", 1).queue(["ann", "bob"], 0).await.err(),
                    "a party of 2",
                ),
                (
                    tallies.pool("p", 2).queue(["ann", "ann"], 0).await.err(),
                    "twice",
                ),
            ] {
                assert!(
                    matches!(&error, Some(ActorError::Invalid { reason }) if reason.contains(expected)),
                    "{error:?}"
                );
            }
            assert_eq!(actor.ask(TallyCommand::Read).await, Ok(0));
        });
        assert_eq!(log_count("started"), 1);
    });
}

#[test]
fn without_a_host_each_call_says_so() {
    run_scenario(Simulation::new(1).nodes(1), |world| {
        on(world, "n0", async |tallies| {
            let (tallies, pool) = (
                tallies.timeout(secs(1)),
                tallies.timeout(secs(1)).pool("p", 2),
            );
            for error in [
                tallies.create("a").await.err(),
                pool.join("ann").await.err(),
                pool.queue("ann", 0).await.err(),
            ] {
                assert!(
                    error
                        .unwrap()
                        .to_string()
                        .contains(r#"no reachable node hosts "tally""#)
                );
            }
        });
    });
}

#[test]
fn full_memory_stops_no_actor_and_only_delays_its_snapshot() {
    run_scenario(
        cluster(1).configure(|config| config.limits.max_memory_bytes = 1 << 20),
        |world| {
            let [host, other, _] = create(world, "a");
            world.on(host, async |presence| {
                presence.set("ballast", vec![0_u8; 1 << 20]).await.unwrap();
            });
            world.run_for(secs(8));
            assert_eq!(ask(world, other, "a", TallyCommand::Add(1)), Ok(1));
            world.on(host, async |presence| {
                presence.del("ballast").await.unwrap()
            });
            world.run_for(secs(2));
            world.crash(host);
            world.run_for(secs(1));
            assert_eq!(ask(world, other, "a", TallyCommand::Read), Ok(1));
        },
    );
}

#[test]
fn create_right_after_an_actor_has_ended_starts_a_new_one() {
    run_default(|world| {
        for node in NODES {
            on(world, node, async |tallies| {
                for _ in 0..3 {
                    let actor = tallies.create("a").await.unwrap();
                    assert_eq!(actor.ask(TallyCommand::Add(1)).await, Ok(1));
                    // The reply is lost, because the actor stops before it sends it.
                    actor.ask(TallyCommand::Stop).await.unwrap_err();
                }
            });
        }
    });
}
