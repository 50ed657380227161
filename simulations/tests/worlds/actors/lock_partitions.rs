//! A lock has one holder through partitions and kills, and one again after two sides have proceeded.

use std::rc::Rc;

use headcount::Error;
use headcount_simulations::{Simulation, seeds};

use super::guild::heal;
use super::lock_isolation::{hold, is_held, leader_first, start};
use super::split_brain::{PROCEED_TIME, forget, proceeding};
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

const NODES: [&str; 5] = ["n0", "n1", "n2", "n3", "n4"];

fn cluster(seed: u64, nodes: usize) -> Simulation {
    Simulation::new(seed).nodes(nodes).tick(secs(1) / 50)
}

#[test]
fn a_partition_never_gives_a_lock_two_holders() {
    for size in [2, 3, 5] {
        cluster(1, size).run(|world| {
            world.start_all();
            let first = hold(world, "n0", "quests");
            world.partition(&["n0"], &NODES[1..size]);
            let second = spawn(world, "n1", async |node| node.lock("quests").await);
            let began = world.now();
            while world.now() < began + secs(15) && !second.is_finished() {
                world.run_for(secs(1) / 50);
            }
            assert_ne!(is_held(world, "n0", &first), second.is_finished(), "{size}");
        });
    }
}

#[test]
fn without_a_leader_try_lock_fails_at_once_and_lock_waits_for_the_heal() {
    cluster(1, 3).run(|world| {
        let locks = start(world);
        world.partition(&["n2"], &NODES[..2]);
        world.run_for(secs(5));
        assert!(!is_held(world, "n2", &locks[2]));
        for name in ["free", "n0"] {
            let tried = spawn(world, "n2", async move |node| node.try_lock(name).await);
            world.until("the refusal", secs(1) / 10, |_| tried.is_finished());
            let tried = wait_for_task(world, tried);
            assert!(matches!(tried, Err(Error::TryAgain(_))), "{tried:?}");
        }
        let waiter = spawn(world, "n2", async |node| node.lock("free").await);
        world.run_for(secs(12));
        assert!(!waiter.is_finished());
        world.heal();
        wait_for_task(world, waiter).map(drop).unwrap();
    });
}

#[test]
fn a_lock_opens_within_a_second_whichever_voters_are_killed_with_its_holder() {
    // Indexes into the nodes, of which the leader is the first.
    for (victims, survivor) in [(&[0][..], 1), (&[1], 0), (&[0, 1], 2), (&[1, 2], 0)] {
        cluster(1, 3).tick(secs(1) / 200).run(|world| {
            let _locks = start(world);
            let (nodes, began) = (leader_first(world), world.now());
            for victim in victims {
                world.crash(nodes[*victim]);
            }
            let _next = hold(world, nodes[survivor], nodes[victims[0]]);
            let took = world.now().saturating_sub(began);
            assert!(took < secs(1), "{victims:?}: {took:?}");
        });
    }
}

#[test]
fn a_lock_opens_within_five_seconds_after_a_silent_loss() {
    for victim in [0, 1] {
        cluster(1, 3).tick(secs(1) / 200).run(|world| {
            let _locks = start(world);
            let (nodes, began) = (leader_first(world), world.now());
            world.power_off(nodes[victim]);
            let _next = hold(world, nodes[2], nodes[victim]);
            let took = world.now().saturating_sub(began);
            assert!(took < secs(5), "{victim}: {took:?}");
        });
    }
}

/// The others then apply its last renewal only after the election.
#[test]
#[ignore = "slow"]
fn a_leader_that_is_lost_at_any_step_of_a_renewal_frees_its_lock_within_five_seconds() {
    for step in 0..50 {
        cluster(1, 3).tick(secs(1) / 200).run(|world| {
            let _locks = start(world);
            world.run_for(secs(step) / 200);
            let ([leader, next, _], began) = (leader_first(world), world.now());
            world.pause(leader);
            let _next = hold(world, next, leader);
            let took = world.now().saturating_sub(began);
            assert!(took < secs(5), "{step}: {took:?}");
        });
    }
}

#[test]
fn a_generation_that_lacks_the_last_renewals_waits_for_their_lease() {
    cluster(1, 3).run(|world| {
        let _locks = start(world);
        let [leader, holder, lone] = leader_first(world);
        let held = hold(world, holder, "boss");
        world.run_for(secs(1));
        world.partition(&[lone], &[leader, holder]);
        world.run_for(secs(5) / 2);
        world.power_off(leader);
        forget(world, lone, &[leader, holder]);
        let _next = hold(world, lone, "boss");
        assert!(!is_held(world, holder, &held));
    });
}

#[test]
fn the_holder_on_the_side_that_has_kept_its_majority_keeps_the_lock() {
    for seed in seeds(0..2) {
        proceeding(cluster(seed, 3)).run(|world| {
            let _locks = start(world);
            let [leader, holder, lone] = leader_first(world);
            let kept = hold(world, holder, "boss");
            let watched = Rc::clone(&kept);
            let loss = spawn(world, holder, async move |_| watched.lost().await);
            world.run_for(secs(1));
            world.partition(&[lone], &[leader, holder]);
            world.run_for(PROCEED_TIME);
            let second = hold(world, lone, "boss");
            heal(world);
            assert!(!loss.is_finished());
            assert!(!is_held(world, lone, &second));

            drop(second);
            let next = spawn(world, lone, async |node| node.lock("boss").await);
            world.run_for(secs(1));
            assert!(!next.is_finished());
            loss.abort();
            drop(kept);
            world.until("the lock passes on", secs(1), |_| next.is_finished());
        });
    }
}

#[test]
fn after_a_mistaken_forget_the_holder_on_the_side_that_has_proceeded_loses_the_lock() {
    cluster(1, 3).run(|world| {
        let locks = start(world);
        world.partition(&["n2"], &NODES[..2]);
        forget(world, "n2", &NODES[..2]);
        let second = hold(world, "n2", "n0");
        assert!(is_held(world, "n0", &locks[0]));
        heal(world);
        assert!(!is_held(world, "n2", &second));
    });
}
