//! The time to load a million keys, compared with Redis and its append-only file.
//!
//! Both servers get the same writes, and compact their files by their default rules. The result
//! depends on how much has been appended since, so it is measured after each of several rounds of
//! writes, from the start of a new process until its first reply.

use std::fs;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::{VALUE, directory, key, start_redis, wait_until_loaded};
use crate::harness::competitor::Competitor;
use crate::harness::measure::{MILLION, median};
use crate::ports::free_port;
use crate::wait::blocking_until;
use crate::watchdog::Watched as _;
use crate::wire::{Client, encode_command};

const ROUNDS: u64 = 5;
const WRITES_PER_ROUND: u64 = 300_000;
const PIPELINE: u64 = 1000;

type Start = fn(&Path) -> Option<(Competitor, SocketAddr)>;

pub(super) fn compare() {
    println!(
        "seconds to load a million keys after each round of writes, and the size of the files"
    );
    let servers: [(&str, Start, &str); 2] = [
        ("headcount", start_node, "a"),
        ("Redis", start_redis, "appendonlydir"),
    ];
    for (name, start, files) in servers {
        let directory = directory();
        let Some((mut server, mut addr)) = start(directory.path()) else {
            return println!("{name} could not be started");
        };
        print!("{name:10}");
        let (mut times, mut written) = (Vec::new(), 0);
        for round in 0..ROUNDS {
            let writes = written..MILLION + round * WRITES_PER_ROUND;
            written = writes.end;
            write(addr, writes);
            drop(server);
            let began = Instant::now();
            (server, addr) = start(directory.path()).expect("it starts again");
            let seconds = began.elapsed().as_secs_f64();
            assert_eq!(Client::connect(addr).call("DBSIZE"), format!(":{MILLION}"));
            let megabytes = bytes_in(&directory.path().join(files)) / MILLION;
            print!("  {seconds:.2} ({megabytes:3} MB)");
            times.push(seconds);
        }
        println!("  median {:.2}", median(times));
    }
}

fn start_node(directory: &Path) -> Option<(Competitor, SocketAddr)> {
    let addr = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let node = Command::new(env!("CARGO_BIN_EXE_headcount"))
        .args(["node", "--log", "error", "--name", "a"])
        .args([
            "--listen",
            "127.0.0.1:0",
            "--resp-listen",
            &addr.to_string(),
        ])
        .args(["--resp-mode", "local", "--data-dir"])
        .arg(directory)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .ending_with_this_process()
        .spawn();
    let node = Competitor(node.ok()?);
    wait_until_loaded(addr);
    Some((node, addr))
}

/// Overwrites these keys, and gives the server time to save and to compact.
fn write(addr: SocketAddr, writes: Range<u64>) {
    let mut client = Client::connect(addr);
    for first in writes.step_by(PIPELINE as usize) {
        let command = |n| encode_command(&[b"SET", key(n % MILLION).as_bytes(), &VALUE]);
        let commands: Vec<u8> = (first..first + PIPELINE).flat_map(command).collect();
        client.send(commands);
        (0..PIPELINE).for_each(|_| assert_eq!(client.read_reply(), "+OK"));
    }
    std::thread::sleep(Duration::from_secs(3));
    blocking_until("the file is compacted", || {
        let info = client.call("INFO persistence");
        !info.contains("aof_rewrite_in_progress:1")
    });
}

fn bytes_in(directory: &Path) -> u64 {
    let files = fs::read_dir(directory).expect("a directory");
    let lengths = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
    lengths.sum()
}
