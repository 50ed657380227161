//! All seed nodes restart together, long after they crashed, while a surviving node holds a lock.

use std::time::Duration;

use headcount::Presence;
use headcount_simulations::Simulation;

const SEEDS: [&str; 3] = ["n0", "n1", "n2"];

/// The number of simulations to run.
const WORLDS: u64 = 12;

/// The simulations in which the lock is granted twice.
fn double_grants(gossip: Duration, grace: Duration, dead_for: Duration) -> Vec<String> {
    let mut twice = Vec::new();
    for seed in 0..WORLDS {
        let simulation = Simulation::new(seed).nodes(4).configure(|config| {
            (config.grace, config.gossip_interval) = (grace, gossip);
            config.detection_time = gossip * 15;
        });
        simulation.run(|world| {
            world.start_all();
            world.settle();
            assert!(world.on("n3", async |presence| {
                presence.set_nx("lock", "n3").await.unwrap()
            }));
            world.settle();
            for name in SEEDS {
                world.crash(name);
            }
            // Vary the timing relative to n3's gossip rounds.
            world.run_for(dead_for + Duration::from_millis(seed * 377));
            for name in SEEDS {
                world.boot(name);
            }
            let is_ready = |world: &headcount_simulations::World| {
                SEEDS.iter().all(|seed| world.is_ready(seed))
            };
            let elapsed = world.until("the seeds are ready", Duration::from_mins(2), is_ready);
            if world.on("n0", async |presence| {
                presence.set_nx("lock", "n0").await.unwrap()
            }) {
                twice.push(format!(
                    "seed {seed}: the seeds were ready after {elapsed:?}"
                ));
            }
        });
    }
    twice
}

/// Gossip forgets dead nodes, so the survivors must keep contacting them. This also applies to the
/// tests below.
#[test]
#[ignore = "slow"]
fn seeds_dead_for_a_minute_are_found_before_they_form_a_new_cluster() {
    let secs = Duration::from_secs;
    let twice = double_grants(Duration::from_millis(200), secs(600), secs(60));
    assert!(twice.is_empty(), "{twice:#?}");
}

#[test]
#[ignore = "slow"]
fn timed_out_seeds_are_found_before_they_form_a_new_cluster() {
    let secs = Duration::from_secs;
    let twice = double_grants(Duration::from_millis(200), secs(30), secs(60));
    assert!(twice.is_empty(), "{twice:#?}");
}

#[test]
#[ignore = "slow"]
fn with_fast_gossip_seeds_are_found_before_they_form_a_new_cluster() {
    let secs = Duration::from_secs;
    let twice = double_grants(Duration::from_millis(50), secs(600), secs(10));
    assert!(twice.is_empty(), "{twice:#?}");
}
