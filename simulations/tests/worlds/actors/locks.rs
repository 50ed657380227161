//! Locks that are released when their node is gone.

use headcount::HomeRequires::Majority;
use headcount::{Lock, Node, Presence as _};
use headcount_simulations::World;
use tokio::time::{sleep, timeout};

use super::tally::{NODES, cluster, run_default, run_scenario, spawn, wait_for_task};
use crate::inspect::{secs, value};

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
        (World::crash as fn(&mut World, &str), 7),
        (World::pause, 7),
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
fn with_majority_a_holder_that_is_cut_off_knows_before_the_next_has_the_lock() {
    run_scenario(cluster(1, Majority), |world| {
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
