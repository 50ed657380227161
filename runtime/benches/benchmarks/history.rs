//! The benchmark of topic history.
//!
//! `cargo bench -p headcount --all-features -- history` compares a publish to a full history with an
//! atomic counter, from one of three nodes on loopback. The two take short turns, so that both see
//! the same load on the machine, and the median of the turns is shown. Processor time is that of all
//! three nodes, and needs Linux.

#![allow(clippy::unwrap_used)] // a failure ends the benchmark

use std::time::{Duration, Instant};

use futures::future::join_all;
use headcount::{Config, Node, Presence as _};

use crate::harness::measure::median;

const TURNS: usize = 9;
const CALLS_PER_TURN: usize = 600;
const TOPICS: usize = 60;
const MAX_LEN: usize = 10;
const MESSAGE: &[u8; 100] = &[7; 100];

pub(crate) fn run(_: &[String]) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(async {
        println!("{:<50}{:>24}{:>24}", "", "processor us", "elapsed us");
        println!("{:<50}{}", "", " counter publish   ratio".repeat(2));
        publish().await;
    });
}

async fn cluster() -> Vec<Node> {
    let mut nodes: Vec<Node> = Vec::new();
    for name in ["a", "b", "c"] {
        let mut config = Config::default();
        config.name = Some(name.to_owned());
        "127.0.0.1:0".clone_into(&mut config.listen);
        config.seeds = nodes.iter().map(|it| it.me().addr.to_string()).collect();
        let node = Node::builder(name).config(config).start().await.unwrap();
        node.ready().await.unwrap();
        nodes.push(node);
    }
    nodes
}

async fn publish() {
    let nodes = cluster().await;
    let presence = nodes[0].presence();
    let keys: Vec<String> = (0..TOPICS).map(|n| format!("counter:{n}")).collect();
    let history = |n: usize| presence.history(n.to_string()).max_len(MAX_LEN);
    let topics: Vec<_> = (0..TOPICS)
        .map(|n| history(n).max_age(Duration::from_hours(1)))
        .collect();
    let counter = presence.atomic();
    for callers in [1, TOPICS] {
        let increment = async |n: usize| assert!(counter.incr(&keys[n]).await.unwrap() > 0);
        let publish = async |n: usize| topics[n].publish(MESSAGE).await.map(drop).unwrap();
        let mut turns = Vec::new();
        for _ in 0..TURNS {
            turns.push([turn(callers, increment).await, turn(callers, publish).await]);
        }
        print!("{:<50}", format!("{callers} at once"));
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
