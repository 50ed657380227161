//! Backup nodes: where snapshots go, and each combination of failures of a host and its backups.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount::actors::ActorError;
use headcount::{Presence as _, Watching as _};
use headcount_simulations::{Simulation, World, seeds};
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::actors::guild::{
    Order, cluster, create, event_count, guilds, host_of, order, other_than, pad, persistent,
    running_nodes, try_order,
};
use crate::actors::split_brain::{PROCEED_TIME, proceeding};
use crate::actors::tally::run_scenario;
use crate::inspect::{secs, value};

/// The backup nodes that an actor's pointer confirms, or none if it has an ordinary snapshot.
fn backups_of(world: &World, node: &str, id: &str) -> Vec<String> {
    let claim = value(world, node, &format!("headcount:actor:1:guild:{id}")).unwrap();
    let claim: Vec<&str> = claim.split(' ').collect();
    let key = format!("headcount:saved:1:guild:{}", claim[3]);
    let stored = world.read(node, async |presence| presence.hget(key, claim[2]).await);
    let stored = String::from_utf8(stored.unwrap().unwrap_or_default().into()).unwrap();
    let pointer = stored.split_once("\n@").map_or("", |(_, pointer)| pointer);
    let names = pointer.split(' ').skip(1).filter(|it| !it.starts_with('?'));
    names.map(str::to_owned).collect()
}

fn copy_count(world: &World) -> usize {
    let count = |node: &&str| world.node(node).stats().presence.actor_copies;
    world.running().iter().map(count).sum()
}

/// Creates the actor `a` with 10 awaited and then 5 more gold. Returns its host and backup nodes.
fn create_with_copies(world: &mut World) -> [String; 3] {
    let host = create(world, "n0", "a");
    order(world, &host, "a", Order::AddAndWait(10));
    order(world, &host, "a", Order::Add(5));
    world.run_for(secs(2));
    let [first, second] = backups_of(world, &host, "a").try_into().unwrap();
    [host, first, second]
}

fn gold(world: &mut World, node: &str) -> u64 {
    order(world, node, "a", Order::Read).gold
}

#[test]
#[ignore = "slow"]
fn periodic_snapshots_reach_two_nodes_unless_the_cluster_is_small_or_the_kind_asks_for_all() {
    for (nodes, backup_nodes, receivers) in [(6, 2, 2), (6, 3, 3), (3, 2, 2), (5, usize::MAX, 4)] {
        let simulation = Simulation::new(1)
            .nodes(nodes)
            .node(move |server| async move {
                let guilds = guilds::<false>(server.node());
                let refused = guilds.backup_nodes(0).host().await;
                assert!(matches!(refused, Err(ActorError::Invalid { .. })));
                let _hosting = guilds.backup_nodes(backup_nodes).host().await?;
                std::future::pending().await
            });
        run_scenario(simulation, |world| {
            let host = create(world, "n0", "a");
            order(world, &host, "a", Order::Pad(300_000));
            world.run_for(secs(2));
            let received = |node: &&str| world.node(node).stats().cluster.bytes_in > 300_000;
            assert_eq!(
                world.running().into_iter().filter(received).count(),
                receivers
            );
            let copies = if receivers < nodes - 1 { receivers } else { 0 };
            assert_eq!(copy_count(world), copies);
        });
    }
}

#[test]
fn an_actor_survives_its_host_and_either_backup_node() {
    for seed in seeds(0..2) {
        let simulation = cluster::<false>(seed, 5);
        run_scenario(simulation, |world| {
            let [host, backups @ ..] = create_with_copies(world);
            world.crash(&host);
            world.power_off(&backups[seed as usize % 2]);
            let caller = other_than(world, &[&backups[0], &backups[1]]);
            assert_eq!(gold(world, &caller), 15);
        });
    }
}

/// The second node acknowledges an actor's first copy later than the first, or too late to wait for.
#[test]
fn the_first_copies_are_confirmed_together_unless_a_backup_node_is_slow() {
    for (delay_ms, is_awaited) in [(300, true), (900, false)] {
        run_scenario(cluster::<false>(1, 6), |world| {
            let [host, first, second] = create_with_copies(world);
            let mut ids = (0..50).map(|number| format!("b{number}"));
            let id = ids.find(|id| create(world, "n0", id) == host).unwrap();
            world.until("the backup node knows the actor", secs(1), |world| {
                guilds::<false>(&world.node(&first))
                    .get(&id)
                    .node()
                    .is_some()
            });
            let delay = Duration::from_millis(delay_ms);
            world.slow_link(&second, &host, delay..delay + secs(1) / 100);
            order(world, &host, &id, Order::Add(5));
            world.until("a confirmed copy", secs(2), |world| {
                !backups_of(world, &first, &id).is_empty()
            });
            if is_awaited {
                world.run_for(secs(1) / 50);
                world.power_off(&host);
                world.power_off(&first);
                world.run_for(secs(8));
                assert_eq!(order(world, &second, &id, Order::Read).gold, 5);
            } else {
                assert_eq!(backups_of(world, &first, &id), [first]);
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_lost_backup_node_is_replaced_within_two_seconds_although_the_actor_is_idle() {
    for restarts in [false, true] {
        run_scenario(cluster::<false>(1, 6), |world| {
            let [host, first, second] = create_with_copies(world);
            world.crash(&first);
            if restarts {
                world.start(&first);
            }
            world.run_for(secs(2));
            let backups = backups_of(world, &host, "a");
            assert_eq!((backups.len(), backups.contains(&first)), (2, restarts));
            world.crash(&host);
            world.crash(&second);
            let caller = other_than(world, &[]);
            assert_eq!(gold(world, &caller), 15);
        });
    }
}

#[test]
fn without_any_copy_an_actor_fails_and_a_restart_has_its_awaited_saves() {
    run_scenario(cluster::<false>(1, 6), |world| {
        let nodes = create_with_copies(world);
        order(world, &nodes[0], "a", Order::AddAndWait(100));
        order(world, &nodes[0], "a", Order::Add(1));
        world.run_for(secs(2));
        for node in &nodes {
            world.crash(node);
        }
        let caller = other_than(world, &[]);
        let guilds = guilds::<false>(&world.node(&caller));
        world.until("the actor fails", secs(15), |_| guilds.failed().len() == 1);
        assert!(guilds.failed()[0].reason.contains("backup nodes"));
        assert_eq!(event_count("a started"), 1);
        let restarted = world.on(&caller, async move |_| guilds.restart("a").await);
        assert_eq!((restarted, gold(world, &caller)), (Ok(true), 115));
    });
}

#[test]
#[ignore = "slow"]
fn a_restart_without_any_copy_keeps_the_alarm() {
    for has_awaited_save in [false, true] {
        run_scenario(cluster::<false>(1, 6), |world| {
            let host = create(world, "n0", "a");
            if has_awaited_save {
                order(world, &host, "a", Order::AddAndWait(10));
            }
            order(world, &host, "a", Order::SetAlarm(secs(20), secs(0)));
            world.run_for(secs(1));
            for node in backups_of(world, &host, "a").iter().chain([&host]) {
                world.crash(node);
            }
            let caller = other_than(world, &[]);
            let guilds = guilds::<false>(&world.node(&caller));
            world.until("the actor fails", secs(15), |_| guilds.failed().len() == 1);
            world.on(&caller, async move |_| guilds.restart("a").await.unwrap());
            world.until("the alarm", secs(20), |_| event_count("a alarm done") == 1);
            assert_eq!(gold(world, &caller), 10 * u64::from(has_awaited_save));
        });
    }
}

#[test]
#[ignore = "slow"]
fn an_actor_waits_for_a_paused_backup_node_or_a_disk() {
    for has_disks in [false, true] {
        let simulation = cluster::<false>(1, 6);
        let simulation = if has_disks {
            persistent(simulation)
        } else {
            simulation
        };
        run_scenario(simulation, |world| {
            let [host, first, second] = create_with_copies(world);
            let caller = other_than(world, &[&host, &first, &second]);
            world.crash(&host);
            world.crash(&first);
            if has_disks {
                world.crash(&second);
            } else {
                world.pause(&second);
            }
            let waiting = try_order(world, &caller, "a", Order::Read);
            assert!(
                matches!(&waiting, Err(ActorError::NotReached { reason, .. }) if reason.contains(&second)),
                "{waiting:?}"
            );
            if has_disks {
                world.start(&second);
            } else {
                world.resume(&second);
            }
            assert_eq!(gold(world, &caller), 15);
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_side_without_a_copy_does_not_restore_the_actor_and_one_with_a_copy_loses_at_the_heal() {
    for isolates_all_copies in [true, false] {
        run_scenario(proceeding(cluster::<false>(1, 7)), |world| {
            let nodes = create_with_copies(world);
            let minority = if isolates_all_copies { 0..3 } else { 2..3 };
            let minority: Vec<&str> = nodes[minority].iter().map(String::as_str).collect();
            let all = running_nodes(world);
            let others = all.iter().map(String::as_str);
            let others: Vec<&str> = others.filter(|it| !minority.contains(it)).collect();
            world.partition(&minority, &others);
            world.run_for(PROCEED_TIME);
            let starts = if isolates_all_copies { 1 } else { 2 };
            assert_eq!(event_count("a started"), starts);
            order(world, &nodes[0], "a", Order::Add(1));
            world.heal();
            world.run_for(secs(8));
            world.crash(&nodes[0]);
            let caller = other_than(world, &[]);
            assert_eq!(gold(world, &caller), 16);
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_stale_backup_node_that_returns_drops_its_copy() {
    run_scenario(persistent(cluster::<false>(1, 6)), |world| {
        let [host, first, _] = create_with_copies(world);
        world.pause(&first);
        world.run_for(secs(5));
        order(world, &host, "a", Order::Add(1));
        world.run_for(secs(2));
        order(world, &host, "a", Order::AddAndWait(1));
        world.crash(&host);
        world.resume(&first);
        world.run_for(secs(1));
        assert_eq!(gold(world, &first), 17);
        world.until("the sweeps", secs(20), |world| copy_count(world) == 0);
    });
}

#[test]
fn backup_nodes_that_leave_in_turn_hand_over_until_all_nodes_get_the_snapshot() {
    run_scenario(cluster::<false>(1, 6), |world| {
        let [host, ..] = create_with_copies(world);
        while let Some(backup) = backups_of(world, &host, "a").first() {
            world.leave(backup);
            assert!(!backups_of(world, &host, "a").contains(backup));
        }
        assert_eq!(world.running().len(), 3);
        world.crash(&host);
        let caller = other_than(world, &[]);
        assert_eq!(gold(world, &caller), 15);
    });
}

#[test]
#[ignore = "slow"]
fn periodic_saves_survive_a_power_failure_and_a_full_shutdown() {
    for seed in seeds(0..2) {
        run_scenario(persistent(cluster::<false>(seed, 5)), |world| {
            create_with_copies(world);
            for (expected, is_graceful) in [(15, false), (16, false), (17, true)] {
                for node in running_nodes(world) {
                    if is_graceful {
                        world.leave(&node);
                    } else {
                        world.power_off(&node);
                    }
                }
                world.start_all();
                world.run_for(secs(3));
                assert_eq!(gold(world, "n0"), expected);
                assert_eq!(backups_of(world, "n0", "a"), [""; 0]);
                order(world, "n0", "a", Order::Add(1));
                world.run_for(secs(2));
                assert_eq!(backups_of(world, "n0", "a").len(), 2);
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_backup_node_with_a_full_disk_is_replaced() {
    run_scenario(persistent(cluster::<false>(1, 6)), |world| {
        let [host, first, _] = create_with_copies(world);
        world.set_disk_size(&first, 100_000);
        for _ in 0..3 {
            order(world, &host, "a", Order::Pad(200_000));
            world.run_for(secs(1));
        }
        let backups = backups_of(world, &host, "a");
        assert!(backups.len() == 2 && !backups.contains(&first));
    });
}

#[test]
#[ignore = "slow"]
fn copies_count_towards_the_memory_limit_of_a_backup_node() {
    let limit = 1 << 20;
    let simulation = cluster::<false>(1, 5).configure(|it| it.limits.max_memory_bytes = limit);
    run_scenario(simulation, |world| {
        let ids: Vec<String> = (0..10).map(|id| id.to_string()).collect();
        for id in &ids {
            create(world, "n0", id);
        }
        let mut most_copies = 0;
        for id in &ids {
            pad(world, "n0", id, 400_000);
            world.run_for(secs(1) / 2);
            let bytes = |node: &&str| world.node(node).stats().presence.actor_copy_bytes;
            assert!(world.running().iter().all(|node| bytes(node) <= limit));
            most_copies = most_copies.max(copy_count(world));
        }
        assert!(most_copies > 0);
    });
}

#[test]
fn a_panic_needs_no_copy_and_a_seat_is_known_to_all_nodes() {
    run_scenario(cluster::<false>(1, 5), |world| {
        let [host, first, second] = create_with_copies(world);
        let caller = other_than(world, &[&host, &first, &second]);
        let handle = guilds::<false>(&world.node(&caller));
        let _seat = world.on(&caller, async move |_| {
            handle.join("a", "ann").await.unwrap()
        });
        assert_eq!(
            guilds::<false>(&world.node(&caller))
                .matches_of("ann")
                .len(),
            1
        );
        assert_eq!(backups_of(world, &caller, "a").len(), 2);
        world.crash(&first);
        world.crash(&second);
        assert!(try_order(world, &host, "a", Order::Panic).is_err());
        assert_eq!(gold(world, &caller), 15);
    });
}

#[test]
#[ignore = "slow"]
fn after_ten_minutes_all_nodes_have_the_snapshot() {
    let simulation = cluster::<false>(1, 4).tick(secs(1) / 20);
    run_scenario(simulation, |world| {
        let nodes = create_with_copies(world);
        world.run_for(secs(625));
        assert_eq!(copy_count(world), 0);
        for node in &nodes {
            world.crash(node);
        }
        let caller = other_than(world, &[]);
        assert_eq!(gold(world, &caller), 15);
    });
}

/// Each actor gains one gold in each step of half a second, and some of those saves are awaited.
#[test]
#[ignore = "slow"]
fn two_failures_lose_no_awaited_save_and_at_most_two_seconds_and_no_copy_outlives_its_actor() {
    const IDS: [&str; 4] = ["a", "b", "c", "d"];
    for seed in seeds(0..2) {
        let simulation = cluster::<false>(seed, 6);
        let simulation = if seed % 2 == 1 {
            persistent(simulation)
        } else {
            simulation
        };
        run_scenario(simulation, |world| {
            let mut rng = SmallRng::seed_from_u64(seed);
            for id in IDS {
                create(world, "n0", id);
            }
            for _ in 0..3 {
                // For each actor, the gold that it must not fall below, and all that it has.
                let mut bounds: BTreeMap<&str, Vec<(u64, u64)>> = BTreeMap::new();
                for _ in 0..rng.random_range(6..10) {
                    for id in IDS {
                        let is_awaited = rng.random_ratio(1, 6);
                        let add =
                            [Order::Add(1), Order::AddAndWait(1)][usize::from(is_awaited)].clone();
                        let gold = order(world, "n0", id, add).gold;
                        let due = world.now() + if is_awaited { secs(0) } else { secs(2) };
                        bounds
                            .entry(id)
                            .or_default()
                            .push((due.as_millis() as u64, gold));
                    }
                    world.run_for(secs(1) / 4);
                }
                let host = host_of(world, "n0", IDS[rng.random_range(0..IDS.len())]);
                let mut others = running_nodes(world);
                others.retain(|node| *node != host);
                others.shuffle(&mut rng);
                let failed_at = world.now().as_millis() as u64;
                for node in [&host, &others[0]] {
                    if rng.random() {
                        world.crash(node);
                    } else {
                        world.power_off(node);
                    }
                }
                world.run_for(secs(8));
                for (id, saves) in bounds {
                    let safe = saves.iter().filter(|(due, _)| *due <= failed_at);
                    let before = saves[0].1 - 1;
                    let least = safe.map(|(_, gold)| *gold).max().unwrap_or(before);
                    let gold = order(world, &others[1], id, Order::Read).gold;
                    assert!(
                        (least..=saves.last().unwrap().1).contains(&gold),
                        "{id} {gold} {saves:?}"
                    );
                }
                world.start(&host);
                world.start(&others[0]);
                world.run_for(secs(2));
            }
            for id in IDS {
                order(world, "n0", id, Order::Add(1));
                world.run_for(secs(1));
                order(world, "n0", id, Order::Stop);
            }
            assert!(copy_count(world) > 0);
            world.until("the sweeps", secs(20), |world| copy_count(world) == 0);
            let saved = world.read("n0", async |presence| {
                let watch = presence.watch_prefix("headcount:saved:").await;
                watch.unwrap().current().unwrap()
            });
            assert_eq!(saved, []);
        });
    }
}
