//! A node releases a lease that it does not use, and acquires another for its next lock.

use std::time::Duration;

use headcount::HomeRequires::{Any, Majority};
use headcount::backup::{Backup, RestoreOptions};
use headcount::{Error, Lock, Presence as _};
use headcount_simulations::World;

use super::seat_cost::{IDLE, MAX_MEMORY_BYTES, NODES, ROUND_TRIP, leases, run, visit};
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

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
fn a_lock_that_is_only_held_keeps_its_lease() {
    run(0, Any, assert_locks_work);
}

#[test]
#[ignore = "slow"]
fn leases_are_released_and_acquired_with_full_memory() {
    for requires in [Any, Majority] {
        run(0, requires, |world| {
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
}

#[test]
#[ignore = "slow"]
fn a_restore_brings_back_no_lease_and_no_lock() {
    for requires in [Any, Majority] {
        run(0, requires, |world| {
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
}

#[test]
#[ignore = "slow"]
fn a_crash_loop_leaves_no_lease_behind_although_the_other_nodes_are_idle() {
    for requires in [Any, Majority] {
        run(0, requires, |world| {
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
}

#[test]
#[ignore = "slow"]
fn deploys_of_idle_nodes_fail_no_seat() {
    for requires in [Any, Majority] {
        run(0, requires, |world| {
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
    for requires in [Any, Majority] {
        // The last node has used its lease last.
        let released_at: Duration = run(0, requires, |world| {
            world.until("the last release", IDLE, |world| leases(world) == 0);
            world.now()
        });
        for interrupt in interruptions {
            for steps in 0..6 {
                run(0, requires, |world| {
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
}
