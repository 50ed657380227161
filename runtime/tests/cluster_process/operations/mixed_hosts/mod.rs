//! Processes of the previous build and of this one host actors together. There are five, so that they
//! use standby nodes.

mod host;

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use self::host::{AWAITS_SAVES_ENV, HOST_ENV};
use super::upgrade::built;
use crate::process::{Node, Plan, free_address};
use crate::wait::blocking_until;

/// A crash may lose the periodic snapshots of this period.
const SNAPSHOT_LAG: Duration = Duration::from_secs(3);

/// A process that runs [`host`].
pub(super) struct Host(Node);

impl Host {
    /// The program of this build, which is the running test.
    pub(super) fn current_program() -> PathBuf {
        std::env::current_exe().unwrap()
    }

    pub(super) fn start(program: PathBuf, name: &str, settings: &str) -> Self {
        Self::start_with(Command::new(program), name, settings)
    }

    fn start_with(mut command: Command, name: &str, settings: &str) -> Self {
        command.args(["mixed_hosts::no_count_is_lost", "--ignored", "--nocapture"]);
        command.env(HOST_ENV, format!("name = '{name}'\n{settings}"));
        let node = Node::spawn(Plan::new(name), command);
        node.logs("it hosts");
        Self(node)
    }

    /// Adds one to all counters, which must then have this total. Returns their epochs.
    pub(super) fn count_to(&mut self, total: u64) -> RangeInclusive<u64> {
        let node = &mut self.0;
        let replies = node.log_lines("totals").len();
        node.send("1\n");
        blocking_until("it replies", || node.log_lines("totals").len() > replies);
        let reply = &node.log_lines("totals")[replies];
        assert!(reply.ends_with(&format!("{{{total}}}")), "{reply}");
        let epochs = &node.log_lines("epochs: ")[replies];
        let mut epochs = epochs.rsplit(' ').map(|it| it.parse().unwrap());
        let highest = epochs.next().unwrap();
        epochs.next().unwrap()..=highest
    }

    pub(super) fn leave(&mut self) {
        self.0.close_stdin();
        assert!(self.0.exit().success());
    }
}

#[derive(Clone, Copy)]
enum Build {
    Previous,
    Current,
}

struct Hosts {
    awaits_saves: bool,
    addresses: [String; 5],
    nodes: Vec<Host>,
    total: u64,
}

impl Hosts {
    /// Starts hosts of the previous build, and upgrades them one by one.
    fn upgraded(awaits_saves: bool) -> Self {
        let mut hosts = Self {
            awaits_saves,
            addresses: [(); 5].map(|()| free_address()),
            nodes: Vec::new(),
            total: 0,
        };
        hosts.nodes = (0..5).map(|it| hosts.start(it, Build::Previous)).collect();
        for index in 0..5 {
            hosts.count_through(index);
            hosts.replace(index, Build::Current);
        }
        hosts
    }

    fn start(&self, index: usize, build: Build) -> Host {
        let program = match build {
            Build::Previous => built("HEADCOUNT_PREVIOUS_HOST"),
            Build::Current => Host::current_program(),
        };
        let seeds = &self.addresses;
        let listen = &seeds[index];
        let settings = format!("listen = '{listen}'\nseeds = {seeds:?}");
        let mut command = Command::new(program);
        command.envs(self.awaits_saves.then_some((AWAITS_SAVES_ENV, "1")));
        Host::start_with(command, &format!("n{index}"), &settings)
    }

    fn count_through(&mut self, index: usize) {
        self.total += 1;
        self.nodes[index].count_to(self.total);
    }

    fn replace(&mut self, index: usize, build: Build) {
        self.nodes[index].leave();
        self.nodes[index] = self.start(index, build);
    }

    fn crash(&mut self, index: usize, successor: Build) {
        self.nodes.remove(index).0.kill();
        self.nodes.insert(index, self.start(index, successor));
    }
}

#[test]
#[ignore = "needs HEADCOUNT_PREVIOUS_HOST, host.rs in the previous build"]
fn no_count_is_lost_in_an_upgrade_two_crashes_and_a_downgrade() {
    if std::env::var_os(HOST_ENV).is_some() {
        return host::main();
    }
    let mut hosts = Hosts::upgraded(false);
    for (index, successor) in [(4, Build::Previous), (3, Build::Current)] {
        hosts.count_through(0);
        std::thread::sleep(SNAPSHOT_LAG);
        hosts.crash(index, successor);
    }
    for index in 0..4 {
        hosts.replace(index, Build::Previous);
        hosts.count_through(4);
    }
}

#[test]
#[ignore = "needs HEADCOUNT_PREVIOUS_HOST, host.rs in the previous build"]
fn no_awaited_save_is_lost_in_an_upgrade_and_a_crash() {
    let mut hosts = Hosts::upgraded(true);
    hosts.count_through(0);
    hosts.crash(4, Build::Previous);
    hosts.count_through(4);
}
