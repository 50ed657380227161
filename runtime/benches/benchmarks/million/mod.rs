//! A million players on four processes, through a rolling restart, a scale-out and a crash.
//!
//! `cargo bench -p headcount --all-features -- million [PLAYERS]` needs Linux and 8 GB of memory.
//! This process is the load balancer: the players of a server that ends reconnect to its replacement.
//! It fails if a call fails or a count is wrong.

mod lock_probe;
mod player;
mod server;

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::ChildStdout;
use std::time::{Duration, Instant};

use self::player::GROUPS;
use crate::harness::competitor::Competitor;
use crate::harness::measure::{MILLION, subprocess};
use crate::harness::process;
use crate::ports::free_port;

const SERVERS: usize = 4;

/// How long the cost of the sessions that begin and end is measured.
const STEADY_WINDOW: Duration = Duration::from_secs(20);

struct Cluster {
    players: u64,
    seeds: Vec<String>,
    servers: Vec<Server>,
    step: Step,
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
}

pub(crate) fn run(args: &[String]) {
    if let [flag, players, address, seeds @ ..] = args
        && flag == "--server"
    {
        return server::run(players.parse().expect("a number"), address, seeds);
    }
    let players = (args.first()).map_or(MILLION, |it| it.parse().expect("a number of players"));
    println!(
        "{:28}{:>10}{:>10}{:>10}{:>10}",
        "", "time, s", "ready, s", "lock, ms", "peak, MB"
    );
    let mut cluster = Cluster::start(players);
    let empty_mb = cluster.sum(process::resident_mb);
    cluster.connect((0..GROUPS).collect());
    cluster.end_step("all players connect");

    let cpu_before = cluster.sum(process::cpu_micros);
    std::thread::sleep(STEADY_WINDOW);
    let cores = (cluster.sum(process::cpu_micros) - cpu_before) / STEADY_WINDOW.as_micros() as f64;
    let bytes = (cluster.sum(process::resident_mb) - empty_mb) * 1e6 / players as f64;
    cluster.end_step("sessions begin and end");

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
    println!("{:.2} cores on each node for sessions", cores / servers);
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
        }
    }

    fn join(&mut self, address: String) {
        let started = Instant::now();
        let mut server = Server::start(self.players, address, &self.seeds);
        server.reply();
        self.step.ready_after = Some(started.elapsed());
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
            "{title:28}{:10.1}{:>10}{:10.1}{:10.0}",
            step.started.elapsed().as_secs_f64(),
            ready.unwrap_or_default(),
            step.longest_lock_ms,
            step.peak_mb
        );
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
        }
    }

    fn record(&mut self, server: &mut Server) {
        let lock_ms = server.call("longest-lock").parse().expect("a number");
        self.longest_lock_ms = self.longest_lock_ms.max(lock_ms);
        let peak_mb = process::peak_resident_mb(&server.process.0);
        self.peak_mb = self.peak_mb.max(peak_mb);
    }
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}
