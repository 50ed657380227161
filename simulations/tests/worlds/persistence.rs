//! Clusters with a `data_dir`, on disks that lose or tear writes that were not synced.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headcount::node::SaveError;
use headcount::presence::TryAgain;
use headcount::{Error, Presence as _};
use headcount_simulations::{Simulation, World, seeds};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use crate::startup::start_without_absent_nodes;

const NODES: [&str; 3] = ["n0", "n1", "n2"];
const SECOND: Duration = Duration::from_secs(1);

fn with_disks(seed: u64) -> Simulation {
    Simulation::new(seed).configure(|config| config.data_dir = Some("data".into()))
}

fn save(world: &mut World, name: &str, nodes: usize) -> Result<(), SaveError> {
    let node = world.node(name);
    world.on(name, async move |_| node.save(nodes, 5 * SECOND).await)
}

fn power_off(world: &mut World) {
    for name in world
        .running()
        .into_iter()
        .map(str::to_owned)
        .collect::<Vec<_>>()
    {
        world.power_off(&name);
    }
}

#[test]
fn a_power_failure_keeps_each_write_older_than_a_second_exactly_once() {
    for seed in seeds(0..2) {
        // For each origin, the times at which its steps were acknowledged; and whether servers
        // should write.
        let steps = Arc::new(Mutex::new((
            BTreeMap::<String, Vec<Duration>>::new(),
            false,
        )));
        let recorded = Arc::clone(&steps);
        let simulation = with_disks(seed).node(move |server| {
            let recorded = Arc::clone(&recorded);
            async move {
                let (presence, origin) =
                    (server.presence(), server.node().me().origin().to_string());
                while !recorded.lock().1 {
                    sleep(SECOND / 50).await;
                }
                for step in 0.. {
                    presence.rpush(&origin, step.to_string()).await?;
                    presence.incr("steps").await?;
                    presence.del(format!("{origin}:last")).await?;
                    presence
                        .hset(format!("{origin}:last"), step.to_string(), "x".repeat(100))
                        .await?;
                    presence.owned().sadd("online", &origin).await?;
                    recorded
                        .lock()
                        .0
                        .entry(origin.clone())
                        .or_default()
                        .push(server.now());
                    sleep(SECOND / 50).await;
                }
                Ok(())
            }
        });
        simulation.run(|world| {
            let (mut rng, mut order, mut total) = (SmallRng::seed_from_u64(seed), NODES, 0);
            world.start_all();
            for _ in 0..6 {
                steps.lock().1 = true;
                if rng.random_bool(0.3) {
                    world.partition(&order[..1], &order[1..]);
                }
                world.run_for(rng.random_range(SECOND..8 * SECOND));
                power_off(world);
                let (ended, (origins, _)) = (world.now(), std::mem::take(&mut *steps.lock()));
                world.heal();
                order.shuffle(&mut rng);
                for name in order {
                    world.boot(name);
                    world.run_for(rng.random_range(SECOND..12 * SECOND));
                }
                world.run_for(5 * SECOND);
                world.settle();
                world.read("n0", async |presence| {
                    for (origin, times) in &origins {
                        let list = presence.lrange(origin, 0, -1).await.unwrap();
                        assert!(list.len() >= times.partition_point(|at| *at + SECOND <= ended));
                        assert!(
                            list.iter()
                                .enumerate()
                                .all(|(step, value)| *value == step.to_string())
                        );
                        assert_eq!(presence.hlen(format!("{origin}:last")).await, Ok(1));
                        total += list.len();
                    }
                    assert_eq!(
                        presence.get("steps").await.unwrap().unwrap(),
                        total.to_string()
                    );
                    assert_eq!(presence.scard("online").await, Ok(0));
                });
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn an_atomic_result_saved_by_a_majority_is_never_repeated() {
    for seed in seeds(0..3) {
        with_disks(seed)
            .configure(|config| config.set_cluster_size(3))
            .run(|world| {
                for ticket in 1..10 {
                    let [caller, other] = [0, 1].map(|next| NODES[(ticket + next) % 3]);
                    world.boot(other);
                    start_without_absent_nodes(world, caller);
                    // Enough data to trigger a rewrite, so that the power also fails right after
                    // the new file is renamed.
                    world
                        .on(caller, async |presence| {
                            presence.set("large", "x".repeat(40_000)).await
                        })
                        .unwrap();
                    assert_eq!(
                        world.on(caller, async |presence| presence
                            .atomic()
                            .incr("ticket")
                            .await),
                        Ok(ticket as i64)
                    );
                    save(world, caller, 2).unwrap();
                    power_off(world);
                }
            });
    }
}

#[test]
fn most_voters_resume_from_their_disks_after_a_power_loss() {
    let simulation = with_disks(0).configure(|config| {
        config.voters = NODES.map(str::to_owned).into();
    });
    simulation.run(|world| {
        let ticket = |world: &mut World| {
            world.on("n0", async |presence| {
                presence.atomic().incr("ticket").await
            })
        };
        world.start_all();
        assert_eq!(ticket(world), Ok(1));
        power_off(world);
        world.boot("n0");
        world.run_for(20 * SECOND);
        assert!(matches!(
            ticket(world),
            Err(Error::TryAgain(TryAgain::NotReady { .. }))
        ));
        world.start("n2");
        assert_eq!(ticket(world), Ok(2));
    });
}

#[test]
fn a_node_with_a_full_disk_refuses_more_data_and_saves_once_there_is_room() {
    with_disks(0).nodes(1).run(|world| {
        let push = |world: &mut World| {
            world.on("n0", async |presence| {
                presence.rpush("k", "x".repeat(1000)).await
            })
        };
        world.start_all();
        world.set_disk_size("n0", 500);
        assert_eq!(push(world), Ok(1));
        assert!(
            save(world, "n0", 1)
                .unwrap_err()
                .to_string()
                .contains("cannot be written")
        );
        world.run_for(10 * SECOND);
        assert!(matches!(push(world), Err(Error::DiskFull { .. })));
        assert_eq!(world.read("n0", async |it| it.llen("k").await), Ok(1));
        assert!(world.node("n0").stats().presence.disk_behind_seconds >= 9);
        world.set_disk_size("n0", usize::MAX);
        world.until("the file is up to date", 7 * SECOND, |it| {
            it.node("n0").stats().presence.disk_behind_seconds == 0
        });
        world.restart("n0");
        assert_eq!(push(world), Ok(2));
    });
}

#[test]
fn a_disk_of_three_times_the_data_is_enough_and_the_file_shrinks_with_the_data() {
    with_disks(0).nodes(1).run(|world| {
        world.start_all();
        world.set_disk_size("n0", 3 * 100 * 4000);
        for write in 0..1000 {
            world
                .on("n0", async move |it| {
                    it.hset("k", (write % 100).to_string(), "x".repeat(4000))
                        .await
                })
                .unwrap();
            save(world, "n0", 1).unwrap();
        }
        world
            .on("n0", async |presence| presence.del("k").await)
            .unwrap();
        world.until("the file is short", 2 * SECOND, |world| {
            world.node("n0").stats().presence.disk_bytes < 1000
        });
    });
}

#[test]
fn on_a_large_volume_the_file_is_rewritten_at_three_times_the_data() {
    const DATA_BYTES: u64 = 100 * 4000;
    with_disks(0).nodes(1).run(|world| {
        world.start_all();
        let mut longest = 0;
        for write in 0..800 {
            let field = (write % 100).to_string();
            let written = world.on("n0", async |it| it.hset("k", field, "x".repeat(4000)).await);
            written.unwrap();
            save(world, "n0", 1).unwrap();
            longest = longest.max(world.node("n0").stats().presence.disk_bytes);
        }
        assert_eq!(longest / DATA_BYTES, 3, "{longest}");
    });
}

#[test]
fn after_100_000_operations_the_file_is_rewritten_before_it_has_doubled() {
    const DATA_BYTES: u64 = 1000 * 4000;
    with_disks(0).nodes(1).run(|world| {
        world.start_all();
        let disk_bytes = |world: &mut World| world.node("n0").stats().presence.disk_bytes;
        world.on("n0", async |it| {
            for field in 0..1000 {
                it.hset("k", field.to_string(), "x".repeat(4000))
                    .await
                    .unwrap();
            }
        });
        save(world, "n0", 1).unwrap();
        world.run_for(SECOND);
        let (mut longest, mut writes) = (0, 0);
        while disk_bytes(world) >= longest {
            longest = disk_bytes(world);
            world.on("n0", async |it| {
                for _ in 0..5000 {
                    it.set("n", "1").await.unwrap();
                }
            });
            writes += 5000;
            save(world, "n0", 1).unwrap();
        }
        assert!(
            writes > 100_000 && longest < 2 * DATA_BYTES,
            "{writes} {longest}"
        );
    });
}

#[test]
fn a_volume_that_the_file_has_filled_recovers_once_the_data_takes_less_than_a_quarter() {
    with_disks(0).nodes(1).run(|world| {
        world.set_disk_size("n0", 400_000);
        world.start_all();
        let refusal = (0..1000).find_map(|write| {
            let key = (write % 55).to_string();
            let written = world.on("n0", async move |it| it.set(key, "x".repeat(4000)).await);
            drop(save(world, "n0", 1));
            written.err()
        });
        assert!(
            matches!(refusal, Some(Error::DiskFull { .. })),
            "{refusal:?}"
        );
        for key in 22..55 {
            world
                .on("n0", async move |presence| {
                    presence.del(key.to_string()).await
                })
                .unwrap();
        }
        world.run_for(7 * SECOND);
        let written = world.on("n0", async |it| it.set("0", "x".repeat(4000)).await);
        written.unwrap();
        save(world, "n0", 1).unwrap();
        world.restart("n0");
        assert_eq!(
            world.on("n0", async |presence| presence
                .exists(["0", "21", "22", "54"])
                .await),
            Ok(2)
        );
    });
}
