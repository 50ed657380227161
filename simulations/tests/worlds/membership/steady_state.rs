//! The traffic of a cluster at rest.

use std::time::Duration;

use headcount::Presence as _;
use headcount_simulations::{Simulation, World};

use crate::tasks::{spawn, wait_for_task};

/// The frames and datagrams that the busiest node sends in a second, long after each has given a seat.
fn traffic_at_rest(nodes: usize) -> u64 {
    const SECONDS: u64 = 10;
    let simulation = Simulation::new(0).nodes(nodes).node(|server| async move {
        server.node().ready().await?;
        let table = server.node().roster(server.name());
        let _seat = table.try_track("alice", &(), 1).await?.unwrap();
        std::future::pending().await
    });
    simulation.run(|world| {
        world.start_all();
        world.settle();
        world.run_for(Duration::from_secs(20));
        let sent = |world: &World| -> Vec<u64> {
            let stats = (0..nodes).map(|it| world.node(&format!("n{it}")).stats().cluster);
            stats.map(|it| it.frames_out + it.datagrams_out).collect()
        };
        let before = sent(world);
        world.run_for(Duration::from_secs(SECONDS));
        let each = std::iter::zip(sent(world), before).map(|(after, before)| after - before);
        each.max().unwrap() / SECONDS
    })
}

#[test]
#[ignore = "slow"]
fn at_rest_a_further_peer_costs_a_node_little_more_than_a_heartbeat() {
    let [small, large] = [6, 24].map(traffic_at_rest);
    assert!(large <= small + 18 * 3 / 2, "{small} and {large} a second");
}

#[test]
#[ignore = "slow"]
fn restarts_add_no_origins_although_each_process_increments_a_lasting_counter() {
    const RESTARTS: usize = 12;
    let simulation = Simulation::new(0).nodes(3).node(|server| async move {
        server.node().ready().await?;
        server.presence().incr("logins").await?;
        std::future::pending().await
    });
    simulation.tick(Duration::from_millis(50)).run(|world| {
        world.start_all();
        world.run_for(Duration::from_secs(10));
        let origins = |world: &World| world.node("n0").stats().presence.origins;
        let before = origins(world);
        for restart in 0..RESTARTS {
            let name = format!("n{}", restart % 3);
            world.leave(&name);
            world.start(&name);
            world.run_for(Duration::from_secs(8));
        }
        world.run_for(Duration::from_secs(40));
        assert!(origins(world) <= before, "{}", origins(world));
        let logins = spawn(world, "n1", async |node| {
            node.presence().incr("logins").await
        });
        assert_eq!(wait_for_task(world, logins), Ok(RESTARTS as i64 + 4));
    });
}
