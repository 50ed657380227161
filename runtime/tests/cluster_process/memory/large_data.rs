//! Large data sets: the resident size against the reported one, and commands on keys of two million
//! entries.
//!
//! Both tests print a table. They need an optimised build, and Linux for the resident size.

use std::ops::Range;
use std::time::{Duration, Instant};

use crate::process::{Node, Plan, free_address, plans};
use crate::wire::Client;

/// The resident size may exceed `memory_bytes` by this factor.
const MAX_RATIO: f64 = 1.5;

const LARGE_KEY_ENTRIES: usize = 2_000_000;

/// A name, how often the commands are repeated, and the commands. `#` stands for the repetition,
/// `@` for its hundredth.
const SHAPES: [(&str, usize, &[&str]); 24] = [
    ("strings", 500_000, &["SET k:# v"]),
    ("strings of 100 bytes", 300_000, &["SET k:# LONGLONGLONG"]),
    ("strings with SET EX", 300_000, &["SET k:# v EX 3600"]),
    (
        "long keys with SET EX",
        200_000,
        &["SET session:LONG# LONG EX 3600"],
    ),
    (
        "strings with EXPIRE",
        200_000,
        &["SET k:# v", "EXPIRE k:# 3600"],
    ),
    ("counters", 300_000, &["INCR k:#"]),
    (
        "counters with EXPIRE",
        200_000,
        &["INCR k:#", "EXPIRE k:# 3600"],
    ),
    ("sets of 1", 200_000, &["SADD k:# m"]),
    ("hashes of 1", 200_000, &["HSET k:# f v"]),
    ("hashes of 3", 100_000, &["HSET k:# f v g v h v"]),
    ("lists of 1", 200_000, &["RPUSH k:# e"]),
    ("lists of 100", 400_000, &["RPUSH k:@ e"]),
    ("sets of 100", 400_000, &["SADD k:@ p:#"]),
    (
        "sorted sets of 100, indexed",
        400_000,
        &["ZADD k:@ # p:#", "ZRANGE k:@ 0 0"],
    ),
    ("one set", 500_000, &["SADD k p:#"]),
    ("one hash", 500_000, &["HSET k p:# v"]),
    ("one hash of counters", 400_000, &["HINCRBY k p:# 1"]),
    ("one list", 400_000, &["RPUSH k e"]),
    (
        "one sorted set, indexed",
        400_000,
        &["ZADD k # p:#", "THEN ZRANGE k 0 0"],
    ),
    (
        "one sorted set of long names, indexed",
        300_000,
        &["ZINCRBY k # LONG#", "ZRANGE k 0 0"],
    ),
    ("ephemeral strings", 200_000, &["OWNED SET k:# v"]),
    ("ephemeral sets of 100", 400_000, &["OWNED SADD k:@ p:#"]),
    (
        "presences, topics of 100",
        400_000,
        &["TRACK t:@ player:# v"],
    ),
    ("presences, topics of 1", 200_000, &["TRACK t:# player:# v"]),
];

fn start(plan: Plan) -> (Node, Client) {
    let port = free_address();
    let node = plan.flags(&["--resp-listen", &port]).start();
    (node, Client::connect(port.parse().unwrap()))
}

fn stat(node: &mut Node, name: &str) -> f64 {
    node.ask("STATS")
        .iter()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok())
        .unwrap()
}

fn resident_bytes(node: &Node) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.id())).unwrap();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))
        .unwrap();
    line.trim_end_matches("kB").trim().parse::<f64>().unwrap() * 1024.0
}

/// Sends the commands for each number in pipelines, and checks that none fails.
fn pipeline(client: &mut Client, numbers: &[usize], commands: &[&str]) {
    for numbers in numbers.chunks(1000) {
        let script = (commands.join("\r\n") + "\r\n").replace("LONG", &"x".repeat(33));
        let lines = |n: &usize| {
            script
                .replace('#', &n.to_string())
                .replace('@', &(n / 100).to_string())
        };
        client.send(numbers.iter().map(lines).collect::<String>());
        for _ in 0..numbers.len() * commands.len() {
            let reply = client.read_reply();
            assert!(!reply.starts_with('-'), "{commands:?}: {reply}");
        }
    }
}

#[test]
#[ignore = "writes eight million entries"]
fn the_resident_size_is_close_to_the_reported_size_for_each_shape_of_data() {
    println!(
        "{:<40}{:>10}{:>10}{:>8}",
        "bytes for each repetition", "resident", "reported", "ratio"
    );
    let config = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&config, "[resp]\nmax_owned_entries = 1_000_000\n").unwrap();
    let flags = ["--config", config.path().to_str().unwrap()];
    let mut wrong = Vec::new();
    for (shape, count, commands) in SHAPES {
        let (mut node, mut client) = start(Plan::new("a").flags(&flags));
        let empty = resident_bytes(&node);
        let numbers: Vec<usize> = (0..count).collect();
        // A command that begins with THEN runs after all others, once for each hundred.
        let (reads, writes): (Vec<&str>, Vec<&str>) =
            commands.iter().partition(|line| line.starts_with("THEN "));
        pipeline(&mut client, &numbers, &writes);
        for read in reads {
            pipeline(
                &mut client,
                &(0..count).step_by(100).collect::<Vec<_>>(),
                &[&read["THEN ".len()..]],
            );
        }
        let resident = (resident_bytes(&node) - empty) / count as f64;
        let reported = stat(&mut node, "memory_bytes") / count as f64;
        let ratio = resident / reported;
        println!("{shape:<40}{resident:>10.0}{reported:>10.0}{ratio:>8.2}");
        if !(1.0 / MAX_RATIO..=MAX_RATIO).contains(&ratio) {
            wrong.push(shape);
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

/// Two nodes, of which the first executes the commands.
struct Pair {
    nodes: [Node; 2],
    client: Client,
}

impl Pair {
    /// Writes a large key. `#` in `entry` stands for the entry's number.
    fn fill(&mut self, command: &str, entry: &str) {
        const BATCH: usize = 4000;
        let entries = |numbers: Range<usize>| {
            numbers
                .map(|n| entry.replace('#', &n.to_string()))
                .collect::<Vec<_>>()
        };
        for first in (0..LARGE_KEY_ENTRIES).step_by(BATCH) {
            let reply = self.client.call(&format!(
                "{command} {}",
                entries(first..first + BATCH).join(" ")
            ));
            assert!(reply.starts_with(':'), "{command}: {reply}");
        }
        self.replicate();
    }

    fn replicate(&mut self) {
        self.nodes[0].eventually("STATS", "the peer has all writes", |lines| {
            lines.iter().any(|line| line == "unconfirmed_ops:0")
        });
    }

    fn run(&mut self, commands: &[&str]) {
        for command in commands {
            let start = Instant::now();
            self.client.send_command(command);
            let begins_with = std::io::BufRead::fill_buf(&mut self.client.0).unwrap()[0];
            println!("{command:<40}{:>8.2} s", start.elapsed().as_secs_f64());
            let reply = self.client.read_frame().unwrap();
            assert_ne!(begins_with, b'-', "{command}: {reply}");
            self.replicate();
        }
    }
}

#[test]
#[ignore = "writes twelve million entries on two nodes"]
fn no_command_on_two_million_entries_makes_a_node_miss_its_heartbeats() {
    let [(a, client), (b, _)] = plans(["a", "b"]).map(Plan::default_timers).map(start);
    let mut pair = Pair {
        nodes: [a, b],
        client,
    };
    pair.fill("RPUSH list", "p:#");
    pair.run(&[
        "LRANGE list 0 -1",
        "LINDEX list 1000000",
        "LREM list 0 p:7",
        "LTRIM list -10 -1",
    ]);
    pair.fill("RPUSH list", "same");
    pair.run(&["LREM list 0 same"]);
    pair.fill("RPUSH list", "p:#");
    pair.run(&["DEL list"]);
    pair.fill("SADD set", "p:#");
    pair.run(&[
        "SMEMBERS set",
        "SRANDMEMBER set 1000000",
        "SSCAN set 0 COUNT 2000000",
        "SUNIONSTORE copy set",
    ]);
    pair.run(&[
        "SUNION set copy",
        "SINTER set copy",
        "SDIFF set copy",
        "SINTERSTORE copy set copy",
    ]);
    pair.run(&["SDIFFSTORE copy set none", "SET copy v", "PEXPIRE set 1"]);
    pair.fill("ZADD scores", "# p:#");
    pair.run(&[
        "HGETALL scores",
        "HKEYS scores",
        "HVALS scores",
        "ZRANGE scores 0 0",
        "ZRANGE scores 0 -1",
    ]);
    pair.run(&[
        "ZREMRANGEBYRANK scores 0 999999",
        "ZREMRANGEBYSCORE scores -inf +inf",
    ]);
    pair.fill("ZADD scores", "# p:#");
    pair.run(&["ZRANK scores p:7", "FLUSHDB"]);
    // Longer than a detection takes, so that a heartbeat missed during the last command would be
    // noticed.
    std::thread::sleep(Duration::from_secs(4));
    for node in &mut pair.nodes {
        assert_eq!(
            (node.log_lines("is silent"), node.log_lines("ended: ")),
            (vec![], vec![])
        );
    }
}
