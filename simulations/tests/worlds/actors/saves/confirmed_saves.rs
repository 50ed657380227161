//! The log confirms saves and awards, whatever a host believes of the other nodes.

use futures::future::join_all;
use headcount_simulations::{Simulation, World, seeds};

use crate::actors::guild::{
    GUILDS, Order, cluster, expect_gold, guilds, heal, order_all, persistent,
};
use crate::inspect::secs;

pub(crate) const VOTERS: [&str; 3] = ["n0", "n1", "n2"];

/// Runs a scenario in which all nodes have started, and each guild has one gold.
pub(crate) fn run(simulation: Simulation, scenario: impl FnOnce(&mut World) + Send) {
    let simulation = simulation.tick(secs(1) / 50).configure(|config| {
        config.voters = VOTERS.map(String::from).into();
    });
    simulation.fail_on_panics().run(|world| {
        world.start_all();
        world.run_for(secs(2));
        expect_gold(world, "n0", &Order::AddAndWait(1), 1);
        scenario(world);
    });
}

/// Sends an order to each guild at once, and returns the gold of those that have confirmed it.
pub(crate) fn confirmed_gold(world: &mut World, node: &str, order: &Order) -> Vec<Option<u64>> {
    let guilds = guilds::<false>(&world.node(node)).timeout(secs(3));
    let order = order.clone();
    world.on(node, async move |_| {
        let ask = async |id: usize| {
            Some(
                guilds
                    .get(id.to_string())
                    .ask(order.clone())
                    .await
                    .ok()?
                    .ok()?
                    .gold,
            )
        };
        join_all((0..GUILDS).map(ask)).await
    })
}

pub(crate) fn winners(world: &mut World, node: &str) -> Vec<String> {
    let handle = world.node(node);
    let entries = world.on(node, async move |_| {
        handle.leaderboard("wins").await.unwrap().top(100)
    });
    let mut winners: Vec<String> = entries.into_iter().map(|it| it.player).collect();
    winners.sort();
    winners
}

#[test]
#[ignore = "slow"]
fn a_leader_that_is_cut_off_with_most_nodes_confirms_no_save_and_no_award() {
    for (seed, order) in
        seeds(0..2).zip([Order::AddAndWait(7), Order::AddAndAward(7)].iter().cycle())
    {
        run(cluster::<false>(seed, 5), |world| {
            let leader = world.node("n0").leader().unwrap();
            let mut others = VOTERS.to_vec();
            others.retain(|it| *it != leader.as_str());
            world.partition(&[leader.as_str(), "n3", "n4"], &others);
            world.run_for(secs(1) / 2);
            assert_eq!(confirmed_gold(world, "n3", order), [None; GUILDS]);
            world.run_for(secs(5));
            expect_gold(world, others[0], &Order::AddAndAward(100), 101);
            heal(world);
            expect_gold(world, "n3", &Order::Read, 101);
            let expected: Vec<_> = (0..GUILDS).map(|id| format!("{id} 101")).collect();
            assert_eq!(winners(world, "n3"), expected);
        });
    }
}

#[test]
fn silent_nodes_that_do_not_vote_block_no_save() {
    run(cluster::<false>(1, 7), |world| {
        for node in ["n3", "n4", "n5", "n6"] {
            world.power_off(node);
        }
        world.run_for(secs(6));
        expect_gold(world, "n0", &Order::AddAndWait(1), 2);
    });
}

#[test]
fn a_confirmed_save_survives_an_immediate_power_loss_on_all_nodes() {
    // With five nodes, the periodic saves go to backup nodes.
    for nodes in [3, 5] {
        run(persistent(cluster::<false>(1, nodes)), |world| {
            order_all(world, "n0", &Order::Add(1));
            world.run_for(secs(2));
            expect_gold(world, "n0", &Order::AddAndWait(100), 102);
            let names: Vec<String> = (0..nodes).map(|it| format!("n{it}")).collect();
            for step in [World::power_off, World::boot] {
                for node in &names {
                    step(world, node);
                }
            }
            world.run_for(secs(10));
            expect_gold(world, "n1", &Order::Read, 102);
        });
    }
}

#[test]
fn a_burst_of_saves_of_one_actor_takes_few_rounds() {
    run(
        cluster::<false>(1, 3).configure(|config| config.limits.set_max_atomic_calls(20)),
        |world| {
            let guild = guilds::<false>(&world.node("n0")).get("0");
            let began = world.now();
            let replies = world.on("n0", async move |_| {
                join_all((0..500).map(|_| guild.ask(Order::AddAndWait(1)))).await
            });
            assert!(replies.iter().all(|it| matches!(it, Ok(Ok(_)))));
            assert!(world.now() < began + secs(1));
        },
    );
}
