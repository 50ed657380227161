//! What it costs to look at a node with a million rows: the time of each answer over HTTP, and how long a writer waits
//! for it at most.
//!
//! `cargo bench -p headcount --bench scrape` prints one table. Nothing here is a test; nothing fails because a machine
//! is slow.

#![allow(clippy::disallowed_methods)] // it measures real time

#[allow(dead_code)] // the rest is for the other benchmarks
mod measure;

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use headcount::{ClusterPresence, Node, Presence as _};
use measure::{MILLION, median, now};

/// Answers of each kind.
const ASKED: usize = 200;

fn main() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let door = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a free port").to_string();
    let node = runtime.block_on(async {
        let node = Node::builder("a").listen("127.0.0.1:0").http(&door).start().await.expect("a node");
        node.ready().await.expect("a ready node");
        node
    });
    let presence = node.presence();
    for row in 0..MILLION {
        let key = format!("room:{}", row % 1000);
        now(presence.hset(&key, &format!("player-{row}"), "playing")).expect("a write");
    }
    println!("a node with a million rows          median ms   longest ms   longest wait of a writer, ms");
    println!(
        "  nobody asks                                              {:>12.2}",
        beside(&presence, || {
            std::thread::sleep(Duration::from_millis(500));
        })
    );
    for path in ["/metrics", "/overview", "/key?name=room:1"] {
        let mut times = Vec::new();
        let wait = beside(&presence, || times = (0..ASKED).map(|_| ask(&door, path)).collect());
        let longest = times.iter().copied().fold(0.0, f64::max);
        println!("  {path:<32}  {:>9.2}  {longest:>11.2}  {wait:>12.2}", median(times));
    }
}

/// Milliseconds until an answer is there.
fn ask(door: &str, path: &str) -> f64 {
    let start = Instant::now();
    let mut stream = TcpStream::connect(door).expect("a connection");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {door}\r\n\r\n").expect("a request");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    start.elapsed().as_secs_f64() * 1000.0
}

/// The longest time in milliseconds that a write took while `work` ran.
fn beside(presence: &ClusterPresence, work: impl FnOnce()) -> f64 {
    let is_done = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut longest = 0.0_f64;
            while !is_done.load(std::sync::atomic::Ordering::Relaxed) {
                let start = Instant::now();
                now(presence.hset("room:1", "player-1", "playing")).expect("a write");
                longest = longest.max(start.elapsed().as_secs_f64() * 1000.0);
            }
            longest
        });
        work();
        is_done.store(true, std::sync::atomic::Ordering::Relaxed);
        writer.join().expect("a writer")
    })
}
