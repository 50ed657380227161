//! Latency of primary mode between distant nodes, which advertise relays that delay their links.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use super::{Server, call, median};
use crate::harness::relay::{Path, relay_gossip, relay_tcp};
use crate::ports::free_port;

const ONE_WAY: Duration = Duration::from_millis(10);

const SAMPLES: usize = 5;

type Client = BufReader<TcpStream>;

/// Measures three nodes of the `headcount` binary `program`, with commands sent to the leader.
pub(super) fn measure(program: &str) {
    let ports = [(); 3].map(|()| (free_port(), free_port()));
    relay_gossip(ports);
    for (node, relay) in ports {
        relay_tcp(relay, node, Path::new(ONE_WAY), Path::new(ONE_WAY));
    }
    let nodes = Server::nodes_at(program, &ports, "primary", &[]);
    let connect = |port: u16| {
        BufReader::new(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("a connection"))
    };
    let single = |port: u16| median_ms(|| call(&mut connect(port), "INCR n"));
    let leader = nodes.ports.iter().min_by_key(|port| single(**port) as u64);
    let leader = *leader.expect("there are nodes");
    let row = |name: &str, ms: f64| println!("{name:<40}{ms:>8.0}");
    println!("\nms at the leader, with a round trip of {:?}", 2 * ONE_WAY);
    row("one INCR", single(leader));
    for (name, commands, reply_lines) in [
        (
            "50 transactions",
            "MULTI\r\nINCR a\r\nINCR b\r\nEXEC\r\n",
            6,
        ),
        (
            "50 pairs of SET and PUBLISH",
            "SET c 1\r\nPUBLISH news 1\r\n",
            2,
        ),
    ] {
        let request = commands.repeat(50);
        row(
            name,
            median_ms(|| pipeline(connect(leader), &request, 50 * reply_lines)),
        );
    }
    let large = format!("SET large {}", "x".repeat(19_000_000));
    let words = large
        .split(' ')
        .map(|word| format!("${}\r\n{word}\r\n", word.len()));
    let request = format!("*3\r\n{}", words.collect::<Vec<_>>().concat());
    let slowest_read = || {
        thread::scope(|scope| {
            let write = scope.spawn(|| pipeline(connect(leader), &request, 1));
            let (mut reader, mut slowest) = (connect(leader), Duration::ZERO);
            while !write.is_finished() {
                slowest = slowest.max(call(&mut reader, "EXISTS n"));
            }
            slowest
        })
    };
    row(
        "the slowest read beside a 19 MB write",
        median_ms(slowest_read),
    );
}

fn median_ms(sample: impl Fn() -> Duration) -> f64 {
    median((0..SAMPLES).map(|_| sample().as_secs_f64() * 1e3).collect())
}

fn pipeline(mut client: Client, request: &str, reply_lines: usize) -> Duration {
    let start = Instant::now();
    client
        .get_mut()
        .write_all(request.as_bytes())
        .expect("it is sent");
    for line in client.lines().take(reply_lines) {
        let line = line.expect("a reply");
        assert!(!line.starts_with('-'), "{line}");
    }
    start.elapsed()
}
