//! The actors of a host that has exited resume at once, and those behind a firewall do not.

use std::time::Duration;

use headcount_simulations::{World, seeds};

use crate::actors::guild::{GUILDS, Order, cluster, expect_gold, heal, host_of, order_all};
use crate::actors::saves::confirmed_saves::{VOTERS, confirmed_gold, run, winners};
use crate::inspect::secs;

fn ids_on(world: &World, host: &str) -> Vec<usize> {
    let ids = (0..GUILDS).filter(|id| host_of(world, host, &id.to_string()) == host);
    Some(ids.collect::<Vec<_>>())
        .filter(|ids| !ids.is_empty())
        .unwrap()
}

/// Crashes a node, and returns the time until its actors have other hosts.
fn failover_time(world: &mut World, victim: &str, observer: &str) -> Duration {
    let (ids, began) = (ids_on(world, victim), world.now());
    world.crash(victim);
    world.until("the actors have moved", secs(10), |world| {
        ids.iter()
            .all(|id| host_of(world, observer, &id.to_string()) != victim)
    });
    world.now().saturating_sub(began)
}

#[test]
fn actors_resume_within_half_a_second_whichever_node_crashes() {
    for (victim, observer) in VOTERS.into_iter().zip(["n1", "n2", "n0"]) {
        run(cluster::<false>(1, 3).tick(secs(1) / 200), |world| {
            let time = failover_time(world, victim, observer);
            assert!(time < secs(1) / 2, "{time:?}");
            expect_gold(world, observer, &Order::AddAndWait(1), 2);
        });
    }
}

#[test]
fn actors_resume_within_a_second_when_most_voters_are_killed() {
    for (victims, survivor) in [(["n0", "n1"], "n2"), (["n1", "n2"], "n0")] {
        cluster::<false>(1, 3).tick(secs(1) / 200).run(|world| {
            world.start_all();
            world.run_for(secs(2));
            expect_gold(world, survivor, &Order::AddAndWait(1), 1);
            world.run_for(secs(1) / 10);
            for victim in victims {
                world.crash(victim);
            }
            world.until("the actors have moved", secs(1), |world| {
                (0..GUILDS).all(|id| host_of(world, survivor, &id.to_string()) == survivor)
            });
            expect_gold(world, survivor, &Order::AddAndWait(1), 2);
        });
    }
}

#[test]
#[ignore = "slow"]
fn behind_a_rejecting_firewall_nothing_is_confirmed_twice() {
    for seed in seeds(0..6) {
        let simulation = cluster::<false>(seed, 3).latency(secs(1) / 500..secs(1) / 100);
        run(simulation, |world| {
            let [old, new, third] = [0, 1, 2].map(|it| VOTERS[(seed as usize / 3 + it) % 3]);
            let ids = ids_on(world, old);
            // These are in flight when the firewall closes, and may or may not take effect.
            let in_flight = crate::actors::guild::guilds::<false>(&world.node(old));
            for id in &ids {
                in_flight
                    .get(id.to_string())
                    .tell(Order::AddAndWait(0))
                    .unwrap();
            }
            for other in [new, third] {
                if seed % 3 != 1 {
                    world.reject(old, other);
                }
                if seed % 3 != 2 {
                    world.reject(other, old);
                }
            }
            world.run_for(secs(1) / 2);
            assert_eq!(
                confirmed_gold(world, old, &Order::AddAndAward(7)),
                [None; GUILDS]
            );
            world.run_for(secs(4));
            expect_gold(world, new, &Order::AddAndAward(100), 101);
            heal(world);
            expect_gold(world, old, &Order::Read, 101);
            let expected: Vec<_> = (0..GUILDS).map(|id| format!("{id} 101")).collect();
            assert_eq!(winners(world, old), expected);
        });
    }
}

#[test]
fn a_host_behind_a_rejecting_firewall_keeps_its_actors_until_its_lease_has_expired() {
    run(cluster::<false>(1, 3), |world| {
        let ids = ids_on(world, "n2");
        for other in ["n0", "n1"] {
            world.reject("n2", other);
            world.reject(other, "n2");
        }
        let remaining = |world: &World| {
            let hosts = ids.iter().map(|id| host_of(world, "n0", &id.to_string()));
            hosts.filter(|host| host == "n2").count()
        };
        world.run_for(secs(3));
        assert_eq!(remaining(world), ids.len());
        world.run_for(secs(2));
        assert_eq!(remaining(world), 0);
        // The suspended instances must not revive what their successors have ended.
        order_all(world, "n0", &Order::Stop);
        world.run_for(secs(1) / 4);
        heal(world);
        expect_gold(world, "n2", &Order::Read, 0);
    });
}
