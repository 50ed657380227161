//! The servers of one store as child processes, with their Valkey if they have one.

use std::io::{BufRead as _, BufReader, Write as _};
use std::num::ParseFloatError;
use std::process::{Child, ChildStdout};
use std::str::FromStr;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;

use super::SERVER_FLAG;
use super::protocol::{
    BUCKETS_PER_DOUBLING, Command, Operation, Report, Settings, StoreKind, Weights,
};
use crate::harness::competitor::Competitor;
use crate::harness::measure::subprocess;
use crate::harness::process;
use crate::harness::servers::Server;
use crate::ports::free_port;

/// A round has ended when no notice has arrived for this long.
const SETTLE_INTERVAL: Duration = Duration::from_millis(25);
const MAX_SETTLE_CHECKS: usize = 400;
/// The operations in progress at saturation, on all servers together.
const CONCURRENCY: usize = 384;
const CONCURRENT_LOGINS: usize = 8;

pub(super) struct Fleet {
    pub(super) store: StoreKind,
    pub(super) servers: Vec<Worker>,
    valkey: Option<Server>,
    players: usize,
}

pub(super) struct Worker {
    process: Competitor,
    answers: BufReader<ChildStdout>,
}

#[derive(Clone, Copy)]
pub(super) enum Rate {
    /// Operations a second, whether or not the earlier ones have ended.
    Fixed(f64),
    /// A fixed number of operations in progress.
    Most,
}

/// The results of a round. Times are processor time in microseconds, and like counts are for one operation.
#[derive(Clone, Copy)]
pub(super) struct Round {
    pub(super) rate: f64,
    pub(super) cpu: f64,
    pub(super) application: f64,
    /// The thread that more servers do not relieve: Valkey's, or else the busiest node's.
    pub(super) ceiling: f64,
    /// That of the slowest kind of operation.
    pub(super) p99_ms: f64,
    pub(super) notices: f64,
    pub(super) wake_ups: f64,
    pub(super) packets: f64,
    /// In the whole round.
    pub(super) failures: f64,
}

/// What a process has used so far.
#[derive(Clone, Copy)]
struct Usage {
    all_threads: f64,
    main_thread: f64,
    wake_ups: f64,
}

impl Fleet {
    pub(super) fn start(
        store: StoreKind,
        servers: usize,
        players: usize,
        keeps_notices: bool,
    ) -> Self {
        let valkey = (store != StoreKind::Cluster).then(|| {
            Server::valkey_with(&["--client-output-buffer-limit", "pubsub 0 0 0"])
                .unwrap_or_else(|error| panic!("{error}"))
        });
        let valkey_port = valkey.as_ref().map(|it| it.ports[0]);
        let addresses: Vec<_> = (0..servers)
            .map(|_| format!("127.0.0.1:{}", free_port()))
            .collect();
        let players_per_server = players / servers;
        let start = |index| {
            let settings = Settings {
                store,
                index,
                servers,
                valkey_port,
                players_per_server,
                keeps_notices,
            };
            Worker::start(&settings, &addresses)
        };
        let mut workers: Vec<Worker> = (0..servers).map(start).collect();
        workers.iter_mut().for_each(Worker::answer::<()>);
        Self {
            store,
            servers: workers,
            valkey,
            players: players_per_server * servers,
        }
    }

    pub(super) fn ask_all<T: DeserializeOwned>(&mut self, command: &Command) -> Vec<T> {
        self.servers.iter_mut().for_each(|it| it.send(command));
        self.servers.iter_mut().map(Worker::answer).collect()
    }

    pub(super) fn fill(&mut self) {
        self.ask_all::<()>(&Command::Fill {
            concurrency: CONCURRENT_LOGINS,
        });
        self.settle();
    }

    /// Returns when the last notice was seen.
    pub(super) fn settle(&mut self) -> Instant {
        let (mut notices, mut seen_at) = (self.ask_all::<u64>(&Command::Progress), Instant::now());
        for _ in 0..MAX_SETTLE_CHECKS {
            std::thread::sleep(SETTLE_INTERVAL);
            let current = self.ask_all(&Command::Progress);
            if current == notices {
                return seen_at;
            }
            (notices, seen_at) = (current, Instant::now());
        }
        panic!("{:?} keeps sending notices", self.store);
    }

    pub(super) fn measure(&mut self, weights: &Weights, rate: Rate, seconds: f64) -> Round {
        let (servers, weights) = (self.servers.len(), weights.clone());
        let command = match rate {
            Rate::Fixed(rate) => Command::Play {
                weights,
                rate: rate / servers as f64,
                seconds,
            },
            Rate::Most => Command::Saturate {
                weights,
                concurrency: CONCURRENCY.div_ceil(servers),
                seconds,
            },
        };
        self.ask_all::<Report>(&Command::Report);
        let before: Vec<Usage> = self.processes().map(Usage::of).collect();
        let (packets, started_at) = (process::loopback_packets(), Instant::now());
        self.ask_all::<()>(&command);
        let elapsed = self.settle() - started_at;
        let usages = self
            .processes()
            .zip(before)
            .map(|(it, before)| Usage::of(it).since(before));
        let usages: Vec<Usage> = usages.collect();
        let packets = process::loopback_packets() - packets;
        let reports: Vec<Report> = self.ask_all(&Command::Report);
        if let Some(failure) = reports.iter().find_map(|it| it.last_failure.as_ref()) {
            eprintln!("{:?}: {failure}", self.store);
        }
        let total = |count: fn(&Report) -> u64| reports.iter().map(count).sum::<u64>() as f64;
        let operations = total(|it| it.operations);
        let (of_servers, of_valkey) = usages.split_at(servers);
        let nodes = of_servers.iter().map(|it| it.all_threads - it.main_thread);
        let ceiling =
            (of_valkey.first()).map_or_else(|| nodes.fold(0.0, f64::max), |it| it.main_thread);
        let kinds = reports.iter().flat_map(|it| it.latencies.keys());
        Round {
            rate: operations / elapsed.as_secs_f64(),
            cpu: usages.iter().map(|it| it.all_threads).sum::<f64>() / operations,
            application: of_servers.iter().map(|it| it.main_thread).sum::<f64>() / operations,
            ceiling: ceiling / operations,
            p99_ms: kinds.map(|it| p99_ms(&reports, *it)).fold(0.0, f64::max),
            notices: total(|it| it.notices) / operations,
            wake_ups: usages.iter().map(|it| it.wake_ups).sum::<f64>() / operations,
            packets: packets / operations,
            failures: total(|it| it.failures),
        }
    }

    /// Beyond the machine's capacity, a lease of the rival can expire, and its counts are then wrong.
    pub(super) fn print_summary(&mut self) {
        let counts = self.ask_all::<usize>(&Command::Online);
        let verdict = if counts.iter().all(|it| *it == self.players) {
            "all servers count all players".to_owned()
        } else {
            format!("WRONG counts: {counts:?}")
        };
        let resident: f64 = self.processes().map(process::resident_mb).sum();
        println!("{:?}: {resident:.0} MB resident; {verdict}", self.store);
    }

    /// The servers, and then Valkey.
    fn processes(&self) -> impl Iterator<Item = &Child> {
        let valkey = self.valkey.iter().flat_map(|it| &it.processes);
        (self.servers.iter().map(|it| &it.process).chain(valkey)).map(|it| &it.0)
    }
}

fn p99_ms(reports: &[Report], operation: Operation) -> f64 {
    let histograms = || reports.iter().filter_map(|it| it.latencies.get(&operation));
    let mut remaining = f64::from(histograms().flatten().sum::<u32>()) * 0.99;
    let mut bucket = 0;
    loop {
        remaining -= f64::from(histograms().filter_map(|it| it.get(bucket)).sum::<u32>());
        if remaining <= 0.0 {
            return ((bucket as f64 + 0.5) / BUCKETS_PER_DOUBLING).exp2() / 1e3;
        }
        bucket += 1;
    }
}

impl Worker {
    /// It answers once when it is ready.
    fn start(settings: &Settings, addresses: &[String]) -> Self {
        let mut command = subprocess("capacity");
        let json = serde_json::to_string(settings).expect("settings are JSON");
        command.args([SERVER_FLAG, &json]);
        command.env("HEADCOUNT_NAME", format!("server-{}", settings.index));
        match settings.valkey_port {
            Some(port) => command.env("HEADCOUNT_BACKEND", format!("redis://127.0.0.1:{port}")),
            None => command
                .env("HEADCOUNT_LISTEN", &addresses[settings.index])
                .env("HEADCOUNT_SEEDS", addresses.join(",")),
        };
        let mut process =
            Competitor::start(&mut command).expect("this executable can be run again");
        let answers = BufReader::new(process.0.stdout.take().expect("a pipe"));
        Self { process, answers }
    }

    pub(super) fn execute(&mut self, command: &Command) {
        self.send(command);
        self.answer::<()>();
    }

    fn send(&mut self, command: &Command) {
        let line = serde_json::to_string(command).expect("commands are JSON") + "\n";
        let input = self.process.0.stdin.as_mut().expect("a pipe");
        input.write_all(line.as_bytes()).expect("the server runs");
    }

    fn answer<T: DeserializeOwned>(&mut self) -> T {
        let mut line = String::new();
        self.answers.read_line(&mut line).expect("a line");
        serde_json::from_str(&line).expect("the server answers")
    }
}

impl Usage {
    fn of(child: &Child) -> Self {
        Self {
            main_thread: process::main_thread_micros(child),
            all_threads: process::cpu_micros(child),
            wake_ups: process::wake_ups(child),
        }
    }

    fn since(self, before: Self) -> Self {
        Self {
            all_threads: self.all_threads - before.all_threads,
            main_thread: self.main_thread - before.main_thread,
            wake_ups: self.wake_ups - before.wake_ups,
        }
    }
}

impl FromStr for Rate {
    type Err = ParseFloatError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "most" => Ok(Self::Most),
            number => number.parse().map(Self::Fixed),
        }
    }
}
