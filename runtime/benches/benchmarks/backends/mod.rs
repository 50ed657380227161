//! The same calls over every backend: `LocalPresence`, a cluster of three nodes on loopback, and a
//! Redis on this machine.
//!
//! `cargo bench -p headcount --all-features -- backends` measures sequential calls, from one task
//! and from 64. A write to the cluster counts only once all three nodes have it. Without
//! `redis-server`, Redis is reported as missing and skipped. There are no timing assertions.

mod operation;

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use headcount::{LocalPresence, Node, Presence, RedisPresence};

use self::operation::{Caller, Operation};
use crate::harness::measure::{ROUNDS, median, start};
use crate::redis_server::Server;

/// Concurrent tasks, in the second half of the table.
const CONCURRENCY: usize = 64;
/// The minimum duration of a round.
const MIN_ROUND_TIME: Duration = Duration::from_millis(60);
/// The node names, in the cluster and on the Redis backend.
const NAMES: [&str; 3] = ["a", "b", "c"];

pub(crate) fn run(args: &[String]) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(compare(args));
}

async fn compare(args: &[String]) {
    let local = LocalPresence::new();
    let nodes = start_cluster().await;
    let redis = start_redis().await;
    println!(
        "thousand calls per second, median of {ROUNDS} rounds; the three nodes take turns \
         calling\n"
    );
    println!("{:38}one at a time{:27}{CONCURRENCY} at once", "", "");
    println!("{:26}{}", "", "    Local   cluster     Redis  ".repeat(2));
    // A command-line argument filters the operations.
    let filter = args
        .iter()
        .find(|filter| !filter.starts_with('-'))
        .map_or("", String::as_str);
    for call in Operation::ALL
        .into_iter()
        .filter(|call| call.label().contains(filter))
    {
        let mut cells = Vec::new();
        for tasks in [1, CONCURRENCY] {
            let local = rate(call, tasks, std::slice::from_ref(&local), &[]).await;
            let in_cluster = rate(
                call,
                tasks,
                &nodes.iter().map(Node::presence).collect::<Vec<_>>(),
                &nodes,
            )
            .await;
            let on_redis = match &redis {
                Some((_, presences)) => format!("{:.1}", rate(call, tasks, presences, &[]).await),
                None => "-".to_owned(),
            };
            cells.push(format!("{local:>9.1} {in_cluster:>9.1} {on_redis:>9}"));
        }
        println!("{:26}{}", call.label(), cells.join("  "));
    }
    for node in nodes {
        node.leave().await;
    }
}

async fn start_cluster() -> Vec<Node> {
    let mut nodes: Vec<Node> = Vec::new();
    for name in NAMES {
        let node = start(name, nodes.first()).await;
        node.ready().await.expect("a ready node");
        nodes.push(node);
    }
    while nodes
        .iter()
        .any(|node| node.linked().len() + 1 < NAMES.len())
    {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    nodes
}

async fn start_redis() -> Option<(Server, Vec<RedisPresence>)> {
    let found = Command::new("redis-server")
        .arg("--version")
        .stdout(Stdio::null())
        .status();
    if found.is_err() {
        println!(
            "no Redis to compare with: `redis-server` is not on the PATH; install it, for \
             example: apt-get install redis-server"
        );
        return None;
    }
    let server = Server::start().await;
    let mut presences = Vec::new();
    for name in NAMES {
        presences.push(server.presence(name).await);
    }
    Some((server, presences))
}

/// Thousands of calls a second: the median of rounds that are long enough to measure.
async fn rate<P: Presence>(call: Operation, tasks: usize, presences: &[P], nodes: &[Node]) -> f64 {
    let mut callers = Vec::new();
    for task in 0..tasks {
        callers.push(Caller::new(call, task, presences).await);
    }
    let mut count = 16;
    let mut rates = Vec::new();
    while rates.len() < ROUNDS {
        let begin = Instant::now();
        let calling = callers.into_iter().map(|mut caller| {
            tokio::spawn(async move {
                for _ in 0..count {
                    caller.call().await;
                }
                caller
            })
        });
        callers = Vec::new();
        for caller in calling.collect::<Vec<_>>() {
            callers.push(caller.await.expect("calls succeed"));
        }
        for node in nodes {
            node.presence().shared().request_acks();
        }
        while nodes
            .iter()
            .any(|node| node.stats().presence.unconfirmed_ops > 0)
        {
            tokio::task::yield_now().await;
        }
        let elapsed = begin.elapsed();
        if elapsed < MIN_ROUND_TIME {
            count *= 2;
        } else {
            rates.push((count * tasks) as f64 / elapsed.as_secs_f64() / 1e3);
        }
    }
    median(rates)
}
