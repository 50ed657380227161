//! A node releases a lease that it does not use, and acquires another for its next lock.

use std::time::Duration;

use futures::future::join_all;
use headcount::backup::{Backup, RestoreOptions};
use headcount::{Error, Lock, Presence as _};
use headcount_simulations::{Simulation, World};
use tokio::time::Instant;

use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

pub(super) const NODES: [&str; 3] = ["n0", "n1", "n2"];
pub(super) const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Longer than a node keeps an unused lease.
const IDLE: Duration = Duration::from_secs(16);

const MAX_MEMORY_BYTES: usize = 1 << 20;

/// Runs a scenario after each node has held a lock.
pub(super) fn run<T: Send>(scenario: impl FnOnce(&mut World) -> T + Send) -> T {
    let latency = ROUND_TRIP / 2;
    Simulation::of(NODES)
        .tick(latency / 2)
        .latency(latency..latency + Duration::from_millis(1))
        .configure(|config| config.limits.max_memory_bytes = MAX_MEMORY_BYTES)
        .run(|world| {
            world.start_all();
            world.run_for(secs(3));
            for node in NODES {
                visit(world, node, 0..1);
            }
            scenario(world)
        })
}

/// Acquires the lock of each of these tables at once, and releases it. Returns how long each took.
fn visit(world: &mut World, name: &'static str, tables: std::ops::Range<u32>) -> Vec<Duration> {
    let visits = spawn(world, name, async move |node| {
        let lock = async |table| {
            let began = Instant::now();
            let _lock = node.lock(format!("table:{table}")).await.unwrap();
            began.elapsed()
        };
        join_all(tables.map(lock)).await
    });
    wait_for_task(world, visits)
}

fn leases(world: &World) -> usize {
    world.read("n0", async |it| {
        it.scard("headcount:leases:1").await.unwrap()
    })
}

fn try_lock(world: &mut World, node: &str) -> Option<Lock> {
    let locking = spawn(world, node, async |node| node.try_lock("season").await);
    wait_for_task(world, locking).unwrap()
}

fn is_held(world: &mut World, node: &str, lock: Lock) -> bool {
    let checking = spawn(world, node, async move |_| lock.is_held());
    wait_for_task(world, checking)
}

/// Checks that a lock excludes other nodes for longer than an unused lease lasts, and that no lease
/// outlasts it.
fn assert_locks_work(world: &mut World) {
    let lock = try_lock(world, "n1").unwrap();
    world.run_for(IDLE);
    assert_eq!(leases(world), 1);
    assert!(try_lock(world, "n0").is_none());
    assert!(is_held(world, "n1", lock));
    world.run_for(IDLE);
    assert_eq!(leases(world), 0);
}

#[test]
fn idle_nodes_write_nothing_and_their_next_lock_waits_for_no_timer() {
    let operations = |world: &World| NODES.map(|it| world.node(it).stats().presence.local_ops);
    run(|world| {
        world.run_for(ROUND_TRIP);
        assert_eq!(leases(world), 3);
        world.run_for(IDLE);
        let before = operations(world);
        world.run_for(secs(2));
        assert_eq!((leases(world), operations(world)), (0, before));
        let slowest = visit(world, "n0", 0..10).into_iter().max().unwrap();
        assert!(slowest < 6 * ROUND_TRIP, "{slowest:?}");
    });
}

#[test]
fn a_lock_that_is_only_held_keeps_its_lease() {
    run(assert_locks_work);
}

#[test]
#[ignore = "slow"]
fn leases_are_released_and_acquired_with_full_memory() {
    run(|world| {
        world.on("n0", async |presence| {
            let ballast = vec![0_u8; MAX_MEMORY_BYTES];
            presence.set("ballast", ballast).await.unwrap();
            let refused = presence.set("more", 1).await;
            assert!(matches!(refused, Err(Error::OutOfMemory { .. })));
        });
        world.run_for(IDLE);
        assert_eq!(leases(world), 0);
        assert_locks_work(world);
    });
}

#[test]
#[ignore = "slow"]
fn a_restore_brings_back_no_lease_and_no_lock() {
    run(|world| {
        let lock = try_lock(world, "n2").unwrap();
        world.run_for(secs(1));
        let taking = spawn(world, "n0", Backup::of_keys);
        let backup = wait_for_task(world, taking);
        // The node that takes a backup leaves.
        world.restart("n0");
        assert!(is_held(world, "n2", lock));
        world.run_for(IDLE);
        let restoring = spawn(world, "n0", async move |node| {
            let options = RestoreOptions::default();
            backup.restore(&node, &options, |_, _| ()).await.unwrap();
        });
        wait_for_task(world, restoring);
        assert_eq!(leases(world), 0);
        assert_locks_work(world);
    });
}

#[test]
#[ignore = "slow"]
fn a_crash_loop_leaves_no_lease_behind_although_the_other_nodes_are_idle() {
    run(|world| {
        world.run_for(IDLE);
        for _ in 0..5 {
            visit(world, "n2", 0..1);
            world.restart("n2");
            world.until("n2 is ready", secs(30), |world| world.is_ready("n2"));
        }
        world.run_for(IDLE);
        assert_eq!(leases(world), 0);
        assert_locks_work(world);
    });
}

#[test]
#[ignore = "slow"]
fn deploys_of_idle_nodes_fail_no_lock() {
    run(|world| {
        for (index, node) in NODES.into_iter().cycle().take(6).enumerate() {
            world.run_for(IDLE);
            assert_eq!(world.leave(node).unconfirmed, []);
            visit(world, NODES[(index + 1) % NODES.len()], 0..10);
            world.start(node);
            visit(world, node, 0..10);
        }
        assert_locks_work(world);
    });
}

#[test]
#[ignore = "slow"]
fn a_node_may_leave_pause_or_lock_at_any_step_of_the_release() {
    let leave = |world: &mut World| assert_eq!(world.leave("n2").unconfirmed, []);
    let pause = |world: &mut World| {
        world.pause("n2");
        world.run_for(secs(8));
        world.resume("n2");
        visit(world, "n2", 0..1);
    };
    let lock = |world: &mut World| {
        let time = visit(world, "n2", 0..1)[0];
        assert!(time < 8 * ROUND_TRIP, "{time:?}");
    };
    let interruptions: [fn(&mut World); 3] = [leave, pause, lock];
    // The last node has used its lease last.
    let released_at: Duration = run(|world| {
        world.until("the last release", IDLE, |world| leases(world) == 0);
        world.now()
    });
    for interrupt in interruptions {
        for steps in 0..6 {
            run(|world| {
                let at = released_at.saturating_sub(ROUND_TRIP / 2 * steps);
                world.run_for(at.saturating_sub(world.now()));
                interrupt(world);
                world.run_for(IDLE);
                assert_eq!(leases(world), 0);
                visit(world, "n0", 0..1);
            });
        }
    }
}
