//! Nodes whose gossip arrives, but with which no data can be exchanged.

use std::time::Duration;

use headcount::Presence as _;
use headcount::membership::MemberState;
use headcount_simulations::{Simulation, World, seeds};

use crate::inspect::{members, run_command, secs, set};
use crate::seeds::seeds_with;

const HEALTHY: [&str; 2] = ["a", "b"];
const GRACE: Duration = Duration::from_secs(15);

#[test]
fn the_players_of_a_deaf_node_are_hidden_until_it_recovers() {
    check_isolation(|world, healthy| world.partition_one_way(&[healthy], &["c"]));
}

#[test]
#[ignore = "slow"]
fn a_node_that_receives_no_large_packets_does_not_flap() {
    check_isolation(|world, healthy| world.drop_large_packets(healthy, "c"));
}

#[test]
fn a_node_that_exchanges_no_large_packets_does_not_flap() {
    check_isolation(|world, healthy| {
        world.drop_large_packets(healthy, "c");
        world.drop_large_packets("c", healthy);
    });
}

#[test]
fn a_new_node_that_reaches_an_isolated_one_restores_its_players() {
    for seed in seeds(0..2) {
        let simulation = Simulation::of(["a", "b", "c", "d"]).seed(seed);
        simulation.tick(Duration::from_millis(5)).run(|world| {
            for node in ["a", "b", "c"] {
                world.start(node);
            }
            world.on("c", async |it| {
                it.owned().sadd("table", "ann").await.unwrap()
            });
            world.settle();
            for node in HEALTHY {
                world.reject_tcp(node, "c");
                world.reject_tcp("c", node);
            }
            let all_list = |world: &World, players: &[&str]| {
                (HEALTHY.iter()).all(|node| members(world, node, "table") == set(players))
            };
            world.until("`c` is isolated", secs(11), |world| all_list(world, &[]));
            world.boot("d");
            world.until("`c` is Up", secs(7), |world| {
                (HEALTHY.iter()).all(|node| world.state_of("c", node) == Some(MemberState::Up))
            });
            // Without a link, it is shown only after the limit for catching up.
            world.until("its player is back", secs(11), |world| {
                all_list(world, &["ann"])
            });
        });
    }
}

/// `impair` breaks the path between a healthy node and `c`, for longer than the grace period.
fn check_isolation(impair: fn(&mut World, &str)) {
    let stalled = "the node that executed a command lacked writes of `c`, and waited for them on its stalled link";
    for seed in seeds_with(
        0..3,
        &[(4, stalled), (6, stalled), (8, "it once replaced seed 2")],
    ) {
        let simulation = Simulation::of(["a", "b", "c"])
            .seed(seed)
            .configure(|config| config.grace = GRACE);
        simulation.tick(Duration::from_millis(5)).run(|world| {
            world.start_all();
            world.on("c", async |it| {
                it.owned().sadd("table", ["ann", "bob"]).await.unwrap()
            });
            world.settle();
            let origins = |world: &World| HEALTHY.map(|node| world.node(node).me().origin());
            let before = origins(world);
            for node in HEALTHY {
                impair(world, node);
            }
            write_large_values(world, secs(11), |_| {});
            world.on("c", async |it| it.srem("table", "ann").await.unwrap());
            write_large_values(world, GRACE + secs(5), |world| {
                for node in HEALTHY {
                    assert_eq!(members(world, node, "table"), set(&[]));
                    assert_eq!(world.state_of("c", node), Some(MemberState::Down));
                }
                let began_at = world.now();
                let key = format!("{began_at:?}");
                world.on("a", async |it| it.atomic().incr(key).await.unwrap());
                assert!(world.now() < began_at + secs(1));
            });
            let listed = run_command(world, "a", "MEMBERS").concat();
            assert!(listed.contains("out of reach"), "{listed}");

            world.heal();
            world.until("the remaining player is back", secs(11), |world| {
                (HEALTHY.iter()).all(|node| members(world, node, "table") == set(&["bob"]))
            });
            world.settle();
            assert_eq!(origins(world), before);
        });
    }
}

fn write_large_values(world: &mut World, span: Duration, check: impl Fn(&mut World)) {
    let end = world.now() + span;
    while world.now() < end {
        for node in ["a", "b", "c"] {
            world.on(node, async move |it| {
                it.set(node, "x".repeat(2_000)).await.unwrap();
            });
        }
        check(world);
        world.run_for(secs(1) / 4);
    }
}
