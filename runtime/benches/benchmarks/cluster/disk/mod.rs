//! The cost of `data_dir`: write speed compared with an in-memory node and with Redis, disk usage,
//! and startup time.
//!
//! `cargo bench -p headcount --all-features -- disk` prints a table. `disk load` compares the
//! startup time with that of Redis, and `disk written` counts the bytes that reach the disk. There
//! are no timing assertions.

mod load;

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use futures::future::join_all;
use headcount::{Node, Presence as _};
use tempfile::TempDir;

use crate::harness::competitor::Competitor;
use crate::harness::measure::{MILLION, expect_ready, median, millions_per_second};
use crate::ports::free_port;
use crate::wait::blocking_until;
use crate::watchdog::Watched as _;
use crate::wire::Client;

const VALUE: [u8; 32] = [b'x'; 32];

/// Writes in one millisecond, at 100,000 a second.
const BATCH: u64 = 100;

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(args: &[String]) {
    match args.first().map(String::as_str) {
        Some("load") => load::compare(),
        Some("written") => count_written_bytes().await,
        _ => compare_writes().await,
    }
}

async fn compare_writes() {
    let directory = directory();
    let nodes = [
        ("in memory", start(None).await),
        ("with data_dir", start(Some(directory.path())).await),
    ];
    for (_, node) in &nodes {
        set(node, 0..MILLION);
    }
    nodes[1]
        .1
        .save(1, Duration::from_mins(1))
        .await
        .expect("a disk");
    let data = nodes[1].1.stats().presence.disk_bytes as f64;
    println!(
        "the data: {:.0} MB in the file, {} MB of keys and values",
        data / 1e6,
        key(0).len() + VALUE.len()
    );
    println!(
        "SET of a million keys    100,000/s: median ns, 99.9 % ns, longest us     peak, M/s   \
         folder / data"
    );
    for (name, node) in nodes.iter().cycle().take(6) {
        let ([p50, tail, longest], paced) =
            with_largest_size(directory.path(), || write_paced(node));
        let (peak, unpaced) = with_largest_size(directory.path(), || {
            let began = Instant::now();
            set(node, 0..5 * MILLION);
            millions_per_second(5 * MILLION, began.elapsed())
        });
        let has_file = node.save(1, Duration::from_mins(1)).await.is_ok();
        let sizes = if has_file {
            format!("{:.1}, at peak {:.1}", paced / data, unpaced / data)
        } else {
            String::new()
        };
        println!(
            "  {name:30} {p50:>12} {tail:>10} {:>11} {peak:>13.2}   {sizes}",
            longest / 1000
        );
        thread::sleep(Duration::from_secs(2));
    }
    let redis = redis_rate().map_or_else(
        || "needs redis-server and redis-benchmark".to_owned(),
        |it| format!("{it:.2}"),
    );
    println!(
        "  {:66} {redis:>13}",
        "Redis, appendfsync everysec, 50 connections, pipelines of 100"
    );
    let [_, (_, node)] = nodes;
    for callers in [1, 64] {
        println!(
            "SET, then save(1), by {callers:2} callers: {:.0} per second",
            save_rate(&node, callers).await
        );
    }
    node.leave().await;
}

/// Overwrites the snapshots of 1,000 matches, once a second.
async fn count_written_bytes() {
    const MATCHES: u64 = 1000;
    const ROUNDS: u64 = 30;
    let written = || {
        let io = fs::read_to_string("/proc/self/io").expect("Linux");
        let bytes = io.lines().find_map(|it| it.strip_prefix("write_bytes: "));
        bytes.and_then(|it| it.parse::<u64>().ok()).expect("Linux")
    };
    let directory = directory();
    let node = start(Some(directory.path())).await;
    let (snapshot, before) = (vec![b'x'; 10_000], written());
    for _ in 0..ROUNDS {
        for n in 0..MATCHES {
            expect_ready(node.presence().set(key(n), &snapshot)).expect("a write");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    node.leave().await;
    let saved = ROUNDS * MATCHES * snapshot.len() as u64;
    println!(
        "{} MB saved; the disk got {:.2} times as much",
        saved / MILLION,
        (written() - before) as f64 / saved as f64
    );
}

/// Not the system's temporary directory, which may be in memory.
fn directory() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory")
}

async fn start(directory: Option<&Path>) -> Node {
    let builder = directory.into_iter().fold(
        Node::builder("a").listen("127.0.0.1:0"),
        headcount::NodeBuilder::data_dir,
    );
    let node = builder.start().await.expect("a node");
    node.ready().await.expect("a ready node");
    node
}

/// As `redis-benchmark` names them.
fn key(n: u64) -> String {
    format!("key:{n:012}")
}

fn set(node: &Node, writes: std::ops::Range<u64>) {
    let presence = node.presence();
    writes.for_each(|n| expect_ready(presence.set(key(n % MILLION), VALUE)).expect("a write"));
}

/// Ten seconds of writes. Returns the nanoseconds of the median, of the 99.9th percentile and of
/// the longest.
fn write_paced(node: &Node) -> [u128; 3] {
    let (presence, began) = (node.presence(), Instant::now());
    let write = |n| {
        thread::sleep(Duration::from_millis(n / BATCH).saturating_sub(began.elapsed()));
        let (key, sent) = (key(n), Instant::now());
        expect_ready(presence.set(key, VALUE)).expect("a write");
        sent.elapsed().as_nanos()
    };
    let mut times: Vec<u128> = (0..MILLION).map(write).collect();
    times.sort_unstable();
    [times.len() / 2, times.len() / 1000 * 999, times.len() - 1].map(|index| times[index])
}

/// Runs `work`, and returns its result and the peak size of the node's directory in bytes.
fn with_largest_size<T: Send>(directory: &Path, work: impl FnOnce() -> T + Send) -> (T, f64) {
    thread::scope(|scope| {
        let (working, mut largest) = (scope.spawn(work), 0);
        while !working.is_finished() {
            let files = fs::read_dir(directory.join("a")).expect("a folder");
            largest = largest.max(
                files
                    .filter_map(|file| Some(file.ok()?.metadata().ok()?.len()))
                    .sum(),
            );
            thread::sleep(Duration::from_millis(5));
        }
        (working.join().expect("the work"), largest as f64)
    })
}

async fn save_rate(node: &Node, callers: u64) -> f64 {
    let began = Instant::now();
    let caller = async |_| {
        for n in 0..500 {
            set(node, n..n + 1);
            node.save(1, Duration::from_mins(1)).await.expect("a disk");
        }
    };
    join_all((0..callers).map(caller)).await;
    (500 * callers) as f64 / began.elapsed().as_secs_f64()
}

/// Millions of writes a second.
fn redis_rate() -> Option<f64> {
    let directory = directory();
    let (_server, addr) = start_redis(directory.path())?;
    let load = format!(
        "-h 127.0.0.1 -p {} -t set -n 3000000 -r {MILLION} -d {} -P 100 --csv",
        addr.port(),
        VALUE.len()
    );
    let rate = |_| {
        let table = String::from_utf8(
            Command::new("redis-benchmark")
                .args(load.split(' '))
                .output()
                .ok()?
                .stdout,
        )
        .ok()?;
        table.lines().last()?.split('"').nth(3)?.parse().ok()
    };
    let rates: Option<Vec<f64>> = (0..3).map(rate).collect();
    Some(median(rates?) / MILLION as f64)
}

/// Starts Redis with an append-only file, and returns once it has loaded that file.
fn start_redis(directory: &Path) -> Option<(Competitor, SocketAddr)> {
    let addr = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let settings = format!(
        "--bind 127.0.0.1 --port {} --appendonly yes --appendfsync everysec --save ",
        addr.port()
    );
    let server = Command::new("redis-server")
        .args(settings.split(' '))
        .current_dir(directory)
        .stdout(Stdio::null())
        .ending_with_this_process()
        .spawn();
    let server = Competitor(server.ok()?);
    wait_until_loaded(addr);
    Some((server, addr))
}

fn wait_until_loaded(addr: SocketAddr) {
    blocking_until("the server listens", || TcpStream::connect(addr).is_ok());
    let mut client = Client::connect(addr);
    blocking_until("it has loaded its file", || {
        client.call("EXISTS none") == ":0"
    });
}
