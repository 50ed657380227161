//! Nodes that leave gracefully.

use std::time::Duration;

use futures::{FutureExt, StreamExt};
use headcount::Presence;
use headcount::membership::{GoneReason, MemberState};
use headcount::node::{DataOutcome, LEAVE_DEADLINE};
use headcount_simulations::{Simulation, World, seeds};

use crate::inspect::{members, owned_entries, secs, set};
use crate::seeds::seeds_with;

#[test]
fn a_node_that_leaves_is_gone_at_once_and_its_last_write_is_kept() {
    for seed in seeds_with(0..2, &[(120, "it once found a bug in the leave")]) {
        Simulation::of(["a", "b", "c"]).seed(seed).run(|world| {
            world.start_all();
            world.on("c", async |presence| {
                presence.owned().sadd("online", "carol").await.unwrap()
            });
            world.settle();
            let leaver = world.node("c").me();
            let mut events = world.node("a").members();
            world.on("c", async |presence| {
                presence.sadd("lobby", "last words").await.unwrap()
            });
            let report = world.leave("c");
            assert_eq!(report.confirmed.len(), 2, "{report}");
            assert!(report.unconfirmed.is_empty(), "{report}");

            let elapsed = world.until("a and b have dropped it", secs(2), |world| {
                ["a", "b"].iter().all(|node| {
                    world.state_of("c", node).is_none()
                        && owned_entries(world, node, leaver.origin()) == 0
                })
            });
            assert!(elapsed < secs(1), "dropped {elapsed:?} after it had left");
            let event = events.next().now_or_never().unwrap().unwrap();
            assert_eq!(
                (&event.member, event.state, event.reason),
                (&leaver, MemberState::Gone, Some(GoneReason::Left))
            );
            for node in ["a", "b"] {
                assert_eq!(members(world, node, "online"), set(&[]), "on {node}");
                assert_eq!(
                    members(world, node, "lobby"),
                    set(&["last words"]),
                    "on {node}"
                );
            }

            world.start("c");
            world.settle();
            assert!(world.node("c").me().incarnation > leaver.incarnation);
            assert_eq!(members(world, "c", "lobby"), set(&["last words"]));
        });
    }
}

const LATENCY: Duration = Duration::from_millis(50);

/// Makes `a` the only node, with data, and boots `b`. Its seed probe arrives after three times the
/// latency, and its first gossip after five.
fn with_successor(seed: u64, scenario: impl FnOnce(&mut World) + Send) {
    let simulation = Simulation::of(["a", "b"]).seed(seed);
    let latency = LATENCY..LATENCY + Duration::from_millis(1);
    simulation.latency(latency).run(|world| {
        world.start_all();
        world.on("a", async |presence| {
            presence.sadd("banned", "mallory").await.unwrap()
        });
        assert_eq!(world.leave("b").data, DataOutcome::Safe);
        // Gossip from `a` would find it sooner, so it starts when a round has just missed it.
        let datagrams = |world: &World| world.node("a").stats().cluster.datagrams_out;
        // The first may still be a reply to the process that has left.
        for _ in 0..2 {
            let before = datagrams(world);
            world.until("a gossips", secs(5), |world| datagrams(world) > before);
        }
        world.run_for(LATENCY * 3 / 2);
        world.boot("b");
        scenario(world);
    });
}

#[test]
fn the_last_node_waits_for_a_successor_at_any_stage_of_its_join() {
    for seed in seeds(0..4) {
        with_successor(seed, |world| {
            world.run_for(LATENCY * 7 / 2);
            assert_eq!(world.state_of("b", "a"), None);
            world.run_for(LATENCY * 2 * u32::try_from(seed % 4).unwrap());
            assert!(!world.is_ready("b"));
            let report = world.leave("a");
            assert_eq!(report.data, DataOutcome::Safe, "{report}");
            world.until("b is ready", secs(1), |world| world.is_ready("b"));
            assert_eq!(members(world, "b", "banned"), set(&["mallory"]));
        });
    }
}

#[test]
fn a_successor_that_never_finishes_delays_the_leave_only_until_its_deadline() {
    for seed in seeds(0..4) {
        with_successor(seed, |world| {
            world.run_for(LATENCY * (4 + u32::try_from(seed % 4).unwrap()));
            world.pause("b");
            let started_at = world.now();
            let report = world.leave("a");
            assert_eq!(report.data, DataOutcome::Discarded, "{report}");
            assert!(world.now() <= started_at + LEAVE_DEADLINE);
        });
    }
}

#[test]
fn the_last_node_does_not_wait_for_a_node_that_has_left() {
    Simulation::of(["a", "b"]).run(|world| {
        world.start_all();
        world.on("a", async |presence| {
            presence.sadd("banned", "mallory").await.unwrap()
        });
        world.leave("b");
        let started_at = world.now();
        let report = world.leave("a");
        assert!(world.now() < started_at + secs(1));
        assert_eq!(
            (report.check(), report.data),
            (Ok(()), DataOutcome::Discarded)
        );
    });
}
