//! A million players on four processes, through a rolling restart, a scale-out and a crash.
//!
//! `cargo bench -p headcount --all-features -- million [PLAYERS]` needs Linux and 8 GB of memory.
//! This process is the load balancer: the players of a server that ends reconnect to its replacement.
//! It fails if a call fails, a count is wrong, or a server exceeds the limit on memory or on the lock.

mod lag;
mod lock_probe;
mod player;
mod server;

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::ChildStdout;
use std::time::{Duration, Instant};

use self::player::{GROUPS, SESSION};
use crate::harness::competitor::Competitor;
use crate::harness::measure::{MILLION, subprocess};
use crate::harness::process;
use crate::ports::free_port;

const SERVERS: usize = 4;

/// How long the cost of the sessions that begin and end is measured.
const STEADY_WINDOW: Duration = Duration::from_secs(20);

/// The most resident memory of a server, for each million players or part of one.
const MAX_MB_PER_MILLION: f64 = 1500.0;

/// The most processor time for which a thread may hold the state lock.
const MAX_LOCK_MS: f64 = 50.0;

struct Cluster {
    players: u64,
    seeds: Vec<String>,
    servers: Vec<Server>,
    step: Step,
    exceeded_limits: Vec<String>,
}

struct Server {
    address: String,
    process: Competitor,
    replies: BufReader<ChildStdout>,
    /// The groups of players that are connected to it.
    groups: Vec<u64>,
}

/// The worst results of any server since the last row.
struct Step {
    started: Instant,
    ready_after: Option<Duration>,
    longest_lock_ms: f64,
    peak_mb: f64,
    status_lag_ms: f64,
    message_lag_ms: f64,
}

pub(crate) fn run(args: &[String]) {
    if let [flag, players, address, seeds @ ..] = args
        && flag == "--server"
    {
        return server::run(players.parse().expect("a number"), address, seeds);
    }
    let players = (args.first()).map_or(MILLION, |it| it.parse().expect("a number of players"));
    println!(
        "{:28}{:>10}{:>10}{:>10}{:>10}{:>18}{:>18}",
        "", "time, s", "ready, s", "lock, ms", "peak, MB", "status p99, ms", "message p99, ms"
    );
    let mut cluster = Cluster::start(players);
    let empty_mb = cluster.sum(process::resident_mb);
    cluster.connect((0..GROUPS).collect());
    cluster.end_step("all players connect");

    let session_micros = cluster.measure_session();
    let bytes = (cluster.sum(process::resident_mb) - empty_mb) * 1e6 / players as f64;
    cluster.end_step("sessions begin and end");

    cluster.call_all("start-chatting");
    let chatting_micros = cluster.measure_session();
    cluster.end_step("with statuses and messages");

    for number in 1..=SERVERS {
        let mut server = cluster.servers.remove(0);
        server.call("leave");
        cluster.step.record(&mut server);
        let address = server.address.clone();
        let groups = server.kill();
        cluster.join(address);
        cluster.connect(groups);
        cluster.end_step(&format!("restart {number}"));
    }
    cluster.join(free_address());
    cluster.end_step("a fifth node joins");
    let groups = cluster.servers.remove(0).kill();
    cluster.connect(groups);
    cluster.end_step("a node is killed");
    cluster.call_all("stop-sessions");
    cluster.call_all("check");
    cluster.end_step("the counts are exact");

    let servers = SERVERS as f64;
    println!("{:.0} bytes for each player on each node", bytes / servers);
    println!("{session_micros:.0} us for a session on each node");
    println!("{chatting_micros:.0} us with its status and its message");
    let exceeded = &cluster.exceeded_limits;
    assert!(exceeded.is_empty(), "{}", exceeded.join("\n"));
}

impl Cluster {
    fn start(players: u64) -> Self {
        let seeds: Vec<String> = (0..SERVERS).map(|_| free_address()).collect();
        let start = |address: &String| Server::start(players, address.clone(), &seeds);
        let mut servers: Vec<Server> = seeds.iter().map(start).collect();
        for server in &mut servers {
            server.reply();
        }
        Self {
            players,
            seeds,
            servers,
            step: Step::new(),
            exceeded_limits: Vec::new(),
        }
    }

    fn join(&mut self, address: String) {
        let started = Instant::now();
        let mut server = Server::start(self.players, address, &self.seeds);
        server.reply();
        self.step.ready_after = Some(started.elapsed());
        server.call("start-chatting");
        self.servers.push(server);
    }

    /// Gives each group to the emptiest server, and waits until its players have joined.
    fn connect(&mut self, groups: Vec<u64>) {
        for group in groups {
            let emptiest = self.servers.iter_mut().min_by_key(|it| it.groups.len());
            let server = emptiest.expect("a server is running");
            server.groups.push(group);
            server.call(&format!("connect {group}"));
        }
        self.call_all("await-players");
    }

    /// The microseconds of processor time that each node takes for a session.
    fn measure_session(&self) -> f64 {
        let before = self.sum(process::cpu_micros);
        std::thread::sleep(STEADY_WINDOW);
        let sessions = self.players as f64 * STEADY_WINDOW.div_duration_f64(SESSION);
        (self.sum(process::cpu_micros) - before) / sessions / SERVERS as f64
    }

    fn call_all(&mut self, command: &str) {
        self.servers.iter_mut().for_each(|it| it.send(command));
        self.servers.iter_mut().for_each(|it| drop(it.reply()));
    }

    fn sum(&self, measure: fn(&std::process::Child) -> f64) -> f64 {
        self.servers.iter().map(|it| measure(&it.process.0)).sum()
    }

    fn end_step(&mut self, title: &str) {
        let mut step = std::mem::replace(&mut self.step, Step::new());
        self.servers.iter_mut().for_each(|it| step.record(it));
        let ready = (step.ready_after).map(|it| format!("{:.1}", it.as_secs_f64()));
        println!(
            "{title:28}{:10.1}{:>10}{:10.1}{:10.0}{:18.1}{:18.1}",
            step.started.elapsed().as_secs_f64(),
            ready.unwrap_or_default(),
            step.longest_lock_ms,
            step.peak_mb,
            step.status_lag_ms,
            step.message_lag_ms
        );
        let max_mb = MAX_MB_PER_MILLION * self.players.div_ceil(MILLION) as f64;
        for (result, limit, unit) in [
            (step.peak_mb, max_mb, "MB of memory"),
            (step.longest_lock_ms, MAX_LOCK_MS, "ms with the lock"),
        ] {
            if result > limit {
                let message = format!("{title}: {result:.0} {unit}, and the limit is {limit}");
                self.exceeded_limits.push(message);
            }
        }
    }
}

impl Server {
    /// Starts a process, which replies once it is ready.
    fn start(players: u64, address: String, seeds: &[String]) -> Self {
        let mut command = subprocess("million");
        command.args(["--server", &players.to_string(), &address]);
        let mut process = Competitor::start(command.args(seeds)).expect("this executable runs");
        Self {
            address,
            replies: BufReader::new(process.0.stdout.take().expect("a pipe")),
            process,
            groups: Vec::new(),
        }
    }

    fn call(&mut self, command: &str) -> String {
        self.send(command);
        self.reply()
    }

    fn send(&mut self, command: &str) {
        let input = self.process.0.stdin.as_mut().expect("a pipe");
        writeln!(input, "{command}").expect("the server is running");
    }

    fn reply(&mut self) -> String {
        let line = (&mut self.replies).lines().next();
        line.and_then(Result::ok).expect("the server is running")
    }

    /// Returns the groups of its players.
    fn kill(self) -> Vec<u64> {
        self.groups
    }
}

impl Step {
    fn new() -> Self {
        Self {
            started: Instant::now(),
            ready_after: None,
            longest_lock_ms: 0.0,
            peak_mb: 0.0,
            status_lag_ms: 0.0,
            message_lag_ms: 0.0,
        }
    }

    fn record(&mut self, server: &mut Server) {
        for (worst, command) in [
            (&mut self.longest_lock_ms, "longest-lock"),
            (&mut self.status_lag_ms, "status-lag"),
            (&mut self.message_lag_ms, "message-lag"),
        ] {
            *worst = worst.max(server.call(command).parse().expect("a number"));
        }
        let peak_mb = process::peak_resident_mb(&server.process.0);
        self.peak_mb = self.peak_mb.max(peak_mb);
    }
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}
