//! Benchmarks of topic history and of friends' online status.
//!
//! `cargo bench -p headcount --all-features -- history [publish|friends]`. `publish` compares a
//! publish to a full history with an atomic counter, from one of three nodes on loopback. The two
//! take short turns, so that both see the same load on the machine, and the median of the turns is
//! shown. Processor time is that of all three nodes, and needs Linux.

#![allow(clippy::unwrap_used)] // a failure ends the benchmark

use std::time::{Duration, Instant};

use futures::future::join_all;
use headcount::{Ack, Config, HomeRequires, Node, Presence as _};

use crate::harness::measure::{median, start};

const TURNS: usize = 9;
const CALLS_PER_TURN: usize = 600;
const TOPICS: usize = 60;
const MAX_LEN: usize = 10;
const MESSAGE: &[u8; 100] = &[7; 100];
const FRIENDS: usize = 200;
const ROUNDS: usize = 101;

pub(crate) fn run(args: &[String]) {
    let filter = args.iter().find(|arg| !arg.starts_with('-'));
    let is_selected = |name: &str| filter.is_none_or(|it| name.contains(it.as_str()));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(async {
        if is_selected("publish") {
            println!("{:<50}{:>24}{:>24}", "", "processor us", "elapsed us");
            println!("{:<50}{}", "", " counter publish   ratio".repeat(2));
            publish(HomeRequires::Any).await;
            publish(HomeRequires::Majority).await;
        }
        if is_selected("friends") {
            friends().await;
        }
    });
}

async fn cluster(requires: HomeRequires) -> Vec<Node> {
    let mut nodes: Vec<Node> = Vec::new();
    for name in ["a", "b", "c"] {
        let mut config = Config::default();
        config.name = Some(name.to_owned());
        "127.0.0.1:0".clone_into(&mut config.listen);
        config.seeds = nodes.iter().map(|it| it.me().addr.to_string()).collect();
        config.home_requires = requires;
        let node = Node::builder(name).config(config).start().await.unwrap();
        node.ready().await.unwrap();
        nodes.push(node);
    }
    nodes
}

async fn publish(requires: HomeRequires) {
    let nodes = cluster(requires).await;
    let presence = nodes[0].presence();
    // A counter and a history with the same key have the same home node. They get a cluster each.
    let other_nodes = cluster(requires).await;
    let keys: Vec<String> = (0..TOPICS)
        .map(|n| format!("headcount:history:1:{n}"))
        .collect();
    let history = |n: usize| presence.history(n.to_string()).max_len(MAX_LEN);
    let topics: Vec<_> = (0..TOPICS)
        .map(|n| history(n).max_age(Duration::from_hours(1)))
        .collect();
    let plain = other_nodes[0].presence().atomic();
    let durable = plain.acknowledged(Ack::Peers(1), Duration::from_secs(10));
    let mut counters = vec![("counter", plain)];
    if requires == HomeRequires::Any {
        counters.push(("counter on two nodes", durable));
    }
    for (name, counter) in counters {
        for callers in [1, TOPICS] {
            let increment = async |n: usize| assert!(counter.incr(&keys[n]).await.unwrap() > 0);
            let publish = async |n: usize| topics[n].publish(MESSAGE).await.map(drop).unwrap();
            let mut turns = Vec::new();
            for _ in 0..TURNS {
                turns.push([turn(callers, increment).await, turn(callers, publish).await]);
            }
            print!("{:<50}", format!("{requires:?}, {name}, {callers} at once"));
            for metric in 0..2 {
                let of = |which: usize| median(turns.iter().map(|it| it[which][metric]).collect());
                let ratios = turns.iter().map(|it| it[1][metric] / it[0][metric]);
                print!(
                    "{:>8.1}{:>8.1}{:>8.2}",
                    of(0),
                    of(1),
                    median(ratios.collect())
                );
            }
            println!();
        }
    }
}

/// The processor time and the elapsed time of one call, in microseconds.
async fn turn(callers: usize, call: impl AsyncFn(usize)) -> [f64; 2] {
    let before = processor_us();
    let started = Instant::now();
    let caller = async |first: usize| {
        for n in (first..CALLS_PER_TURN).step_by(callers) {
            call(n % TOPICS).await;
        }
    };
    join_all((0..callers).map(caller)).await;
    let elapsed = started.elapsed().as_secs_f64() * 1e6;
    // Include the replication that the calls did not wait for.
    tokio::time::sleep(Duration::from_millis(10)).await;
    [processor_us() - before, elapsed].map(|total| total / CALLS_PER_TURN as f64)
}

/// Microseconds for which the threads of this process have run.
fn processor_us() -> f64 {
    let threads = std::fs::read_dir("/proc/self/task").unwrap().flatten();
    let stats = threads.filter_map(|it| std::fs::read_to_string(it.path().join("schedstat")).ok());
    let nanoseconds = stats.filter_map(|stat| stat.split(' ').next()?.parse::<f64>().ok());
    nanoseconds.sum::<f64>() / 1e3
}

async fn friends() {
    let node = start("a", None).await;
    let players = node.players();
    let mut sessions = Vec::new();
    println!("{FRIENDS} friends, all online; microseconds, fastest of {ROUNDS} rounds");
    for online in [1_000, 100_000] {
        for n in sessions.len()..online {
            sessions.push(players.login(n.to_string(), "lobby").await.unwrap());
        }
        let friends = (0..online).step_by(online / FRIENDS);
        let friends: Vec<String> = friends.map(|n| n.to_string()).collect();
        let query = time(async || assert_eq!(players.online(&friends).unwrap().len(), FRIENDS));
        let query = query.await;
        let follow = time(async || {
            let mut changes = players.follow(&friends).unwrap();
            for _ in 0..FRIENDS {
                changes.recv().await.unwrap();
            }
        });
        let follow = follow.await;
        println!("{online:>7} online: online {query:.0}, follow and first statuses {follow:.0}");
    }
}

/// The shortest time of a call, in microseconds. Other load on the machine affects it least.
async fn time(call: impl AsyncFn()) -> f64 {
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        let started = Instant::now();
        call().await;
        times.push(started.elapsed().as_secs_f64() * 1e6);
    }
    times.into_iter().fold(f64::INFINITY, f64::min)
}
