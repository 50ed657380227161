//! Actor failover across three processes. Each reruns this test executable and appends the actor's
//! ticks to one file.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use actix::{Actor, AsyncContext as _, Context};
use headcount::actors::{Calls, Here, Hosted};
use runtime_harness::nodes;
use rustix::process::Signal;

use crate::process::{Node, Plan, free_address};
use crate::wait::blocking_until;

/// If set, the test acts as a host. The value is its index, all addresses and the file, separated
/// by spaces.
const HOST_ENV: &str = "HOST_OF_A_CLOCK";

struct Clock {
    here: Here<Self>,
    ticks: u64,
}

impl Actor for Clock {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.run_interval(Duration::from_millis(20), |Self { here, ticks }, _| {
            *ticks += 1;
            let line = format!("{} {} {ticks}\n", here.epoch(), here.node());
            here.data::<File>()
                .unwrap()
                .write_all(line.as_bytes())
                .unwrap();
            here.save();
        });
    }
}

impl Hosted for Clock {
    type Saved = u64;
    type Event = ();

    fn calls(_: &mut Calls<Self>) {}

    fn begin(here: Here<Self>, saved: Option<u64>) -> Self {
        Self {
            here,
            ticks: saved.unwrap_or(0),
        }
    }

    fn save(&self) -> u64 {
        self.ticks
    }
}

#[tokio::main]
async fn run_host(args: &str) {
    let args: Vec<&str> = args.splitn(5, ' ').collect();
    let (name, addresses) = (args[0], &args[1..4]);
    let node = headcount::Node::builder(name).listen(addresses[name.parse::<usize>().unwrap()]);
    let node = node
        .seeds(addresses.iter().copied())
        .save_on_leave(false)
        .start()
        .await
        .unwrap();
    let clocks = node.actors::<Clock>("clock");
    let _hosting = clocks
        .host_with(File::options().append(true).open(args[4]).unwrap())
        .await
        .unwrap();
    clocks.create("only").await.unwrap();
    eprintln!("it hosts");
    // Blocks until the parent test closes standard input.
    std::io::stdin().lines().for_each(drop);
}

/// Waits for 100 more ticks. Returns the epoch, node and count of every tick so far.
fn wait_for_ticks(file: &Path) -> Vec<[usize; 3]> {
    let tick = |line: &str| {
        line.strip_suffix('\n')?
            .split(' ')
            .flat_map(str::parse)
            .collect::<Vec<_>>()
            .try_into()
            .ok()
    };
    let read = || {
        fs::read_to_string(file)
            .unwrap()
            .split_inclusive('\n')
            .filter_map(tick)
            .collect::<Vec<_>>()
    };
    let before = read().len();
    blocking_until("a process runs the actor", || read().len() >= before + 100);
    read()
}

#[test]
fn an_actor_outlives_sigstop_and_sigkill_and_ticks_in_one_place() {
    if let Ok(args) = std::env::var(HOST_ENV) {
        return run_host(&args);
    }
    let (file, addresses) = (
        tempfile::NamedTempFile::new().unwrap(),
        [(); 3].map(|()| free_address()).join(" "),
    );
    let hosts = ["0", "1", "2"].map(|name| {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["an_actor_outlives_sigstop", "--nocapture"]);
        command.env(
            HOST_ENV,
            format!("{name} {addresses} {}", file.path().display()),
        );
        Node::spawn(Plan::new(name), command)
    });
    for host in &hosts {
        host.logs("it hosts");
    }
    let active_host = || &hosts[wait_for_ticks(file.path()).last().unwrap()[1]];
    let first = active_host();
    first.pause();
    active_host();
    first.signal(Signal::CONT);
    active_host().signal(Signal::KILL);

    let ticks = wait_for_ticks(file.path());
    let runs: Vec<_> = ticks.chunk_by(|a, b| a[..2] == b[..2]).collect();
    // SIGSTOP may arrive in the middle of a tick, which the process finishes when it resumes.
    let late = runs
        .windows(2)
        .filter(|pair| pair[1][0][0] <= pair[0][0][0])
        .map(|pair| pair[1].len());
    assert!(late.sum::<usize>() <= 1, "{runs:?}");
    assert!(
        runs.len() >= 3 && runs[1..].iter().all(|run| run[0][2] > 1),
        "each resumes from a snapshot: {runs:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_into_a_new_cluster_resumes_actors_and_counts_no_award_twice() {
    let directory = tempfile::tempdir().unwrap();
    let (backup, ticks) = (
        directory.path().join("backup"),
        directory.path().join("ticks"),
    );
    let run = |tool: &str, node: &headcount::Node| {
        let mut command = crate::process::patient_program();
        let output = command
            .args([tool, "--seeds", &node.me().addr.to_string()])
            .arg(&backup)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    for name in ["0", "1"] {
        let node = nodes::start(nodes::builder(name)).await;
        if name == "1" {
            run("restore", &node);
        }
        let board = node.leaderboard("wins").await.unwrap();
        board.add("ann", "match-1", 5.0).await.unwrap();
        let clocks = node.actors::<Clock>("clock");
        let _hosting = clocks
            .host_with(File::create(&ticks).unwrap())
            .await
            .unwrap();
        if name == "0" {
            clocks.create("only").await.unwrap();
            wait_for_ticks(&ticks);
            run("backup", &node);
        } else {
            assert!(wait_for_ticks(&ticks)[0][2] > 1);
            assert_eq!(
                headcount::Presence::hget(&node.presence(), "wins", "ann")
                    .await
                    .unwrap()
                    .unwrap(),
                "5"
            );
        }
        node.leave().await;
    }
}
