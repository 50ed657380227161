//! A counter is the sum of its increments, although nodes restart and fold its contributions on both
//! sides of a partition that outlasts the absence limit many times.

use headcount::Presence as _;
use headcount_cluster::primitives::knobs::{Knob, KnobGuard};
use headcount_simulations::generator::SeededRng;
use headcount_simulations::{Simulation, World, seeds};

use crate::inspect::{secs, value};

const NODES: [&str; 4] = ["n0", "n1", "n2", "n3"];
const GRACE_SECONDS: u64 = 5;

/// It takes the place of a day. Counters are promised to be right for ten.
const ABSENCE_LIMIT_SECONDS: usize = 20;

/// Increments the counter on random nodes, which often restart first. Returns the sum.
fn work(world: &mut World, rng: &mut SeededRng, restartable: &[&str], steps: u64) -> u64 {
    let mut sum = 0;
    for _ in 0..steps {
        let node = NODES[rng.index(NODES.len())];
        if restartable.contains(&node) && rng.percent(70) {
            world.leave(node);
            world.start(node);
        }
        let by = rng.between(1, 1_000_000);
        world.on(node, async move |presence| {
            // No fold can end at the first operation of an origin.
            presence.set("last", by).await.unwrap();
            presence.incrby("count", by as i64).await.unwrap();
        });
        sum += by;
        world.run_for(secs(rng.between(1, 10)));
    }
    sum
}

#[test]
#[ignore = "slow"]
fn no_increment_is_lost_or_counted_twice_after_a_very_long_partition() {
    for seed in seeds(0..2) {
        let mut rng = SeededRng::new(seed);
        let simulation = Simulation::new(seed).nodes(NODES.len()).tick(secs(1) / 20);
        let simulation = simulation.configure(|config| config.grace = secs(GRACE_SECONDS));
        simulation.run(|world| {
            let _knobs =
                KnobGuard::set(&[(Knob::TombstoneRetentionSeconds, ABSENCE_LIMIT_SECONDS)]);
            world.start_all();
            let mut sum = work(world, &mut rng, &NODES, 8);
            let (one, other) = NODES.split_at(rng.between(1, 2) as usize);
            // A lone node has no peer to keep its data.
            let restartable = if one.len() > 1 { &NODES[..] } else { other };
            world.partition(one, other);
            let (since, length) = (world.now(), secs(rng.between(100, 170)));
            while world.now() < since + length {
                sum += work(world, &mut rng, restartable, 1);
            }
            world.heal();
            world.until("the replicas are equal", secs(90), World::agree);
            sum += work(world, &mut rng, &NODES, 4);
            for node in NODES {
                assert_eq!(value(world, node, "count"), Some(sum.to_string()), "{node}");
            }
        });
    }
}
