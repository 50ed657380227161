//! How costs grow with the number of `headcount node` processes on one machine.
//!
//! `cargo bench -p headcount --all-features -- cluster-size [SIZES] [OTHER]` needs Linux. `OTHER` is
//! the path of another `headcount` binary. The nodes get the `HEADCOUNT_` variables of the
//! environment. The traffic of an idle cluster is subtracted from that of commands.

use std::fs::File;
use std::io::{BufRead as _, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::competitor::Competitor;
use crate::harness::measure::percentile;
use crate::harness::process::{cpu_micros, resident_mb};
use crate::harness::servers::{PROGRAM, connect};
use crate::ports::free_port;

/// With the default settings, 100 nodes overload two cores, and the benchmark then takes many minutes.
const SIZES: [usize; 3] = [10, 30, 60];
const SEEDS: usize = 3;
const FORMING_TIMEOUT: Duration = Duration::from_mins(2);
const WINDOW: Duration = Duration::from_secs(5);

/// Nodes count the frames of other threads, and refresh their counters, within this time.
const COUNTER_DELAY: Duration = Duration::from_millis(1_500);

struct Member {
    process: Competitor,
    resp_port: u16,
    http_port: u16,
}

pub(crate) fn run(args: &[String]) {
    let mut sizes: Vec<usize> = args.iter().filter_map(|it| it.parse().ok()).collect();
    if sizes.is_empty() {
        sizes.extend(SIZES);
    }
    let other = args.iter().find(|it| it.parse::<usize>().is_err());
    for size in sizes {
        println!("\n{size} nodes");
        measure(other.map_or(PROGRAM, String::as_str), size);
    }
}

fn measure(program: &str, size: usize) {
    let row = |title: &str, value: f64| println!("  {title:44}{value:10.1}");
    let logs = tempfile::tempdir().expect("a folder");
    let started = Instant::now();
    let members = start(program, size, &logs);
    for member in &members {
        while !member.is_ready_with(size - 1) {
            if started.elapsed() > FORMING_TIMEOUT {
                return println!("  did not form within {FORMING_TIMEOUT:?}");
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
    row("s to form", started.elapsed().as_secs_f64());
    // Every node writes, so that version vectors have their full length.
    send(&members, "SET key:", " v", size as u32, size as u32);
    std::thread::sleep(WINDOW / 2);

    let cpu = || -> f64 { members.iter().map(|it| cpu_micros(&it.process.0)).sum() };
    let (idle, ()) = traffic(&members, || {
        let before = cpu();
        std::thread::sleep(WINDOW);
        let share = (cpu() - before) / WINDOW.as_micros() as f64;
        row("idle: % of a core for each", share * 100.0 / size as f64);
    });
    let resident: f64 = members.iter().map(|it| resident_mb(&it.process.0)).sum();
    row("idle: resident MB for each", resident / size as f64);
    let commands = [
        ("SET", "SET key:", " v", 100),
        ("INCR", "INCR counter:", "", 50),
    ];
    for (name, prefix, suffix, rate) in commands {
        let count = rate * WINDOW.as_secs() as u32;
        let (busy, latencies) = traffic(&members, || send(&members, prefix, suffix, rate, count));
        let [frames, bytes] = [0, 1].map(|it| {
            (busy.totals[it] - idle.totals[it] * busy.seconds / idle.seconds) / f64::from(count)
        });
        row(&format!("{name} at {rate} a second: frames"), frames);
        row("  kB", bytes / 1e3);
        row("  failed", f64::from(count) - latencies.len() as f64);
        row(
            "  median ms",
            percentile(&latencies, 0.5).as_secs_f64() * 1e3,
        );
    }
    let warnings = (0..size).map(|number| {
        let log = std::fs::read_to_string(logs.path().join(number.to_string()));
        log.expect("a log").matches(" WARN ").count()
    });
    row("warnings since the start", warnings.sum::<usize>() as f64);
}

fn start(program: &str, size: usize, logs: &TempDir) -> Vec<Member> {
    let address = |port: u16| format!("127.0.0.1:{port}");
    let addresses: Vec<String> = (0..size).map(|_| address(free_port())).collect();
    let seeds = addresses[..SEEDS.min(size)].join(",");
    let start = |(number, listen): (usize, &String)| {
        let (resp_port, http_port) = (free_port(), free_port());
        let log = File::create(logs.path().join(number.to_string())).expect("a file");
        let mut command = Command::new(program);
        command.args(["node", "--no-console", "--log", "warn", "--seeds", &seeds]);
        command.args(["--name", &format!("game-{number}"), "--listen", listen]);
        command.args([
            "--resp-listen",
            &address(resp_port),
            "--http",
            &address(http_port),
        ]);
        Member {
            process: Competitor::start(command.stderr(log)).expect("the program runs"),
            resp_port,
            http_port,
        }
    };
    addresses.iter().enumerate().map(start).collect()
}

/// Sends commands for different keys at a steady rate, to each node in turn. Returns the sorted
/// latencies of those that succeed, because some fail once the nodes overload the machine.
fn send(members: &[Member], prefix: &str, suffix: &str, rate: u32, count: u32) -> Vec<Duration> {
    let start = Instant::now();
    let client = |first: u32, port: u16| {
        let mut client = connect(port);
        let calls = (first..count).step_by(members.len()).filter_map(|number| {
            let due = start + Duration::from_secs(1) * number / rate;
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            let (sent_at, mut reply) = (Instant::now(), String::new());
            let line = format!("{prefix}{number}{suffix}\r\n");
            client.get_mut().write_all(line.as_bytes()).ok()?;
            client.read_line(&mut reply).ok()?;
            reply.starts_with([':', '+']).then(|| sent_at.elapsed())
        });
        calls.collect::<Vec<_>>()
    };
    let mut latencies: Vec<Duration> = std::thread::scope(|scope| {
        let clients = (0..).zip(members);
        let clients: Vec<_> = clients
            .map(|(first, member)| scope.spawn(move || client(first, member.resp_port)))
            .collect();
        (clients
            .into_iter()
            .flat_map(|it| it.join().expect("all replies")))
        .collect()
    });
    latencies.sort();
    latencies
}

/// The frames and the bytes that all nodes sent during a time.
struct Traffic {
    totals: [f64; 2],
    seconds: f64,
}

fn traffic<T>(members: &[Member], during: impl FnOnce() -> T) -> (Traffic, T) {
    let read = || {
        std::thread::sleep(COUNTER_DELAY);
        let started = Instant::now();
        let stats: Vec<Value> = members.iter().filter_map(Member::stats).collect();
        let sum = |name| {
            stats
                .iter()
                .filter_map(|it| it["cluster"][name].as_f64())
                .sum()
        };
        let totals: [f64; 2] = ["frames_out", "bytes_out"].map(sum);
        (totals, started + started.elapsed() / 2)
    };
    let (before, started) = read();
    let result = during();
    let (after, ended) = read();
    let traffic = Traffic {
        totals: [0, 1].map(|it| after[it] - before[it]),
        seconds: (ended - started).as_secs_f64(),
    };
    (traffic, result)
}

impl Member {
    fn is_ready_with(&self, links: usize) -> bool {
        self.get("/ready").is_some()
            && (self.stats()).is_some_and(|it| it["cluster"]["links_up"] == links)
    }

    fn stats(&self) -> Option<Value> {
        serde_json::from_str(&self.get("/stats")?).ok()
    }

    /// The body of a successful response.
    fn get(&self, path: &str) -> Option<String> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.http_port)).ok()?;
        let request = format!("GET {path} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n");
        let mut response = String::new();
        stream.write_all(request.as_bytes()).ok()?;
        stream.read_to_string(&mut response).ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        (head.split(' ').nth(1) == Some("200")).then(|| body.to_owned())
    }
}
