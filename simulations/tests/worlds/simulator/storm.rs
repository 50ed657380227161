//! Random commands, partitions, crashes and restarts, followed by a check of the invariants at
//! quiescence.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headcount::{ClusterPresence, Presence};
use headcount_simulations::{Simulation, World, entropy, seeds};

use crate::inspect::{TIMEOUT, members, secs, value};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

/// The number of events in one storm.
const EVENTS: usize = 120;

/// The scenario's random choices, derived from its seed.
struct SeededRng {
    seed: u64,
    counter: u64,
}

impl SeededRng {
    fn below(&mut self, bound: usize) -> usize {
        self.counter += 1;
        (entropy::derive(self.seed, self.counter) % bound as u64) as usize
    }

    fn choose<'a>(&mut self, options: &[&'a str]) -> &'a str {
        options[self.below(options.len())]
    }
}

/// What was added to the one counter that nobody resets.
struct Added {
    total: i64,
    /// Whether the total must be exact. A node that crashes may lose its last increments.
    is_exact: bool,
}

fn run_storm(world: &mut World, seed: u64, crashes: bool) -> Added {
    let mut rng = SeededRng { seed, counter: 0 };
    let mut added = Added {
        total: 0,
        is_exact: true,
    };
    let mut down: BTreeSet<&str> = BTreeSet::new();
    for _ in 0..EVENTS {
        match rng.below(20) {
            0 => {
                let (one, other): (Vec<&str>, Vec<&str>) =
                    NAMES.iter().partition(|_| rng.below(2) == 0);
                world.partition(&one, &other);
            }
            1 | 2 => world.heal(),
            3 if crashes && down.len() < NAMES.len() - 1 => {
                let running: Vec<&str> = NAMES
                    .into_iter()
                    .filter(|name| !down.contains(name))
                    .collect();
                let name = rng.choose(&running);
                if rng.below(2) == 0 {
                    world.crash(name);
                } else {
                    world.power_off(name);
                }
                added.is_exact = false;
                down.insert(name);
            }
            4 | 5 => {
                if let Some(name) = down.pop_first() {
                    world.boot(name);
                }
            }
            6..9 => world.run_for(Duration::from_millis(1 + rng.below(3_000) as u64)),
            _ => {
                let running: Vec<&str> = NAMES
                    .into_iter()
                    .filter(|name| world.is_ready(name))
                    .collect();
                if running.is_empty() {
                    world.run_for(secs(1));
                    continue;
                }
                let name = rng.choose(&running);
                run_random_command(world, name, &mut rng, &mut added);
            }
        }
    }
    world.heal();
    for name in down {
        world.boot(name);
    }
    added
}

fn run_random_command(world: &mut World, name: &str, rng: &mut SeededRng, added: &mut Added) {
    let kind = rng.below(12);
    let (key, other) = (format!("{}", rng.below(3)), format!("{}", rng.below(3)));
    let amount = rng.below(100) as i64 - 50;
    if kind == 0 {
        added.total += amount;
    }
    world.on(name, async move |presence| {
        apply(&presence, kind, &key, &other, amount).await;
    });
}

/// Commands on few keys, so that they conflict. A type error is a valid result, because one key may
/// be created with two types.
async fn apply(presence: &ClusterPresence, kind: usize, key: &str, other: &str, amount: i64) {
    match kind {
        0 => drop(presence.incrby("never reset", amount).await),
        1 => drop(presence.sadd(format!("set {key}"), other).await),
        2 => drop(presence.srem(format!("set {key}"), other).await),
        3 => drop(presence.owned().sadd(format!("set {key}"), other).await),
        4 => drop(
            presence
                .hset(format!("hash {key}"), other, amount.to_string())
                .await,
        ),
        5 => drop(presence.hincrby(format!("hash {key}"), other, amount).await),
        6 => drop(presence.hdel(format!("hash {key}"), other).await),
        7 => drop(
            presence
                .owned()
                .hset(format!("hash {key}"), other, "owned")
                .await,
        ),
        8 => drop(presence.incrby(format!("count {key}"), amount).await),
        9 => drop(
            presence
                .set(format!("count {key}"), amount.to_string())
                .await,
        ),
        10 => drop(
            presence
                .setex(format!("count {key}"), "7", 1 + amount.abs() / 10)
                .await,
        ),
        _ => drop(
            presence
                .del([
                    format!("set {key}"),
                    format!("hash {other}"),
                    format!("count {other}"),
                ])
                .await,
        ),
    }
}

fn assert_converged(world: &mut World, added: &Added) {
    world.until("all are ready", TIMEOUT, |world| {
        NAMES.iter().all(|name| world.is_ready(name))
    });
    world.settle();
    let live: BTreeSet<_> = NAMES
        .iter()
        .map(|name| world.node(name).me().origin())
        .collect();
    world.until("no node holds entries of a dead owner", TIMEOUT, |world| {
        NAMES.iter().all(|name| {
            let owned = world.node(name).stats().presence.owned_rows;
            owned
                .iter()
                .all(|(origin, entries)| *entries == 0 || live.contains(origin))
        })
    });
    // Let the keys with a TTL expire.
    world.run_for(secs(8));
    world.settle();
    for key in ["0", "1", "2"] {
        let views: BTreeSet<_> = NAMES.iter().map(|name| view(world, name, key)).collect();
        assert_eq!(
            views.len(),
            1,
            "readers of key {key} see different things: {views:#?}"
        );
    }
    world.until("history is pruned", TIMEOUT, |world| {
        NAMES
            .iter()
            .all(|name| world.node(name).stats().presence.oplog_bytes == 0)
    });
    let counts: BTreeSet<_> = NAMES
        .iter()
        .map(|name| value(world, name, "never reset"))
        .collect();
    assert_eq!(counts.len(), 1, "{counts:?}");
    if added.is_exact {
        let count = counts
            .first()
            .unwrap()
            .as_ref()
            .map_or(0, |count| count.parse().unwrap());
        assert_eq!(count, added.total);
    }
}

/// What readers see of the keys with this number.
fn view(world: &World, name: &str, key: &str) -> String {
    let hash = world.read(name, async |presence| {
        presence.hgetall(format!("hash {key}")).await.unwrap()
    });
    let hash: BTreeMap<_, _> = hash.into_iter().collect();
    let count = value(world, name, &format!("count {key}"));
    format!(
        "{:?} {hash:?} {count:?}",
        members(world, name, &format!("set {key}"))
    )
}

#[test]
fn after_commands_and_partitions_at_random_all_agree_and_every_count_is_exact() {
    for seed in seeds(0..2) {
        Simulation::of(NAMES).seed(seed).run(|world| {
            world.start_all();
            let added = run_storm(world, seed, false);
            assert_converged(world, &added);
        });
    }
}

#[test]
fn after_partitions_that_last_beyond_the_grace_all_agree_and_every_count_is_exact() {
    for seed in seeds(0..2) {
        Simulation::of(NAMES)
            .seed(seed)
            .configure(|config| config.grace = secs(2))
            .run(|world| {
                world.start_all();
                let added = run_storm(world, seed, false);
                assert_converged(world, &added);
            });
    }
}

#[test]
fn after_random_crashes_all_agree_and_no_dead_nodes_entries_remain() {
    for seed in seeds(0..2) {
        Simulation::of(NAMES)
            .seed(seed)
            .configure(|config| config.grace = secs(4))
            .run(|world| {
                world.start_all();
                let added = run_storm(world, seed, true);
                assert_converged(world, &added);
            });
    }
}
