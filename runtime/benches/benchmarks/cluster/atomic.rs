//! The cost of an uncontended atomic command, in this build and in another one.
//!
//! `cargo bench -p headcount --all-features -- atomic OTHER [THIS]` takes the paths of `headcount`
//! executables. Each runs as three nodes on loopback. One Redis client sends one command at a time.
//! The clusters take short turns, so that both see the same load on the machine, and the median of
//! the turns is shown. Needs Linux.

#![allow(clippy::unwrap_used)] // a failure ends the benchmark

use std::io::{BufRead as _, BufReader};
use std::process::Command;
use std::time::Instant;

use crate::harness::competitor::Competitor;
use crate::harness::measure::median;
use crate::ports::free_port;
use crate::wire::Client;

const TURNS: usize = 41;
const COMMANDS_PER_TURN: usize = 500;

/// The command that prepares a key outside the measurement, and the atomic command. `#` stands for
/// the key's number.
const COMMANDS: [(&str, &str); 3] = [
    ("DEL lock:#", "SET lock:# v NX"),
    ("RPUSH jobs:# v", "LPOP jobs:#"),
    ("SET token:# v", "GETDEL token:#"),
];

struct Cluster {
    nodes: Vec<Competitor>,
    client: Client,
}

impl Cluster {
    fn start(program: &str) -> Self {
        let address = || format!("127.0.0.1:{}", free_port());
        let listens = [address(), address(), address()];
        let ports = [address(), address(), address()];
        let start = |n: usize| {
            let mut command = Command::new(program);
            command.args([
                "node",
                "--log",
                "error",
                "--name",
                &format!("n{n}"),
                "--listen",
                &listens[n],
            ]);
            command.args(["--seeds", &listens.join(","), "--cluster-size", "3"]);
            command.args(["--resp-mode", "local"]);
            Competitor::start(command.args(["--resp-listen", &ports[n]])).expect("the program runs")
        };
        let mut nodes: Vec<Competitor> = (0..listens.len()).map(start).collect();
        for node in &mut nodes {
            // A node prints its first line when it is ready.
            BufReader::new(node.0.stdout.as_mut().unwrap())
                .read_line(&mut String::new())
                .unwrap();
        }
        Self {
            nodes,
            client: Client::connect(ports[0].parse().unwrap()),
        }
    }

    /// Microseconds for which all threads of all nodes have run.
    fn processor_us(&self) -> f64 {
        let threads =
            |node: &Competitor| std::fs::read_dir(format!("/proc/{}/task", node.0.id())).unwrap();
        let threads = self.nodes.iter().flat_map(threads).flatten();
        let stats = threads
            .filter_map(|thread| std::fs::read_to_string(thread.path().join("schedstat")).ok());
        stats
            .filter_map(|stat| stat.split(' ').next()?.parse::<f64>().ok())
            .sum::<f64>()
            / 1e3
    }

    /// Sends a command for each key, and returns the median latency in microseconds.
    fn send(&mut self, command: &str) -> f64 {
        let latency = |key: usize| {
            let line = command.replace('#', &key.to_string());
            let start = Instant::now();
            let reply = self.client.call(&line);
            assert!(!reply.starts_with('-') && reply != "$-1", "{line}: {reply}");
            start.elapsed().as_secs_f64() * 1e6
        };
        median((0..COMMANDS_PER_TURN).map(latency).collect())
    }

    /// The processor time and the latency of a command, in microseconds.
    fn turn(&mut self, prepare: &str, command: &str) -> [f64; 2] {
        self.send(prepare);
        let before = self.processor_us();
        let latency = self.send(command);
        [
            (self.processor_us() - before) / COMMANDS_PER_TURN as f64,
            latency,
        ]
    }
}

pub(crate) fn run(args: &[String]) {
    let mut paths = args.iter().filter(|arg| !arg.starts_with('-')).cloned();
    let built = || env!("CARGO_BIN_EXE_headcount").to_owned();
    let programs = [
        paths.next().unwrap_or_else(built),
        paths.next().unwrap_or_else(built),
    ];
    println!("other: {}\nthis:  {}", programs[0], programs[1]);
    println!(
        "{:<28}{:>24}{:>24}",
        "", "processor time, us", "latency, us"
    );
    println!("{:<28}{}", "", "   other    this   ratio".repeat(2));
    let mut clusters = programs.each_ref().map(|program| Cluster::start(program));
    for (prepare, command) in COMMANDS {
        let turn = |_| {
            clusters
                .each_mut()
                .map(|cluster| cluster.turn(prepare, command))
        };
        let turns: Vec<[[f64; 2]; 2]> = (0..TURNS).map(turn).collect();
        print!("{command:<28}");
        for metric in 0..2 {
            let [other, this] =
                [0, 1].map(|build| median(turns.iter().map(|turn| turn[build][metric]).collect()));
            let ratio = median(
                turns
                    .iter()
                    .map(|[other, this]| this[metric] / other[metric])
                    .collect(),
            );
            print!("{other:>8.1}{this:>8.1}{ratio:>8.2}");
        }
        println!();
    }
}
