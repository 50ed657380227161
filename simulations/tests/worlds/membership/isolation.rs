//! Nodes whose gossip arrives, but with which no data can be exchanged.

use std::time::Duration;

use headcount::HomeRequires::{Any, Majority};
use headcount::{MemberState, Presence as _};
use headcount_simulations::{Simulation, World};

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

/// `impair` breaks the path between a healthy node and `c`, for longer than the grace period.
fn check_isolation(impair: fn(&mut World, &str)) {
    let stalled = "the home node lacks writes of `c`, and waited for them on its stalled link";
    for seed in seeds_with(
        0..3,
        &[(4, stalled), (6, stalled), (8, "it once replaced seed 2")],
    ) {
        let simulation = Simulation::of(["a", "b", "c"])
            .seed(seed)
            .configure(|config| {
                config.grace = GRACE;
                config.home_requires = if seed.is_multiple_of(2) {
                    Any
                } else {
                    Majority
                };
            });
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
