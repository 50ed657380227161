//! Benchmarks of rooms on three nodes, as a cluster on loopback and on the Redis backend.
//!
//! `cargo bench -p headcount --all-features -- rooms` prints one table. Without `redis-server`, it
//! says so and measures only the cluster. Each result is the median of several rounds. There are no
//! timing assertions.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use futures::future::join_all;
use headcount::rooms::Socket;
use headcount::{Node, RedisPresence, Rooms};

use crate::harness::measure::{ROUNDS, median, start};
use crate::redis_server::Server;

/// Sockets on each node.
const SOCKETS: usize = 10_000;

/// Sockets that connect at once.
const CONNECT_BATCH: usize = 500;

/// Joins, each with its leave, in a round.
const JOINS: usize = 2_000;

const PACKET: &[u8; 100] = &[7; 100];

pub(crate) fn run() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(async {
        println!("three nodes with {SOCKETS} sockets each in one room; median of {ROUNDS} rounds");
        let first = start("a", None).await;
        let nodes = [
            start("b", Some(&first)).await,
            start("c", Some(&first)).await,
        ];
        let mut rooms = vec![first.rooms("/").await.expect("rooms")];
        for node in &nodes {
            node.ready().await.expect("a ready node");
            rooms.push(node.rooms("/").await.expect("rooms"));
        }
        measure("cluster", &rooms).await;

        if Command::new("redis-server")
            .arg("--version")
            .stdout(Stdio::null())
            .status()
            .is_err()
        {
            println!(
                "no Redis to compare with: `redis-server` is not on the PATH; install it, for \
                 example: apt-get install redis-server"
            );
            return;
        }
        let server = Server::start().await;
        let (mut nodes, mut rooms) = (Vec::new(), Vec::new());
        for name in ["a", "b", "c"] {
            let node = Node::builder(name)
                .redis(RedisPresence::builder().host("127.0.0.1", server.port))
                .start()
                .await
                .expect("a node");
            rooms.push(node.rooms("/").await.expect("rooms"));
            nodes.push(node);
        }
        measure("on the Redis backend", &rooms).await;
    });
}

async fn measure(name: &str, rooms: &[Rooms]) {
    while rooms.iter().any(|one| one.server_count() < rooms.len()) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    println!("  {name}");
    let begin = Instant::now();
    let mut crowd = Vec::new();
    for (node, rooms) in rooms.iter().enumerate() {
        for first in (0..SOCKETS).step_by(CONNECT_BATCH) {
            crowd.extend(
                join_all(
                    (first..first + CONNECT_BATCH).map(|n| connect(rooms, format!("{node}-{n}"))),
                )
                .await,
            );
        }
    }
    print_result(
        "sockets that connect and join, per second",
        crowd.len() as f64 / begin.elapsed().as_secs_f64(),
    );
    for one in rooms {
        while one.size("crowd").await.expect("a size") < crowd.len() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let begin = Instant::now();
        rooms[0]
            .to("crowd")
            .broadcast(&PACKET[..])
            .await
            .expect("sent");
        for socket in &mut crowd {
            socket.recv().await.expect("the node runs");
        }
        rounds.push(begin.elapsed().as_secs_f64() * 1e3);
    }
    print_result("broadcast until all sockets have it, ms", median(rounds));

    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let begin = Instant::now();
        for _ in 0..JOINS {
            crowd[0].join("another").await.expect("joined");
            crowd[0].leave("another").await.expect("left");
        }
        rounds.push(2.0 * JOINS as f64 / begin.elapsed().as_secs_f64());
    }
    print_result("joins and leaves of one socket, per second", median(rounds));

    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let begin = Instant::now();
        let sockets = rooms[1].all().fetch_sockets().await.expect("sockets");
        assert_eq!(sockets.len(), crowd.len());
        rounds.push(begin.elapsed().as_secs_f64() * 1e3);
    }
    print_result("fetch_sockets of all, ms", median(rounds));
}

async fn connect(rooms: &Rooms, id: String) -> Socket {
    let socket = rooms.connect(id, "").await.expect("connected");
    socket.join("crowd").await.expect("joined");
    socket
}

fn print_result(what: &str, value: f64) {
    println!("    {what:<45} {value:>12.1}");
}
