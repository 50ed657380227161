//! Nodes whose only seed is a host name, and which start during a partition.

use std::time::Duration;

use headcount_simulations::{Simulation, World, seeds};

const NODES: [&str; 4] = ["n0", "n1", "n2", "n3"];

fn halves_merge(with_seed_name: fn(Simulation) -> Simulation) {
    for seed in seeds(0..4) {
        with_seed_name(Simulation::new(seed).nodes(4)).run(|world| {
            world.partition(&["n0", "n1"], &["n2", "n3"]);
            for name in NODES {
                world.boot(name);
            }
            // A half is no majority, so an operator has to found each.
            world.run_for(Duration::from_secs(10));
            for name in ["n0", "n2"] {
                world.node(name).proceed();
            }
            world.until("each half is a cluster", Duration::from_mins(1), |world| {
                NODES.iter().all(|name| world.is_ready(name))
                    && world.state_of("n1", "n0").is_some()
                    && world.state_of("n3", "n2").is_some()
            });
            // Long enough for every node to have reached a seed, and for its probes to slow down.
            world.run_for(Duration::from_secs(30));
            world.heal();
            world.until(
                "the halves have merged",
                Duration::from_secs(30),
                World::is_settled,
            );
        });
    }
}

#[test]
fn halves_merge_through_a_name_with_several_addresses() {
    halves_merge(Simulation::dns_seed);
}

#[test]
fn halves_merge_through_a_balanced_address() {
    halves_merge(Simulation::balanced_seed);
}
