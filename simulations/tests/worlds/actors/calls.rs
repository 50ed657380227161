//! Actor messages, snapshots and panics, in a cluster without faults.

use futures::future::join_all;
use headcount::actors::ActorError;
use headcount::{HomeRequires, Presence as _};
use headcount_simulations::Simulation;
use tokio::time::sleep;

use super::tally::{Do, NODES, POISON, all, ask, create, fleet, keys, on, outcome, play, spawn, story, tallies, times};
use crate::reading::secs;

#[test]
fn concurrent_creates_reach_the_same_actor_deterministically() {
    fleet(1, HomeRequires::Any).run_twice(|world| {
        world.start_all();
        let add = async |node| tallies(&node).create("a").await.unwrap().ask(Do::Add(1)).await.unwrap();
        let mut counts = NODES.map(|node| spawn(world, node, add)).map(|task| outcome(world, task));
        counts.sort_unstable();
        assert_eq!((counts, times("started")), ([1, 2, 3], 1));
    });
}

#[test]
fn a_late_message_does_not_restart_a_stopped_actor() {
    story(|world| {
        let [_, other, _] = create(world, "a");
        let heard = on(world, other, async |tallies| {
            let updates = tallies.get("a").follow().await.unwrap();
            for order in [Do::Add(5), Do::Stop, Do::Add(1)] {
                tallies.get("a").tell(order).unwrap();
            }
            all(updates).await
        });
        assert_eq!(heard, ["5"]);
        for node in NODES {
            assert_eq!(ask(world, node, "a", Do::Read), Err(ActorError::NoSuchActor { id: "a".into() }));
        }
        world.run_for(secs(1));
        assert_eq!((keys(world, other), times("started"), times("stopped")), (vec![], 1, 1));
        create(world, "a");
        assert_eq!(ask(world, other, "a", Do::Read), Ok(0));
    });
}

#[test]
fn an_atomic_response_lets_no_later_message_pass() {
    story(|world| {
        for (node, counts) in create(world, "a").into_iter().zip([[1, 2, 3], [4, 5, 6]]) {
            let replies = on(world, node, async |tallies| {
                let actor = tallies.get("a");
                join_all([Do::Slowly(300), Do::Slowly(10), Do::Add(1)].map(|order| actor.ask(order))).await
            });
            assert_eq!(replies, counts.map(Ok));
        }
    });
}

#[test]
fn a_call_cycle_between_actors_times_out() {
    story(|world| {
        create(world, "a");
        create(world, "b");
        assert_eq!(ask(world, "n0", "a", Do::Pass(vec!["b".into(), "a".into()])), Ok(1));
        assert_eq!(ask(world, "n0", "b", Do::Read), Ok(1));
    });
}

#[test]
fn every_panic_restores_the_previous_snapshot() {
    story(|world| {
        let nodes = create(world, "a");
        assert_eq!(ask(world, "n0", "a", Do::Add(7)), Ok(7));
        for (node, order) in nodes.repeat(4).into_iter().zip([vec![Do::Panic; 6], vec![Do::PanicLater; 6]].concat()) {
            assert!(ask(world, node, "a", order).unwrap_err().may_have_been_handled());
            assert_eq!(ask(world, node, "a", Do::Read), Ok(7));
        }
    });
}

#[test]
fn an_actor_that_cannot_be_restored_stops_and_its_followers_learn_why() {
    story(|world| {
        let [_, other, _] = create(world, "a");
        ask(world, other, "a", Do::Add(POISON)).unwrap();
        let heard = on(world, other, async |tallies| {
            let updates = tallies.get("a").follow().await.unwrap();
            tallies.get("a").tell(Do::Panic).unwrap();
            all(updates).await
        });
        assert_eq!(heard, ["gap", "gap", "gap", "it panicked: a poisoned save"]);
        assert!(matches!(ask(world, other, "a", Do::Read), Err(ActorError::NoSuchActor { .. })));
    });
}

#[test]
fn snapshots_are_limited_to_one_a_second_and_the_last_is_not_lost() {
    story(|world| {
        let [host, other, _] = create(world, "a");
        on(world, host, async |tallies| {
            for _ in 0..250 {
                tallies.get("a").tell(Do::Add(1)).unwrap();
                sleep(secs(1) / 100).await;
            }
        });
        world.run_for(secs(2));
        let stats = world.node(host).stats().presence;
        assert_eq!((times("save"), stats.actors), (4, 1));
        assert!((8..=16).contains(&stats.actor_saved_bytes), "{}", stats.actor_saved_bytes);
        world.crash(host);
        world.run_for(secs(1));
        assert_eq!(ask(world, other, "a", Do::Read), Ok(250));
    });
}

#[test]
fn an_invalid_call_says_what_to_correct_and_has_no_other_effect() {
    story(|world| {
        create(world, "a");
        on(world, "n1", async |tallies| {
            let actor = tallies.get("a");
            for (error, words) in [
                (actor.ask_by_name::<u64>("undo", &()).await.err(), r#"no message "undo", only ["do"]"#),
                (actor.ask_by_name::<u64>("do", &"Fly").await.err(), "unknown variant `Fly`"),
                (tallies.create("").await.err(), "1 to 256"),
                (tallies.join("a", "x".repeat(257)).await.err(), "1 to 256"),
                (tallies.host().await.err(), "already"),
                (tallies.pool("p", 0).join("ann").await.err(), "1 to 1000 seats"),
                (tallies.pool("p", 1).queue(["ann", "bob"], 0).await.err(), "a party of 2"),
                (tallies.pool("p", 2).queue(["ann", "ann"], 0).await.err(), "twice"),
            ] {
                assert!(matches!(&error, Some(ActorError::Invalid { reason }) if reason.contains(words)), "{error:?}");
            }
            assert_eq!(actor.ask(Do::Read).await, Ok(0));
        });
        assert_eq!(times("started"), 1);
    });
}

#[test]
fn without_a_host_each_call_says_so() {
    play(Simulation::new(1).nodes(1), |world| {
        on(world, "n0", async |tallies| {
            let (tallies, pool) = (tallies.timeout(secs(1)), tallies.timeout(secs(1)).pool("p", 2));
            for error in
                [tallies.create("a").await.err(), pool.join("ann").await.err(), pool.queue("ann", 0).await.err()]
            {
                assert!(error.unwrap().to_string().contains(r#"no reachable node hosts "tally""#));
            }
        });
    });
}

#[test]
fn full_memory_stops_no_actor_and_only_delays_its_snapshot() {
    play(fleet(1, HomeRequires::Any).configure(|config| config.limits.max_memory_bytes = 1 << 20), |world| {
        let [host, other, _] = create(world, "a");
        world.on(host, async |presence| presence.set("ballast", vec![0_u8; 1 << 20]).await.unwrap());
        world.run_for(secs(8));
        assert_eq!(ask(world, other, "a", Do::Add(1)), Ok(1));
        world.on(host, async |presence| presence.del("ballast").await.unwrap());
        world.run_for(secs(2));
        world.crash(host);
        world.run_for(secs(1));
        assert_eq!(ask(world, other, "a", Do::Read), Ok(1));
    });
}
