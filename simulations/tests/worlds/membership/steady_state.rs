//! Clusters without faults, with random timings.

use std::ops::Range;
use std::time::Duration;

use futures::FutureExt as _;
use headcount::Presence as _;
use headcount_simulations::{Simulation, World, seeds};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

/// A lease lasts a second, so these are on both sides of that and of its renewal.
const GOSSIP_MS: [Range<u64>; 3] = [100..450, 450..1_000, 1_000..2_000];

/// How long commands continue. It spans several leases.
const DURATION: Duration = Duration::from_secs(6);

/// Whether a command on `n0` completes without waiting for another node.
fn is_immediate(world: &World, key: &str) -> bool {
    let presence = world.presence("n0").atomic();
    let result = presence.incr(key).now_or_never();
    result.map(Result::unwrap).is_some()
}

/// Finds a key of which `n0` is the home node, and makes it acquire its lease.
fn key_served_by_n0(world: &mut World) -> String {
    let mut keys = (0..100).map(|number| format!("key{number}"));
    let found = keys.find(|key| {
        let first = key.clone();
        world.on("n0", async |it| it.atomic().incr(first).await.unwrap());
        is_immediate(world, key)
    });
    found.expect("n0 is a home node")
}

#[test]
fn a_home_node_that_is_in_use_never_waits_for_its_lease() {
    for seed in seeds(0..2) {
        let mut random = SmallRng::seed_from_u64(seed);
        for range in GOSSIP_MS {
            let gossip = Duration::from_millis(random.random_range(range));
            let write_interval = Duration::from_millis(random.random_range(100..400));
            let simulation = Simulation::new(seed)
                .nodes(random.random_range(2..=4))
                .configure(|config| {
                    (config.gossip_interval, config.detection_time) = (gossip, gossip * 15);
                })
                .node(move |server| async move {
                    server.node().ready().await?;
                    loop {
                        tokio::time::sleep(write_interval).await;
                        server.presence().incr(server.name()).await?;
                    }
                });
            simulation.run(|world| {
                world.start_all();
                world.settle();
                // Keys move until each node has learned that the others are ready.
                world.run_for(gossip * 2);
                let key = key_served_by_n0(world);
                let end = world.now() + DURATION;
                while world.now() < end {
                    // A home node is idle after ten rounds.
                    let pause = gossip.mul_f64(8.0 * random.random::<f64>().powi(3));
                    world.run_for(pause.min(DURATION / 3));
                    let now = world.now();
                    assert!(
                        is_immediate(world, &key),
                        "gossip of {gossip:?}, at {now:?}"
                    );
                }
                world.settle();
            });
        }
    }
}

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
