//! `majority` on real processes: the histories of Redis clients are linearizable under kills, pauses,
//! partitions, flapping links and starvation. Only the simulated tests can also lose what a disk has
//! not synced.

use std::ffi::OsString;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use runtime_harness::linearizability::client::{self, Record};
use rustix::process::Signal;
use tokio_util::sync::CancellationToken;

use crate::namespaces::{KEY, Namespace, ip, machines};
use crate::process::{Node, Plan};

const NAMES: [&str; 3] = ["a", "b", "c"];
const FAULT_KINDS: usize = 11;
const FAULTS: usize = 4 * FAULT_KINDS;

/// A connection to the Redis port of a machine, through a process in its namespace.
struct Relay(Child);

impl Relay {
    fn connect(host: &Namespace) -> (Self, tokio::net::UnixStream) {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let script =
            "exec 3<>/dev/tcp/127.0.0.1/6379 || exit; { cat <&3; kill $$; } & exec cat >&3";
        let mut command = host.command("bash");
        command.args(["-c", script]).stderr(Stdio::null());
        command.stdin(OwnedFd::from(theirs.try_clone().unwrap()));
        let child = command.stdout(OwnedFd::from(theirs)).spawn().unwrap();
        ours.set_nonblocking(true).unwrap();
        (Self(child), ours.try_into().unwrap())
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs two clients on each machine.
#[tokio::main(flavor = "current_thread")]
async fn run_clients(hosts: &[Namespace], record: &Arc<Mutex<Record>>, stop: &CancellationToken) {
    let clients = hosts.iter().chain(hosts).map(async |host| {
        while !stop.is_cancelled() {
            let (_relay, stream) = Relay::connect(host);
            stop.run_until_cancelled(client::run(stream, record, 0))
                .await;
        }
    });
    futures::future::join_all(clients).await;
}

/// Three nodes with the settings that the manual recommends.
struct Cluster<'a> {
    program: OsString,
    hosts: &'a [Namespace; 3],
    nodes: [Option<Node>; 3],
    data: tempfile::TempDir,
}

impl Cluster<'_> {
    fn start_all(&mut self) {
        let seeds = [0, 1, 2].map(|index| format!("{}:7946", ip(index)));
        let stopped: Vec<usize> = (0..3).filter(|it| self.nodes[*it].is_none()).collect();
        for index in stopped.iter().copied() {
            let mut command = self.hosts[index].command("env");
            command.args(["-u", "HEADCOUNT_0_1_3"]).arg(&self.program);
            command.args(["node", "--name", NAMES[index], "--listen", &seeds[index]]);
            command.args(["--seeds", &seeds.join(","), "--voters", &NAMES.join(",")]);
            command.args(["--home-requires", "majority", "--resp-mode", "primary"]);
            command.args(["--resp-listen", "127.0.0.1:6379", "--data-dir"]);
            command.arg(self.data.path()).env("HEADCOUNT_KEYS", KEY);
            self.nodes[index] = Some(Node::spawn(Plan::new(NAMES[index]), command));
        }
        for index in stopped {
            self.node(index).ready();
        }
    }

    fn node(&mut self, index: usize) -> &mut Node {
        self.nodes[index].as_mut().unwrap()
    }

    fn kill(&mut self, indexes: &[usize]) {
        for index in indexes {
            self.node(*index).signal(Signal::KILL);
        }
        for index in indexes {
            self.nodes[*index] = None;
        }
    }

    fn leader(&mut self) -> Option<usize> {
        let lines = self.node(0).ask("MEMBERS");
        let line = lines.iter().find(|line| line.ends_with("  leader"))?;
        NAMES.iter().position(|name| line.starts_with(name))
    }

    fn block(&self, from: usize, to: usize, action: &str) {
        self.hosts[to].filter(&format!("ip saddr {} {action}", ip(from)));
    }

    fn flap(&self, index: usize, others: [usize; 2]) {
        for other in others {
            self.block(other, index, "drop");
        }
        sleep(Duration::from_millis(1500));
        self.hosts[index].run("nft flush ruleset");
        sleep(Duration::from_millis(1500));
    }

    fn starve(&mut self, index: usize) {
        self.node(index).pause();
        sleep(Duration::from_millis(450));
        self.node(index).signal(Signal::CONT);
        sleep(Duration::from_millis(20));
    }

    /// Applies a fault for some time, and repairs it.
    fn run_fault(&mut self, kind: usize, [first, second, third]: [usize; 3], span: Duration) {
        let blocked: &[(usize, usize)] = match kind {
            0 => &[
                (first, second),
                (second, first),
                (first, third),
                (third, first),
            ],
            1 => &[(first, second), (first, third)],
            2 => &[(second, first), (third, first)],
            3 => &[(first, second), (second, first)],
            _ => &[],
        };
        let action = ["drop", "reject"][span.as_millis() as usize % 2];
        for (from, to) in blocked {
            self.block(*from, *to, action);
        }
        match kind {
            4 => self.kill(&[first]),
            5 => self.kill(&[first, second, third]),
            6 | 7 => {
                self.node(first).pause();
                sleep(span);
                if kind == 7 {
                    self.kill(&[second, third]);
                }
                self.node(first).signal(Signal::CONT);
            }
            8 => {
                self.node(first).signal(Signal::TERM);
                assert!(self.node(first).exit().success());
                self.nodes[first] = None;
            }
            9 => (0..4).for_each(|_| self.flap(first, [second, third])),
            10 => (0..30).for_each(|_| self.starve(first)),
            _ => {}
        }
        sleep(span);
        for host in self.hosts {
            host.run("nft flush ruleset");
        }
        self.start_all();
    }
}

/// Returns the number of calls that have succeeded, or an anomaly.
fn run(program: OsString) -> Result<usize, String> {
    let (hosts, _bridge) = machines();
    let mut cluster = Cluster {
        program,
        hosts: &hosts,
        nodes: [None, None, None],
        data: tempfile::tempdir().unwrap(),
    };
    cluster.start_all();
    let (record, stop) = (
        Arc::new(Mutex::new(Record::default())),
        CancellationToken::new(),
    );
    record.lock().is_running = true;
    std::thread::scope(|scope| {
        let _stop_clients = stop.drop_guard_ref();
        scope.spawn(|| run_clients(&hosts, &record, &stop));
        let mut rng = SmallRng::seed_from_u64(1);
        for fault in 0..FAULTS {
            sleep(Duration::from_millis(rng.random_range(1000..3000)));
            let mut order = [0, 1, 2];
            order.shuffle(&mut rng);
            let leader = cluster.leader().filter(|_| fault % 2 == 0);
            order.sort_by_key(|index| Some(*index) != leader);
            let span = Duration::from_millis(rng.random_range(500..6000));
            cluster.run_fault(fault % FAULT_KINDS, order, span);
        }
        // The cluster must serve again.
        for index in 0..3 {
            let is_number = |lines: &[String]| lines[0].starts_with("(integer)");
            cluster
                .node(index)
                .eventually("SETNX last 1", "it serves", is_number);
        }
    });
    record.lock().check()
}

#[test]
#[ignore = "needs network namespaces, and takes seven minutes"]
fn kills_pauses_and_partitions_keep_one_order() {
    let calls = run(env!("CARGO_BIN_EXE_headcount").into()).unwrap_or_else(|why| panic!("{why}"));
    println!("{calls} calls under {FAULTS} faults are linearizable");
}

#[test]
#[ignore = "needs network namespaces, and HEADCOUNT_0_1_3, the CLI of that release"]
fn the_checker_finds_the_anomalies_of_release_0_1_3() {
    let anomaly = run(std::env::var_os("HEADCOUNT_0_1_3").unwrap()).unwrap_err();
    assert!(anomaly.starts_with("no order explains"), "{anomaly}");
    println!("{anomaly}");
}
