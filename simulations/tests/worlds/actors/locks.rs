//! Locks that are released when their node is gone.

use headcount::{Error, Lock, Node, Presence as _, Watching as _};
use headcount_simulations::{Simulation, World};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::tally::{NODES, cluster, run_default, run_scenario};
use crate::inspect::{secs, value};
use crate::tasks::{spawn, wait_for_task};

async fn lock(node: Node) -> Lock {
    node.lock("boss").await.unwrap()
}

#[test]
fn holders_take_turns_and_each_reads_what_the_last_wrote() {
    run_default(|world| {
        let append = async |node: Node| {
            for _ in 0..10 {
                let _lock = lock(node.clone()).await;
                let text = node
                    .presence()
                    .get("text")
                    .await
                    .unwrap()
                    .unwrap_or_default();
                sleep(secs(1) / 50).await;
                node.presence()
                    .set("text", [&text[..], b"x"].concat())
                    .await
                    .unwrap();
            }
        };
        for task in NODES.map(|node| spawn(world, node, append)) {
            wait_for_task(world, task);
        }
        world.run_for(secs(1));
        assert_eq!(value(world, "n0", "text"), Some("x".repeat(30)));
    });
}

#[test]
fn a_lock_is_held_while_its_node_lives_and_released_when_it_is_gone() {
    let leave = |world: &mut World, node: &str| drop(world.leave(node));
    for (end, seconds) in [
        (World::crash as fn(&mut World, &str), 1),
        (World::pause, 5),
        (leave, 1),
    ] {
        run_default(|world| {
            let first = spawn(world, "n0", lock);
            let (_held, next) = (wait_for_task(world, first), spawn(world, "n1", lock));
            world.run_for(secs(8));
            assert!(!next.is_finished());
            end(world, "n0");
            world.until("the lock is released", secs(seconds), |_| {
                next.is_finished()
            });
        });
    }
}

#[test]
fn a_holder_that_is_cut_off_knows_before_the_next_has_the_lock() {
    run_scenario(cluster(1), |world| {
        let first = spawn(world, "n0", lock);
        let (held, next) = (wait_for_task(world, first), spawn(world, "n1", lock));
        world.partition(&["n0"], &["n1", "n2"]);
        let _next = wait_for_task(world, next);
        world.on("n0", async move |_| {
            assert!(!held.is_held());
            held.lost().await;
        });
    });
}

#[test]
fn an_acquire_cancelled_at_any_step_leaves_the_lock_free() {
    run_default(|world| {
        for node in NODES {
            let task = spawn(world, node, async |node| {
                for ms in 0..20 {
                    drop(timeout(secs(ms) / 1000, node.try_lock("boss")).await);
                    sleep(secs(1) / 5).await;
                    assert!(
                        node.try_lock("boss").await.unwrap().is_some(),
                        "after {ms} ms"
                    );
                    sleep(secs(1) / 10).await;
                }
            });
            wait_for_task(world, task);
        }
    });
}

/// Waits for the lock, and appends a mark to a string while it holds the lock.
fn spawn_waiter(world: &mut World, node: &str, mark: char) -> JoinHandle<()> {
    let task = spawn(world, node, async move |node| {
        let _lock = lock(node.clone()).await;
        let marks = node.presence().get("marks").await.unwrap();
        let marks = [&marks.unwrap_or_default()[..], &[mark as u8]].concat();
        node.presence().set("marks", marks).await.unwrap();
    });
    world.run_for(secs(1) / 20);
    task
}

fn hold(world: &mut World, node: &str) -> Lock {
    let task = spawn(world, node, lock);
    wait_for_task(world, task)
}

#[test]
fn waiters_on_all_nodes_are_served_in_the_order_of_their_calls() {
    run_default(|world| {
        let held = hold(world, "n0");
        // A node that does not see the holder yet asks the leader first, and enqueues only then.
        world.run_for(secs(1));
        let nodes = ["n2", "n1", "n1", "n0", "n2", "n2", "n0", "n1", "n0"];
        let waiters = nodes.into_iter().zip('a'..);
        let tasks: Vec<_> = waiters
            .map(|(node, mark)| spawn_waiter(world, node, mark))
            .collect();
        drop(held);
        for task in tasks {
            wait_for_task(world, task);
        }
        world.run_for(secs(1));
        assert_eq!(value(world, "n0", "marks").unwrap(), "abcdefghi");
        assert_eq!(lock_keys(world), [""; 0]);
    });
}

/// The keys of the lock and of its queue.
fn lock_keys(world: &World) -> Vec<&'static str> {
    let exists = |key: &&str| world.read("n0", async |data| data.exists(*key).await == Ok(1));
    let keys = ["headcount:lock:1:boss", "headcount:wait:1:boss"];
    keys.into_iter().filter(exists).collect()
}

#[test]
fn nodes_that_lock_in_a_loop_get_equal_turns() {
    run_default(|world| {
        let count_turns = async |node: Node| {
            let (mut turns, start) = (0_u32, Instant::now());
            while start.elapsed() < secs(10) {
                let _lock = lock(node.clone()).await;
                turns += 1;
                sleep(secs(1) / 200).await;
            }
            turns
        };
        // Until the others' tickets have arrived, the leader would have the lock to itself.
        let held = hold(world, "n0");
        let tasks = NODES.map(|node| spawn(world, node, count_turns));
        world.run_for(secs(1) / 2);
        drop(held);
        let mut turns = tasks.map(|task| wait_for_task(world, task));
        turns.sort_unstable();
        assert!(turns[0] >= 30 && turns[2] - turns[0] <= 2, "{turns:?}");
    });
}

#[test]
fn a_cancelled_waiter_gives_up_its_place_at_once() {
    run_default(|world| {
        let held = hold(world, "n0");
        let [first, second, third, fourth] = [("n1", 'a'), ("n2", 'b'), ("n1", 'c'), ("n0", 'd')]
            .map(|(node, mark)| spawn_waiter(world, node, mark));
        first.abort();
        second.abort();
        drop(held);
        world.until("the others are served", secs(1) / 2, |_| {
            third.is_finished() && fourth.is_finished()
        });
        assert_eq!(value(world, "n0", "marks").unwrap(), "cd");
    });
}

#[test]
fn a_waiter_whose_node_fails_blocks_the_queue_for_less_than_its_lease() {
    let leave = |world: &mut World, node: &str| drop(world.leave(node));
    for (fail, seconds) in [
        (World::crash as fn(&mut World, &str), 6),
        (World::power_off, 6),
        (World::pause, 6),
        (leave, 1),
    ] {
        run_default(|world| {
            let held = hold(world, "n0");
            let _first = spawn(world, "n1", async |node| node.lock("boss").await);
            world.run_for(secs(1) / 10);
            let second = spawn_waiter(world, "n2", 'b');
            fail(world, "n1");
            drop(held);
            world.until("the next is served", secs(seconds), |_| {
                second.is_finished()
            });
        });
    }
}

#[test]
fn a_waiter_that_was_paused_beyond_its_lease_keeps_its_place() {
    run_scenario(cluster(1), |world| {
        let held = hold(world, "n0");
        // A node that does not see the holder yet asks the leader first, and enqueues only then.
        world.run_for(secs(1));
        let tasks = [("n1", 'a'), ("n2", 'b')].map(|(node, mark)| spawn_waiter(world, node, mark));
        world.pause("n1");
        world.run_for(secs(10));
        world.resume("n1");
        world.run_for(secs(10));
        drop(held);
        for task in tasks {
            wait_for_task(world, task);
        }
        assert_eq!(value(world, "n2", "marks").unwrap(), "ab");
    });
}

#[test]
fn a_vanished_lease_of_a_holder_or_of_a_waiter_is_noticed_within_100_ms() {
    let claims = [
        (None, Some("other token n9")),
        (Some("1 1 other"), None::<&str>),
    ];
    for (queue_entry, holder) in claims {
        run_scenario(Simulation::new(1).nodes(1), |world| {
            world.on("n0", async move |presence| {
                let lease = presence.set("headcount:lease:1:other", "60000 1 n9");
                lease.await.unwrap();
                if let Some(holder) = holder {
                    presence.set("headcount:lock:1:boss", holder).await.unwrap();
                }
                if let Some(entry) = queue_entry {
                    let queued = presence.hset("headcount:wait:1:boss", "n9", entry);
                    queued.await.unwrap();
                }
            });
            let waiter = spawn_waiter(world, "n0", 'a');
            let tried = spawn(world, "n0", async |node| node.try_lock("boss").await);
            assert!(wait_for_task(world, tried).unwrap().is_none());
            world.run_for(secs(2));
            assert!(!waiter.is_finished());
            world.on("n0", async |presence| {
                presence.del("headcount:lease:1:other").await.unwrap();
            });
            world.until("it is served", secs(1) / 10, |_| waiter.is_finished());
        });
    }
}

#[test]
fn an_uncontended_lock_writes_nothing_to_the_queue() {
    run_default(|world| {
        let task = spawn(world, "n0", async |node| {
            let mut queue = node
                .presence()
                .watch_prefix("headcount:wait")
                .await
                .unwrap();
            drop(lock(node.clone()).await);
            assert!(timeout(secs(1), queue.recv()).await.is_err());
        });
        wait_for_task(world, task);
    });
}

#[test]
fn waiters_fail_when_their_node_leaves() {
    run_default(|world| {
        let _held = hold(world, "n0");
        let node = world.node("n1");
        let waiter = spawn(world, "n2", async move |_| node.lock("boss").await);
        world.run_for(secs(1));
        world.leave("n1");
        assert!(matches!(wait_for_task(world, waiter), Err(Error::Closed)));
    });
}
