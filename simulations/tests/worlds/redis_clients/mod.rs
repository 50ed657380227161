//! Primary mode: the histories of Redis clients at all nodes are linearizable.

mod client;
mod linearizability;
mod majority;

use std::sync::Arc;
use std::time::Duration;

use headcount::{Config, HomeRequires, RespMode};
use headcount_simulations::{Simulation, World, seeds};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use self::client::{Call, Record};
use self::linearizability::{Event, check};
use crate::inspect::secs;

const NODES: [&str; 3] = ["n0", "n1", "n2"];

/// Runs faults while two clients at each node send commands. Returns the clients' errors, or the
/// part of a history that is not linearizable.
fn run(
    seed: u64,
    configure: impl FnOnce(&mut Config),
    faults: impl FnOnce(&mut World) + Send,
) -> Result<Vec<String>, String> {
    let record = Arc::new(Mutex::new(Record::default()));
    let shared = Arc::clone(&record);
    Simulation::new(seed)
        .tick(Duration::from_millis(2))
        .latency(Duration::from_millis(1)..Duration::from_millis(20))
        .configure(configure)
        .node(move |server| {
            let record = Arc::clone(&shared);
            async move {
                let client = || client::run(&server, &record, seed);
                tokio::join!(client(), client());
                Ok(())
            }
        })
        .run(|world| {
            world.start_all();
            record.lock().is_running = true;
            world.run_for(secs(1));
            faults(world);
            world.run_for(secs(3));
            record.lock().is_running = false;
            world.settle();
        });
    let record = std::mem::take(&mut *record.lock());
    for history in record.histories {
        let history: Vec<Event<Call>> = history.into_iter().flatten().collect();
        assert!(
            history.len() > 30,
            "seed {seed}: the clients made no progress"
        );
        check(&history).map_err(|stuck| {
            let nearby = &history[stuck.saturating_sub(12)..history.len().min(stuck + 6)];
            let lines: Vec<String> = nearby.iter().map(|event| format!("{event:?}")).collect();
            format!(
                "seed {seed}: no order explains {:?} in\n{}",
                history[stuck],
                lines.join("\n")
            )
        })?;
    }
    Ok(record.errors)
}

fn primary_mode(requires: HomeRequires) -> impl FnOnce(&mut Config) {
    move |config| {
        config.resp.mode = RespMode::Primary;
        config.home_requires = requires;
    }
}

fn rolling_restart(world: &mut World) {
    for node in NODES {
        world.leave(node);
        world.run_for(Duration::from_millis(300));
        world.start(node);
        world.run_for(secs(1));
    }
}

#[test]
fn a_rolling_restart_fails_no_command() {
    for seed in seeds(0..1) {
        for requires in [HomeRequires::Any, HomeRequires::Majority] {
            let errors = run(seed, primary_mode(requires), rolling_restart)
                .unwrap_or_else(|why| panic!("{why}"));
            assert_eq!(errors, [""; 0], "seed {seed}, {requires}");
        }
    }
}

#[test]
fn with_a_majority_crashes_pauses_and_partitions_keep_one_order() {
    for seed in seeds(0..3) {
        let faults = |world: &mut World| {
            let mut rng = SmallRng::seed_from_u64(seed);
            for fault in 0..4 {
                // The first node is the first primary.
                let node = if fault == 0 {
                    NODES[0]
                } else {
                    NODES.choose(&mut rng).unwrap()
                };
                let others: Vec<&str> = NODES.into_iter().filter(|other| *other != node).collect();
                let span = Duration::from_millis(rng.random_range(200..6000));
                match (seed + fault) % 4 {
                    0 => {
                        world.crash(node);
                        world.run_for(span);
                        world.start(node);
                    }
                    1 => {
                        world.pause(node);
                        world.run_for(span);
                        world.resume(node);
                    }
                    kind => {
                        if kind == 2 {
                            world.partition(&[node], &others);
                        } else {
                            world.partition_one_way(&[node], &others);
                        }
                        world.run_for(span);
                        world.heal();
                    }
                }
                world.run_for(secs(3));
            }
        };
        run(seed, primary_mode(HomeRequires::Majority), faults)
            .unwrap_or_else(|why| panic!("{why}"));
    }
}

#[test]
fn the_checker_finds_the_anomalies_of_local_mode() {
    let local_mode = |config: &mut Config| config.resp.listen = Some("127.0.0.1:6379".to_owned());
    assert!(run(0, local_mode, |world| world.run_for(secs(2))).is_err());
}
