//! Locks, leases and awards beside a sick node, or beside a caller that has stopped polling.

use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use headcount::{Lock, Node, Presence as _};
use headcount_simulations::{Simulation, World, seeds};
use tokio::time::{Instant, sleep};

use super::tally::NODES;
use crate::inspect::{members, secs, value};
use crate::tasks::{spawn, wait_for_task};

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn cluster(seed: u64) -> Simulation {
    Simulation::new(seed).tick(ms(5)).latency(ms(1)..ms(3))
}

/// Starts all nodes. Each holds the lock with its own name, and so has a lease.
pub(super) fn start(world: &mut World) -> Vec<Rc<Lock>> {
    world.start_all();
    let nodes: Vec<_> = world.running().into_iter().map(String::from).collect();
    let locks = nodes.iter().map(|it| hold(world, it, it)).collect();
    world.run_for(secs(2));
    locks
}

pub(super) fn hold(world: &mut World, node: &str, name: &str) -> Rc<Lock> {
    let name = name.to_owned();
    let task = spawn(world, node, async |node| node.lock(name).await.unwrap());
    Rc::new(wait_for_task(world, task))
}

pub(super) fn is_held(world: &mut World, node: &str, lock: &Rc<Lock>) -> bool {
    let lock = Rc::clone(lock);
    world.on(node, async move |_| lock.is_held())
}

/// The three nodes, beginning with the leader.
pub(super) fn leader_first(world: &World) -> [&'static str; 3] {
    let leader = world.node("n0").leader();
    let mut nodes = NODES;
    nodes.sort_by_key(|node| leader.as_ref().is_none_or(|it| it.as_str() != *node));
    nodes
}

#[test]
#[ignore = "slow"]
fn healthy_nodes_keep_their_locks_beside_a_deaf_node_or_a_broken_link() {
    let deaf = |world: &mut World| world.partition_one_way(&["n0", "n1"], &["n2"]);
    let broken_link = |world: &mut World| world.partition(&["n0"], &["n2"]);
    // Either end of a broken link may be excluded, and then counts as the sick node.
    for (fault, ends) in [(deaf as fn(&mut World), &[0][..]), (broken_link, &[0, 2])] {
        for seed in seeds(0..7) {
            cluster(seed).tick(ms(10)).run(|world| {
                let locks = start(world);
                world.run_for(ms(seed * 130 % 1000));
                fault(world);
                world.run_for(secs(14));
                assert!(ends.iter().any(|&it| is_held(world, NODES[it], &locks[it])));
                assert!(is_held(world, "n1", &locks[1]));
            });
        }
    }
}

#[test]
#[ignore = "slow"]
fn healthy_nodes_keep_their_locks_and_pass_them_on_beside_a_saturated_node() {
    for seed in seeds(0..2) {
        let simulation = cluster(seed).tick(ms(10)).bandwidth("n2", 125_000);
        simulation.run(|world| {
            let locks = start(world);
            let name = "job";
            for writer in ["n0", "n1"] {
                spawn(world, writer, async move |node| {
                    for _ in 0..250 {
                        node.presence().set(writer, vec![0; 16_000]).await.unwrap();
                        sleep(ms(200)).await;
                    }
                });
            }
            world.run_for(secs(40));
            assert!(is_held(world, "n0", &locks[0]));
            assert!(is_held(world, "n1", &locks[1]));
            let held = hold(world, "n0", name);
            let began = world.now();
            drop(held);
            let _next = hold(world, "n1", name);
            assert!(world.now() < began + ms(150), "{began:?} {:?}", world.now());
        });
    }
}

/// Gossip passes, so this is not a partition.
#[test]
fn a_holder_whose_renewals_reach_nobody_loses_its_lock_before_the_next_has_it() {
    for seed in seeds(0..3) {
        cluster(seed).run(|world| {
            let locks = start(world);
            for other in ["n0", "n1"] {
                world.reject_tcp("n2", other);
                world.reject_tcp(other, "n2");
            }
            let _next = hold(world, "n0", "n2");
            assert!(!is_held(world, "n2", &locks[2]));
        });
    }
}

#[test]
fn the_leader_of_two_nodes_keeps_its_lock_when_the_other_fails() {
    for fail in [World::pause as fn(&mut World, &str), World::crash] {
        cluster(1).nodes(2).run(|world| {
            let locks = start(world);
            let leader = usize::from(leader_first(world)[0] == "n1");
            fail(world, NODES[1 - leader]);
            world.run_for(secs(10));
            assert!(is_held(world, NODES[leader], &locks[leader]));
        });
    }
}

#[test]
fn a_holder_that_cannot_reach_the_leader_releases_its_lock_with_its_writes() {
    for follower in [1, 2] {
        // Before and after one end of the link is excluded.
        for (broken_for, bound) in [(secs(0), secs(5)), (secs(10), secs(1))] {
            cluster(1).nodes(4).run(|world| {
                start(world);
                let nodes = leader_first(world);
                let (name, holder) = ("job", nodes[follower]);
                let held = hold(world, holder, name);
                world.partition(&[holder], &[nodes[0]]);
                world.run_for(broken_for);
                world.on(holder, async move |presence| {
                    presence.set("result", "done").await.unwrap();
                    drop(held);
                });
                let next = spawn(world, nodes[3 - follower], async move |node| {
                    let _lock = node.lock(name).await.unwrap();
                    node.presence().get("result").await.unwrap()
                });
                world.until("the lock passes on", bound, |_| next.is_finished());
                assert_eq!(wait_for_task(world, next).unwrap(), "done");
            });
        }
    }
}

#[test]
#[ignore = "slow"]
fn waiters_at_a_broken_link_block_no_free_lock() {
    let names = || (0..24).map(|it| format!("job:{it}"));
    for seed in seeds(0..2) {
        cluster(seed).nodes(4).tick(ms(10)).run(|world| {
            start(world);
            world.partition(&["n2"], &["n3"]);
            world.run_for(secs(10));
            let lock_each = async move |node: Node| {
                join_all(names().map(async |name| drop(node.lock(name).await.unwrap()))).await;
            };
            let ends = ["n2", "n3"].map(|node| spawn(world, node, lock_each));
            world.run_for(secs(8));
            let healthy = spawn(world, "n0", async move |node| {
                for tried in join_all(names().map(|name| node.try_lock(name))).await {
                    assert!(tried.unwrap().is_some());
                }
                lock_each(node).await;
            });
            world.until("all are granted", ms(600), |_| healthy.is_finished());
            wait_for_task(world, healthy);
            world.heal();
            for task in ends {
                wait_for_task(world, task);
            }
        });
    }
}

#[test]
fn a_release_does_not_wait_for_a_paused_node() {
    cluster(1).run(|world| {
        start(world);
        let [leader, holder, sick] = leader_first(world);
        let name = "job";
        let held = hold(world, holder, name);
        world.pause(sick);
        world.on(holder, async move |presence| {
            presence.set("result", "done").await.unwrap();
            drop(held);
        });
        let next = spawn(world, leader, async move |node| {
            node.lock(name).await.unwrap()
        });
        world.until("the lock passes on", ms(150), |_| next.is_finished());
        assert_eq!(value(world, leader, "result").unwrap(), "done");
    });
}

#[test]
fn a_leaving_node_releases_its_lease_beside_a_paused_node() {
    cluster(1).run(|world| {
        let _locks = start(world);
        world.pause("n2");
        spawn(world, "n0", async |node| {
            node.presence().set("result", "done").await.unwrap();
            node.leave().await;
        });
        world.until("the lease is released", ms(150), |world| {
            members(world, "n1", "headcount:leases:1").len() == 2
        });
        assert_eq!(value(world, "n1", "result").unwrap(), "done");
    });
}

#[test]
fn a_paused_waiter_is_skipped_and_is_served_after_it_resumes() {
    for is_queued in [true, false] {
        cluster(1).run(|world| {
            start(world);
            let [holder, healthy, sick] = leader_first(world);
            let held = hold(world, holder, "boss");
            let first = spawn(world, sick, async |node| node.lock("boss").await.unwrap());
            world.run_for(ms(100));
            let second = spawn(world, healthy, async move |node| {
                if is_queued {
                    return drop(node.lock("boss").await.unwrap());
                }
                while node.try_lock("boss").await.unwrap().is_none() {
                    sleep(ms(20)).await;
                }
            });
            world.run_for(secs(1));
            world.pause(sick);
            drop(held);
            world.until("the next is served", ms(800), |_| second.is_finished());
            wait_for_task(world, second);
            world.resume(sick);
            drop(wait_for_task(world, first));
        });
    }
}

#[test]
fn awards_wait_only_once_for_the_turn_of_a_paused_node() {
    cluster(1).run(|world| {
        start(world);
        let [_, healthy, sick] = leader_first(world);
        let lock = value(world, sick, &format!("headcount:lock:1:{sick}")).unwrap();
        // The entry of a node that is in its turn.
        world.on(sick, async move |presence| {
            let token = lock.split(' ').nth(1).unwrap();
            let key = "headcount:turns:1:5:board:ann";
            presence.owned().hset(key, token, "1 1 ").await.unwrap();
        });
        world.run_for(ms(100));
        world.pause(sick);
        let task = spawn(world, healthy, async |node| {
            let board = node.leaderboard("board").await.unwrap();
            for (total, bound) in (1..).zip([700, 150, 150]) {
                let began = Instant::now();
                assert_eq!(board.award("ann", &format!("m{total}"), 1).await, Ok(total));
                assert!(began.elapsed() < ms(bound), "{:?}", began.elapsed());
            }
        });
        wait_for_task(world, task);
    });
}

#[test]
fn an_unpolled_call_gives_up_a_free_lock_and_never_shares_it() {
    for waits in [true, false] {
        cluster(1).run(|world| {
            start(world);
            let name = "job";
            let stalled = spawn(world, "n0", async move |node| {
                let mut call = if waits {
                    node.lock(name).map(|it| it.map(Some)).boxed_local()
                } else {
                    node.try_lock(name).boxed_local()
                };
                assert!((&mut call).now_or_never().is_none());
                sleep(secs(2)).await;
                call.await.unwrap().is_some()
            });
            world.run_for(ms(100));
            let next = spawn(world, "n1", async move |node| {
                node.lock(name).await.unwrap()
            });
            world.until("the lock passes on", ms(500), |_| next.is_finished());
            world.run_for(secs(3));
            assert_eq!(stalled.is_finished(), !waits);
            drop(wait_for_task(world, next));
            assert_eq!(wait_for_task(world, stalled), waits);
        });
    }
}

#[test]
fn many_unpolled_waiters_delay_the_queue_once_and_the_others_keep_their_order() {
    cluster(1).run(|world| {
        start(world);
        let held = hold(world, "n2", "boss");
        world.run_for(ms(50));
        let stalled = spawn(world, "n0", async |node| {
            let lock = async |_| drop(node.lock("boss").await.unwrap());
            let mut calls = join_all((0..20).map(lock));
            assert!((&mut calls).now_or_never().is_none());
            sleep(secs(3)).await;
            calls.await;
        });
        let order = ["n0", "n1", "n0"];
        let polled = order.map(|name| {
            world.run_for(ms(50));
            spawn(world, name, async move |node| {
                let _lock = node.lock("boss").await.unwrap();
                node.presence().rpush("turns", name).await.unwrap()
            })
        });
        drop(held);
        world.until("all are served", ms(800), |_| polled[2].is_finished());
        assert_eq!(polled.map(|task| wait_for_task(world, task)), [1, 2, 3]);
        wait_for_task(world, stalled);
    });
}

#[test]
fn a_call_that_is_rarely_polled_gets_the_lock() {
    for (interval, expected_polls) in [(ms(480), 2), (ms(520), 3), (secs(3), 5)] {
        cluster(1).nodes(1).run(|world| {
            start(world);
            let task = spawn(world, "n0", async move |node| {
                let mut call = node.lock("boss").boxed_local();
                for _ in 1..expected_polls {
                    assert!((&mut call).now_or_never().is_none());
                    sleep(interval).await;
                }
                assert!(call.now_or_never().unwrap().unwrap().is_held());
            });
            wait_for_task(world, task);
        });
    }
}

#[test]
fn an_unpolled_award_or_first_lock_blocks_no_other_caller() {
    cluster(1).run(|world| {
        world.start_all();
        let task = spawn(world, "n0", async |node| {
            let board = node.leaderboard("board").await.unwrap();
            let mut award = board.award("ann", "first", 1).boxed_local();
            // This call starts the acquisition of the lease.
            let mut lock = node.try_lock("boss").boxed_local();
            assert!((&mut award).now_or_never().is_none());
            assert!((&mut lock).now_or_never().is_none());
            assert_eq!(board.award("ann", "second", 1).await, Ok(2));
            assert!(node.try_lock("boss").await.unwrap().is_some());
        });
        wait_for_task(world, task);
    });
}
