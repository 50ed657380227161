//! How soon a node's lease ends after a crash, a restart or a suspension.

use std::time::Duration;

use headcount::{Lock, Presence as _};
use headcount_simulations::{World, seeds};

use crate::actors::guild::persistent;
use crate::actors::tally::{
    TallyCommand, active_hosts, ask, assert_single_instance, cluster, create, run_default,
    run_scenario,
};
use crate::inspect::{secs, value};
use crate::seeds::seeds_with;
use crate::tasks::{spawn, wait_for_task};

fn lock(world: &mut World, node: &str) -> Lock {
    let task = spawn(world, node, async |node| node.lock("boss").await.unwrap());
    wait_for_task(world, task)
}

/// How long it takes until the actor `a` answers with this count.
fn time_to_answer(world: &mut World, node: &str, count: u64) -> Duration {
    let began = world.now();
    // A call that was on its way to the dead host fails.
    let answer = (0..3).find_map(|_| ask(world, node, "a", TallyCommand::Read).ok());
    assert_eq!(answer, Some(count));
    world.now().saturating_sub(began)
}

#[test]
#[ignore = "slow"]
fn a_crashed_hosts_actors_resume_within_a_second() {
    for seed in seeds(0..3) {
        run_scenario(cluster(seed), |world| {
            let [host, other, _] = create(world, "a");
            ask(world, other, "a", TallyCommand::Add(7)).unwrap();
            world.run_for(secs(1));
            world.crash(host);
            let took = time_to_answer(world, other, 7);
            assert!(took < secs(1), "{took:?}");
            assert_single_instance();
        });
    }
}

#[test]
#[ignore = "slow"]
fn healthy_nodes_keep_their_leases_when_the_leader_fails_silently() {
    for seed in seeds(0..2) {
        run_scenario(cluster(seed), |world| {
            let locks = ["n0", "n1", "n2"].map(|name| {
                let task = spawn(world, name, async move |node| {
                    node.lock(name).await.unwrap()
                });
                (name, wait_for_task(world, task))
            });
            world.run_for(secs(2) + Duration::from_millis(seed * 37 % 250));
            let leader = world.node("n0").leader().unwrap().to_string();
            world.pause(&leader);
            world.run_for(secs(6));
            for (name, held) in locks.into_iter().filter(|(name, _)| *name != leader) {
                assert!(world.on(name, async move |_| held.is_held()), "{name}");
            }
            world.resume(&leader);
        });
    }
}

#[test]
fn the_survivor_of_a_cluster_of_two_resumes_the_actors_within_a_second() {
    run_scenario(cluster(1).nodes(2), |world| {
        let [host, ..] = create(world, "a");
        world.run_for(secs(1));
        world.crash(host);
        let other = if host == "n0" { "n1" } else { "n0" };
        assert!(time_to_answer(world, other, 0) < secs(1));
    });
}

#[test]
fn a_new_process_with_its_directory_ends_the_lease_of_a_host_that_failed_silently() {
    let unseen = "the preferred host does not see that the new incarnation is a new process";
    for seed in seeds_with(0..3, &[(19, unseen)]) {
        run_scenario(persistent(cluster(seed)), |world| {
            let [host, other, _] = create(world, "a");
            world.run_for(secs(1));
            world.power_off(host);
            world.boot(host);
            let took = time_to_answer(world, other, 0);
            assert!(took < secs(2), "{took:?}");
            assert_single_instance();
        });
    }
}

#[test]
fn a_node_that_restarts_from_disk_does_not_wait_for_its_own_former_lease() {
    run_scenario(persistent(cluster(1).nodes(1)), |world| {
        create(world, "a");
        world.run_for(secs(3));
        world.crash("n0");
        world.start("n0");
        let took = time_to_answer(world, "n0", 0);
        assert!(took < secs(1), "{took:?}");
    });
}

#[test]
#[ignore = "slow"]
fn an_actor_never_runs_twice_behind_a_rejecting_firewall() {
    for (seed, seconds) in seeds(0..3).zip([1, 5, 12].into_iter().cycle()) {
        run_scenario(cluster(seed), |world| {
            let [host, others @ ..] = create(world, "a");
            for other in others {
                world.reject(host, other);
                world.reject(other, host);
            }
            world.run_for(secs(seconds));
            world.heal();
            world.run_for(secs(10));
            assert_eq!(active_hosts(world, "a").len(), 1);
            assert_single_instance();
        });
    }
}

#[test]
#[ignore = "slow"]
fn after_a_rejecting_firewall_only_the_majority_sides_instance_remains() {
    for (seed, tenths) in seeds(0..4).zip([3, 6, 20, 120].into_iter().cycle()) {
        run_scenario(cluster(seed), |world| {
            let [host, others @ ..] = create(world, "a");
            for other in others {
                world.reject(host, other);
                world.reject(other, host);
            }
            world.run_for(secs(tenths) / 10);
            world.heal();
            world.run_for(secs(10));
            assert_eq!(active_hosts(world, "a").len(), 1);
            assert_eq!(ask(world, host, "a", TallyCommand::Add(1)), Ok(1));
            assert_eq!(ask(world, others[0], "a", TallyCommand::Add(1)), Ok(2));
        });
    }
}

/// To a process, a suspension looks like a wall clock that jumps while the monotonic one does not.
#[test]
fn a_lease_ends_for_good_when_the_machine_was_suspended_for_its_duration() {
    for (suspended_ms, is_held) in [(3_000, true), (4_000, false)] {
        run_default(|world| {
            let held = std::rc::Rc::new(lock(world, "n0"));
            for ahead_ms in [suspended_ms, 0] {
                world.set_clock("n0", ahead_ms);
                let held = held.clone();
                assert_eq!(world.on("n0", async move |_| held.is_held()), is_held);
            }
            let counted = world.on("n0", async |presence| presence.atomic().incr("n").await);
            assert_eq!(counted, Ok(1));
        });
    }
}

#[test]
fn a_lease_whose_term_is_not_listed_is_revoked() {
    run_scenario(cluster(1), |world| {
        // What a heal, or a late acquisition, leaves of a term that has been revoked.
        let key = "headcount:lease:1:ended";
        world.on("n0", async move |presence| {
            presence.set(key, "1000 7 n0").await.unwrap();
        });
        world.until("the revocation", secs(5), |world| {
            value(world, "n0", key).is_none()
        });
    });
}
