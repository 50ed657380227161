//! Zones and regions: where backups go, and where actors start, fail over and return.

use headcount_simulations::{Simulation, World};

use crate::actors::guild::{Order, cluster, create, guilds, host_of, order};
use crate::actors::tally::run_scenario;
use crate::inspect::secs;

const EUROPE: [&str; 2] = ["n0", "n1"];

fn two_regions() -> Simulation {
    let zones = ["eu/a", "eu/b", "us/a", "us/b", "us/c"]
        .into_iter()
        .enumerate();
    zones.fold(cluster::<false>(1, 5), |simulation, (index, zone)| {
        simulation.zone(&format!("n{index}"), zone)
    })
}

fn count_in_europe(world: &World, observer: &str, ids: &[String]) -> usize {
    let is_european = |id: &&String| EUROPE.contains(&&*host_of(world, observer, id));
    ids.iter().filter(is_european).count()
}

#[test]
#[ignore = "slow"]
fn actors_start_and_fail_over_in_their_region_and_return_to_it() {
    run_scenario(two_regions(), |world| {
        let ids: Vec<String> = (0..20).map(|id| id.to_string()).collect();
        for id in &ids {
            create(world, "n0", id);
        }
        world.run_for(secs(5));
        assert_eq!(
            count_in_europe(world, "n2", &ids),
            20,
            "rebalancing keeps them"
        );
        world.crash("n0");
        world.run_for(secs(2));
        assert!(ids.iter().all(|id| host_of(world, "n2", id) == "n1"));
        world.leave("n1");
        world.run_for(secs(1));
        assert_eq!(count_in_europe(world, "n2", &ids), 0);
        world.start("n0");
        world.until("they return", secs(10), |world| {
            count_in_europe(world, "n2", &ids) == 20
        });
    });
}

#[test]
fn a_pools_matches_start_in_the_region_of_its_players() {
    run_scenario(two_regions(), |world| {
        for (node, pool, expected) in [("n1", "duel/eu", 10), ("n3", "duel/us", 0)] {
            let pool = guilds::<false>(&world.node(node)).pool(pool, 1);
            let seats = world.on(node, async move |_| {
                let joins = (0..10).map(|player| pool.join(format!("{node}-{player}")));
                futures::future::try_join_all(joins).await.unwrap()
            });
            let ids: Vec<String> = seats.iter().map(|seat| seat.id().to_owned()).collect();
            assert_eq!(count_in_europe(world, node, &ids), expected);
        }
    });
}

#[test]
fn the_loss_of_a_zone_loses_no_actor() {
    let simulation = (0..6).fold(cluster::<false>(1, 6), |simulation, index| {
        simulation.zone(&format!("n{index}"), ["a", "b"][index / 3])
    });
    run_scenario(simulation, |world| {
        let ids: Vec<String> = (0..18).map(|id| id.to_string()).collect();
        for id in &ids {
            create(world, "n0", id);
            order(world, "n0", id, Order::Add(7));
        }
        world.run_for(secs(1));
        for node in ["n0", "n1", "n2"] {
            world.crash(node);
        }
        assert!(
            ids.iter()
                .all(|id| order(world, "n3", id, Order::Read).gold == 7)
        );
    });
}
