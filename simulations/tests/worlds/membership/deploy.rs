//! Normal operation: cluster startup, and rolling restarts under load.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use headcount::{Asked, Presence};
use headcount_simulations::{Server, ServerResult, Simulation, seeds};
use tokio::time::{Instant, interval, sleep};

use crate::inspect::{TIMEOUT, secs};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// The wait limit is twelve round trips. That is less than a gossip round, so no timer can have
/// ended such a wait.
const LATENCY: Duration = Duration::from_millis(5);
const MAX_WAIT: Duration = Duration::from_millis(120);

/// Increments, locks, pops and sends requests in a loop. Any error fails the simulation.
async fn workload(server: Server, longest: Arc<Mutex<Duration>>) -> ServerResult {
    server.node().ready().await?;
    let (presence, requests) = (server.presence(), server.node().requests());
    let _serving = requests
        .serve("slow", async |_: Asked<()>| sleep(LATENCY * 4).await)
        .await?;
    let play = async |player: u32| {
        let key = |kind: &str| format!("{kind} {} {} {player}", server.name(), server.start());
        for turn in 0.. {
            let began = Instant::now();
            match turn % 3 {
                0 => assert_eq!(presence.atomic().incr(key("count")).await, Ok(turn / 3 + 1)),
                1 => assert_eq!(presence.set_nx(key("lock"), "mine").await, Ok(turn == 1)),
                _ => {
                    presence.rpush(key("list"), turn).await.unwrap();
                    assert_eq!(
                        presence.lpop(key("list")).await,
                        Ok(Some(turn.to_string().into()))
                    );
                }
            }
            longest
                .lock()
                .map(|mut longest| *longest = began.elapsed().max(*longest))
                .unwrap();
            sleep(LATENCY).await;
        }
    };
    let ask = async {
        loop {
            let mut replies = requests.ask_all::<()>("slow", &()).unwrap();
            while let Some((node, reply)) = replies.recv().await {
                // A server stops before its node, and a request may be sent before the caller
                // learns of that.
                assert!(
                    reply
                        .err()
                        .is_none_or(|error| !error.may_have_been_executed()),
                    "{node}"
                );
            }
        }
    };
    tokio::join!(join_all((0..2).map(play)), ask).1
}

#[test]
fn no_call_fails_or_waits_for_a_timer_while_all_nodes_are_restarted_in_turn() {
    for (seed, voters) in seeds(0..4).map(|seed| (seed, [0, 0, 3][seed as usize % 3])) {
        let longest = Arc::new(Mutex::new(Duration::ZERO));
        let recorded = Arc::clone(&longest);
        let simulation = Simulation::of(NAMES)
            .seed(seed)
            .latency(LATENCY / 5..LATENCY)
            .configure(|config| {
                config.voters = NAMES[..voters].iter().map(ToString::to_string).collect();
            });
        simulation
            .tick(LATENCY / 5)
            .node(move |server| workload(server, Arc::clone(&recorded)))
            .run(|world| {
                world.start_all();
                world.run_for(secs(2));
                *longest.lock().unwrap() = Duration::ZERO;
                for name in NAMES {
                    world.leave(name);
                    world.start(name);
                }
                world.run_for(secs(2));
                let longest = *longest.lock().unwrap();
                assert!(
                    (LATENCY..MAX_WAIT).contains(&longest),
                    "{voters} voters: {longest:?}"
                );
            });
    }
}

/// Begins an increment of each of eight counters in every millisecond, without waiting for replies.
async fn pipeline(server: Server, replies: Arc<AtomicUsize>) -> ServerResult {
    server.node().ready().await?;
    let atomic = server.presence().atomic();
    let mut calls = FuturesUnordered::new();
    let mut ticks = interval(Duration::from_millis(1));
    let mut turn = 0;
    loop {
        tokio::select! {
            _ = ticks.tick(), if server.name() == "a" => {
                turn += 1;
                for key in 0..8 {
                    let sum = atomic.incr(key.to_string());
                    calls.push(async move { assert_eq!(sum.await, Ok(turn), "counter {key}") });
                }
            }
            Some(()) = calls.next() => drop(replies.fetch_add(1, Ordering::Relaxed)),
            else => std::future::pending().await,
        }
    }
}

#[test]
fn pipelined_calls_keep_their_order_and_succeed_while_voters_leave_and_return() {
    for seed in seeds(0..2) {
        let replies = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&replies);
        Simulation::of(["a", "b", "c"])
            .seed(seed)
            .latency(LATENCY / 5..LATENCY / 2)
            .tick(LATENCY / 5)
            .node(move |server| pipeline(server, Arc::clone(&counted)))
            .run(|world| {
                world.start_all();
                for (name, other) in [("b", "c"), ("c", "b")] {
                    // The caller learns of the leave before the other voter does.
                    world.slow_link(name, other, LATENCY * 4..LATENCY * 8);
                    world.leave(name);
                    world.start(name);
                }
                let so_far = replies.load(Ordering::Relaxed);
                world.until("the calls continue", TIMEOUT, |_| {
                    replies.load(Ordering::Relaxed) > so_far + 1_000
                });
            });
    }
}

#[test]
fn calls_and_requests_started_before_a_leave_get_their_replies() {
    let serving = async |server: Server| -> ServerResult {
        let _serving = server
            .node()
            .requests()
            .serve("slow", async |_: Asked<()>| sleep(secs(1)).await)
            .await?;
        std::future::pending().await
    };
    Simulation::of(["a", "b"]).node(serving).run(|world| {
        world.start_all();
        world.until("both serve", TIMEOUT, |world| {
            world.node("b").requests().nodes("slow").len() == 2
        });
        let node = world.node("b");
        world.on("b", async move |presence| {
            let atomic = presence.atomic();
            let counts = join_all((0..20).map(|key| atomic.incr(key.to_string())));
            let mut replies = node.requests().ask_all::<()>("slow", &()).unwrap();
            let (counts, _) = tokio::join!(biased; counts, node.leave());
            assert_eq!(counts, vec![Ok(1); 20]);
            for _ in 0..2 {
                assert_eq!(replies.recv().await.unwrap().1, Ok(()));
            }
        });
    });
}

#[test]
fn a_cluster_is_ready_once_a_majority_has_met_in_any_start_order() {
    for (size, order) in [
        (2, &["b", "a"][..]),
        (3, &["a", "c"]),
        (4, &["d", "a", "c"]),
        (5, &["e", "d", "a"]),
    ] {
        Simulation::of(NAMES[..size].to_vec())
            .configure(|config| config.set_cluster_size(size))
            .run(|world| {
                for name in order {
                    world.run_for(secs(15));
                    assert!(
                        !order.iter().any(|name| world.is_ready(name)),
                        "of {size}, before {name}"
                    );
                    world.boot(name);
                }
                world.until("they are ready", TIMEOUT, |world| {
                    order.iter().all(|name| world.is_ready(name))
                });
            });
    }
}

#[test]
fn a_restarted_node_that_reaches_no_other_is_not_ready_until_it_does() {
    Simulation::of(["a", "b", "c"])
        .configure(|config| config.set_cluster_size(3))
        .run(|world| {
            world.start_all();
            world.on("c", async |presence| {
                presence.sadd("players", "alice").await.unwrap()
            });
            world.leave("c");
            world.partition(&["a", "b"], &["c"]);
            world.boot("c");
            world.run_for(secs(30));
            assert!(!world.is_ready("c"));
            world.heal();
            world.until("c is ready", TIMEOUT, |world| world.is_ready("c"));
            assert_eq!(
                world.read("c", async |presence| presence.scard("players").await),
                Ok(1)
            );
        });
}
