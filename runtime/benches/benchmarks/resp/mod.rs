//! The Redis port of one node and of three, compared with `redis-server` under `redis-benchmark`.
//!
//! The rivals of three nodes are one Redis, and Redis with two replicas.
//!
//! `cargo bench -p headcount --all-features -- resp [ARGS]` needs both programs, and Linux.
//!
//! On few cores `redis-benchmark` is the bottleneck, so the result that counts is the servers' CPU
//! time per command. Rounds alternate between the servers, and the median is shown. An argument
//! selects commands by name, with `leaderboard` only the sorted set of a million members, and with
//! `primary` only primary mode. `against OTHER` compares this build with another `headcount` binary.
//! `acl` measures permission checks, and `transfer` the commands that copy a million keys.
//! `majority [OTHER]` measures primary mode with disks and a paused follower, also of another build, and
//! `round-trips [OTHER]` its latency between distant nodes. `steady [OTHER]` compares steady rates and
//! pipelines with Valkey.

mod majority;
mod operations;
mod round_trips;
mod steady;

use std::io::{self, BufRead as _, BufReader};
use std::net::{Shutdown, TcpStream};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::harness::competitor::Unavailable;
use crate::harness::measure::median;
use crate::harness::servers::{PROGRAM, Server, call, connect, send_command, wait_for_reply};

const ROUNDS: usize = 5;

const PLAYERS: usize = 1_000_000;

/// A command, and the number of subscribers to its channel. `__rand_int__` takes 10,000 values.
const WORKLOADS: [(&str, usize); 11] = [
    ("SET key:__rand_int__ xxx", 0),
    ("GET key:__rand_int__", 0),
    ("INCR counter:__rand_int__", 0),
    ("SADD set element:__rand_int__", 0),
    ("HSET hash element:__rand_int__ xxx", 0),
    ("ZADD board __rand_int__ element:__rand_int__", 0),
    ("LPUSH list xxx", 0),
    ("RPOP list", 0),
    ("PUBLISH news xxx", 0),
    ("PUBLISH news xxx", 1),
    ("PUBLISH news xxx", 10),
];

/// A fixed-window rate limiter. It returns the number of requests and the time left.
const RATE_LIMITER: &str = "redis.call('SET', KEYS[1], 0, 'EX', ARGV[1], 'NX') \
    return {redis.call('INCR', KEYS[1]), redis.call('PTTL', KEYS[1])}";

/// A job's way through a queue: seven writes to a hash, a list and a sorted set.
const JOB: &str = "redis.call('HSET', KEYS[1], 'data', ARGV[1], 'attempts', 0) \
    redis.call('LPUSH', 'wait', KEYS[1]) local job = redis.call('RPOP', 'wait') \
    redis.call('ZADD', 'active', 1, job) redis.call('HINCRBY', job, 'attempts', 1) \
    redis.call('ZREM', 'active', job) return redis.call('DEL', job)";

impl Server {
    /// Microseconds of processor time for a command, and thousands of commands a second.
    fn measure(
        &self,
        command: &str,
        subscribers: usize,
        depth: usize,
        names: usize,
    ) -> Result<[f64; 2], Unavailable> {
        let is_slow = depth == 1 || command.starts_with("EVALSHA");
        let count = if is_slow { 50_000 } else { 400_000 };
        self.measure_count(command, subscribers, depth, names, count)
    }

    /// The same, with the number of commands.
    fn measure_count(
        &self,
        command: &str,
        subscribers: usize,
        depth: usize,
        names: usize,
        count: u32,
    ) -> Result<[f64; 2], Unavailable> {
        let last = self.ports[self.ports.len() - 1];
        let subscribe = |_| {
            send_command(last, "SUBSCRIBE news")
                .expect("a subscription")
                .0
        };
        let subscribers: Vec<TcpStream> = (0..subscribers).map(subscribe).collect();
        let mut load = Command::new("redis-benchmark");
        load.args([
            "-q",
            "-c",
            "50",
            "-r",
            &names.to_string(),
            "-P",
            &depth.to_string(),
            "-n",
            &count.to_string(),
        ]);
        load.args(["-p", &self.ports[0].to_string()])
            .args(command.split(' '))
            .stderr(Stdio::null());
        std::thread::scope(|scope| {
            for mut subscriber in &subscribers {
                scope.spawn(move || io::copy(&mut subscriber, &mut io::sink()));
            }
            let (before, start) = (self.cpu_micros(), Instant::now());
            let output = load.output();
            let (used, elapsed) = (self.cpu_micros() - before, start.elapsed());
            for subscriber in &subscribers {
                subscriber
                    .shutdown(Shutdown::Both)
                    .expect("no subscriber was disconnected");
            }
            if !output
                .map_err(Unavailable::on_spawn("redis-benchmark", "redis-tools"))?
                .status
                .success()
            {
                return Err(Unavailable::Failed(
                    "redis-benchmark",
                    format!("{command} got an error"),
                ));
            }
            Ok([
                used / f64::from(count),
                f64::from(count) / elapsed.as_secs_f64() / 1e3,
            ])
        })
    }
}

/// A sorted set of a million members with names of 19 bytes: memory, first read, reads and trimming.
fn compare_leaderboard() -> Result<(), Unavailable> {
    let servers = [Server::redis()?, Server::nodes(1, "local")];
    let connect = |server: &Server| connect(server.ports[0]);
    let row = |name: &str, [redis, node]: [f64; 2]| {
        println!("{name:<52}{redis:>9.2}{node:>9.2}{:>9.2}", node / redis);
    };
    println!(
        "\n{:<52}{:>9}{:>9}{:>9}",
        "a leaderboard of a million", "Redis", "1 node", "ratio"
    );
    let loaded = servers.each_ref().map(|server| {
        let (mut client, mut other) = (connect(server), connect(server));
        let empty_mb = server.resident_mb();
        for first in (0..PLAYERS).step_by(1000) {
            let member = |n: usize| format!("{} player:{n:012}", n * 7919 % 1_000_003);
            let members: Vec<_> = (first..first + 1000).map(member).collect();
            call(&mut client, &format!("ZADD board {}", members.join(" ")));
        }
        let (first_read, slowest) = std::thread::scope(|scope| {
            let read = scope.spawn(|| call(&mut client, "ZCOUNT board 0 0"));
            let mut slowest = call(&mut other, "SET other 1");
            while !read.is_finished() {
                slowest = slowest.max(call(&mut other, "SET other 1"));
            }
            (read.join().expect("the read succeeds"), slowest)
        });
        let ms = |time: Duration| time.as_secs_f64() * 1e3;
        [server.resident_mb() - empty_mb, ms(first_read), ms(slowest)]
    });
    row("resident MB, with the index", loaded.map(|it| it[0]));
    row("first read, ms", loaded.map(|it| it[1]));
    row(
        "slowest write of another client meanwhile, ms",
        loaded.map(|it| it[2]),
    );
    for (name, command) in [
        ("top ten", "ZREVRANGE board 0 9 WITHSCORES"),
        ("rank", "ZREVRANK board player:__rand_int__"),
    ] {
        for depth in [16, 1] {
            let mut samples = [Vec::new(), Vec::new()];
            for round in 0..2 * ROUNDS {
                samples[round % 2].push(servers[round % 2].measure(command, 0, depth, PLAYERS)?[0]);
            }
            row(
                &format!("{name}, pipelines of {depth}: CPU us"),
                samples.map(median),
            );
        }
    }
    let trimmed = servers.each_ref().map(|server| {
        let before = server.cpu_micros();
        call(&mut connect(server), "ZREMRANGEBYRANK board 0 -1001");
        (server.cpu_micros() - before) / 1e3
    });
    row("keeping the top 1,000: CPU ms", trimmed);
    Ok(())
}

/// Stores a script, and returns its digest.
fn load_script(port: u16, script: &str) -> String {
    let (stream, kind) = send_command(port, &format!("SCRIPT LOAD \"{script}\"")).expect("a reply");
    assert_eq!(kind, b'$', "the script is stored");
    let digest = BufReader::new(stream).lines().nth(1);
    digest.and_then(Result::ok).expect("a digest")
}

/// Primary mode on three nodes.
fn compare_primary_mode() -> Result<(), Unavailable> {
    println!(
        "\nprimary mode, 50 connections, pipelines of 16: CPU us per command; thousand commands per second"
    );
    println!(
        "{:<40}{:>8}{:>8}{:>8}  |{:>8}{:>8}",
        "", "Redis", "nodes", "ratio", "Redis", "nodes"
    );
    let redis = Server::redis()?;
    let row = |name: &str, nodes: &Server, command: &str| {
        let mut samples = [Vec::new(), Vec::new()];
        for round in 0..2 * ROUNDS {
            samples[round % 2].push([&redis, nodes][round % 2].measure(command, 0, 16, 10_000)?);
        }
        let [[redis_cpu, redis_rate], [cpu, rate]] = samples
            .map(|all| [0, 1].map(|metric| median(all.iter().map(|it| it[metric]).collect())));
        let ratio = cpu / redis_cpu;
        println!("{name:<40}{redis_cpu:>8.2}{cpu:>8.2}{ratio:>8.2}  |{redis_rate:>8.0}{rate:>8.0}");
        Ok(())
    };
    let mut nodes = Server::nodes(3, "primary");
    let [digest, _] = [&redis, &nodes].map(|server| load_script(server.ports[0], RATE_LIMITER));
    let limiter = format!("EVALSHA {digest} 1 limit:__rand_int__ 60");
    for place in ["at the primary", "through another node"] {
        for (name, command) in [
            ("INCR", "INCR counter:__rand_int__"),
            ("ZINCRBY", "ZINCRBY board 1 player:__rand_int__"),
            ("LPUSH", "LPUSH list xxx"),
            ("RPOP", "RPOP list"),
            ("a rate limiter", &limiter),
        ] {
            row(&format!("{name}, {place}"), &nodes, command)?;
        }
        nodes.ports.rotate_left(1);
    }
    Ok(())
}

/// Commands and scripts on this build and on another, in primary mode.
fn compare_builds(other: &str, nodes: usize) -> Result<(), Unavailable> {
    println!("\nCPU us per command, in a cluster of {nodes}");
    println!("{:<20}{:>8}{:>8}{:>8}", "", "other", "this", "ratio");
    let servers = [
        Server::nodes_of(other, nodes, "primary", &[]),
        Server::nodes(nodes, "primary"),
    ];
    let scripts =
        [("a rate limiter", RATE_LIMITER), ("a job in a queue", JOB)].map(|(name, script)| {
            let [digest, _] = (servers.each_ref()).map(|it| load_script(it.ports[0], script));
            (
                name,
                format!("EVALSHA {digest} 1 {}:__rand_int__ 60", script.len()),
            )
        });
    let commands = WORKLOADS[..6].iter().map(|(command, _)| {
        (
            command.split(' ').next().unwrap_or_default(),
            (*command).to_owned(),
        )
    });
    for (name, command) in commands.chain(scripts) {
        let mut samples = [Vec::new(), Vec::new()];
        for round in 0..6 * ROUNDS {
            samples[round % 2].push(servers[round % 2].measure(&command, 0, 16, 10_000)?[0]);
        }
        let [other, this] = samples.map(median);
        println!("{name:<20}{other:>8.2}{this:>8.2}{:>8.2}", this / other);
    }
    Ok(())
}

fn compare(args: &[String]) -> Result<(), Unavailable> {
    let mut args = args
        .iter()
        .map(String::as_str)
        .filter(|arg| !arg.starts_with('-'));
    let filter = args.next();
    match filter {
        Some("against") => {
            let other = args.next().expect("the other binary's path");
            return compare_builds(other, 1).and_then(|()| compare_builds(other, 3));
        }
        Some("leaderboard") => return compare_leaderboard(),
        Some("acl") => return operations::compare_users(),
        Some("majority") => return majority::compare(args.next().unwrap_or(PROGRAM)),
        Some("round-trips") => {
            round_trips::measure(args.next().unwrap_or(PROGRAM));
            return Ok(());
        }
        Some("steady") => return steady::compare(args.next().unwrap_or(PROGRAM)),
        Some("transfer") => return operations::transfer(),
        Some("primary") => return compare_primary_mode(),
        None => compare_leaderboard().and_then(|()| compare_primary_mode())?,
        Some(_) => {}
    }
    let servers = [
        Server::redis()?,
        Server::nodes(1, "local"),
        Server::replicated_redis(&[])?,
        Server::nodes(3, "local"),
    ];
    for depth in [16, 1] {
        println!(
            "\n50 connections, pipelines of {depth}: CPU us per command; thousand commands per \
             second"
        );
        println!(
            "{:<12}{:>8}{:>8}{:>8}{:>8}{:>8}{:>8}  |{:>8}{:>8}{:>8}{:>8}",
            "",
            "Redis",
            "1 node",
            "ratio",
            "3 Redis",
            "3 nodes",
            "ratio",
            "Redis",
            "1 node",
            "3 Redis",
            "3 nodes"
        );
        for (command, subscribers) in WORKLOADS {
            let name = command.split(' ').next().unwrap_or_default();
            if filter.is_some_and(|filter| !filter.contains(name)) {
                continue;
            }
            let mut samples = servers.each_ref().map(|_| Vec::new());
            for round in 0..ROUNDS * servers.len() {
                samples[round % servers.len()].push(servers[round % servers.len()].measure(
                    command,
                    subscribers,
                    depth,
                    10_000,
                )?);
            }
            let medians = |metric: usize| {
                samples
                    .each_ref()
                    .map(|all| median(all.iter().map(|it| it[metric]).collect()))
            };
            let [redis, one, replicated, three] = medians(0);
            let name = if name == "PUBLISH" {
                format!("{name} {subscribers}")
            } else {
                name.to_owned()
            };
            let times = [
                redis,
                one,
                one / redis,
                replicated,
                three,
                three / replicated,
            ];
            let times = times.map(|it| format!("{it:>8.2}")).concat();
            let rates = medians(1).map(|it| format!("{it:>8.0}")).concat();
            println!("{name:<12}{times}  |{rates}");
        }
    }
    Ok(())
}

pub(crate) fn run(args: &[String]) {
    if let Err(unavailable) = compare(args) {
        println!("nothing to compare with: {unavailable}");
    }
}
