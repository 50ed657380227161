//! Three machines, each a directory with a `node.toml`, on which the manual's commands are run.

use std::fs;
use std::process::{Command, Output, Stdio};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::operations::upgrade::built;
use crate::operations::voters::{assert_next_ticket, wait_for_voters};
use crate::process::{Node, Plan, free_address, program};
use crate::wait::{blocking_poll, blocking_until};
use crate::wire::Client;

const MANUAL: &str = include_str!("../../../../../docs/guides/operate/upgrading.md");

/// The manual's names for the two CLIs.
pub(super) const OLD: &str = "headcount-0.1";
pub(super) const NEW: &str = "headcount";

/// In 0.1.9 this means `any`, and now `majority`.
pub(super) const DEFAULT: &str = "";
pub(super) const ANY: &str = "home_requires = 'any'";
pub(super) const MAJORITY: &str =
    "home_requires = 'majority'\nvoters = ['a', 'b', 'c']\ncluster_size = 3";
pub(super) const AUTOMATIC_VOTERS: &str = "home_requires = 'majority'";
pub(super) const DATA_DIR: &str = "data_dir = 'data'";

/// A busy machine must not look like a fault.
const TIMERS: &str = "detection_time = '20s'\njoin_timeout = '1m'\nlimits.home_wait = '1m'";

/// A write of each type, and the command that reads it.
const DATA: [(&str, &str); 9] = [
    ("SET string v", "GET string"),
    ("INCRBY counter 7", "GET counter"),
    ("HSET hash f v", "HGETALL hash"),
    ("RPUSH list a b a", "LRANGE list 0 -1"),
    ("SADD set m", "SMEMBERS set"),
    ("ZADD sorted 1.5 m", "ZRANGE sorted 0 -1 WITHSCORES"),
    ("XADD stream * f v", "XRANGE stream - +"),
    ("SET lock alice NX", "GET lock"),
    ("PEXPIREAT lock 9000000000123", "PEXPIRETIME lock"),
];

pub(super) struct Machine {
    pub(super) plan: Plan,
    pub(super) directory: TempDir,
    redis: String,
    node: Option<Node>,
}

impl Machine {
    pub(super) fn new(name: &str) -> Self {
        Self {
            plan: Plan::new(name),
            directory: tempfile::tempdir().unwrap(),
            redis: free_address(),
            node: None,
        }
    }

    pub(super) fn configure(&self, seeds: &[String], settings: &[&str]) {
        let (name, listen, redis) = (&self.plan.name, &self.plan.address, &self.redis);
        let settings = settings.join("\n");
        let text = format!(
            "name = '{name}'\nlisten = '{listen}'\nresp.listen = '{redis}'\nseeds = {seeds:?}\n\
             {TIMERS}\n{settings}"
        );
        fs::write(self.directory.path().join("node.toml"), text).unwrap();
    }

    fn command(&self, line: &str) -> Command {
        let line = line.replace("127.0.0.1:7946", &self.plan.address);
        let mut words = line.split_whitespace();
        let mut command = match words.next().unwrap() {
            NEW => program(),
            OLD => Command::new(built("HEADCOUNT_0_1_9")),
            other => Command::new(other),
        };
        if line.starts_with(OLD) {
            command.env_clear();
        }
        command.args(words).current_dir(&self.directory);
        command
    }

    pub(super) fn node_command(&self, cli: &str) -> Command {
        self.command(&format!("{cli} node --config node.toml"))
    }

    pub(super) fn run(&self, line: &str) -> Output {
        self.command(line).stdin(Stdio::null()).output().unwrap()
    }

    pub(super) fn spawn(&mut self, cli: &str) -> &mut Node {
        let node = Node::spawn(self.plan.clone(), self.node_command(cli));
        self.node.insert(node)
    }

    pub(super) fn node(&mut self) -> &mut Node {
        self.node.as_mut().unwrap()
    }

    pub(super) fn stop(&mut self) {
        self.node().signal(Signal::TERM);
        assert!(self.node().exit().success());
    }

    pub(super) fn kill(&mut self) {
        self.node = None;
    }

    pub(super) fn call(&self, command: &str) -> String {
        Client::connect(self.redis.parse().unwrap()).call(command)
    }
}

pub(super) struct Machines {
    pub(super) all: [Machine; 3],
    has_voters: bool,
    /// The replies to the reads of [`DATA`].
    data: Vec<String>,
    /// The last result of an atomic counter.
    pub(super) ticket: u64,
}

impl Machines {
    /// A running cluster of 0.1.9 with data, in which every node is a seed.
    pub(super) fn old_cluster(settings: &[&str]) -> Self {
        Self::old_cluster_with(settings, |_, addresses| addresses)
    }

    /// The same, where `seeds` chooses each node's seeds among all addresses.
    pub(super) fn old_cluster_with(
        settings: &[&str],
        seeds: impl Fn(usize, &[String]) -> &[String],
    ) -> Self {
        let mut machines = Self {
            all: ["a", "b", "c"].map(Machine::new),
            has_voters: settings.contains(&MAJORITY) || settings.contains(&AUTOMATIC_VOTERS),
            data: Vec::new(),
            ticket: 0,
        };
        let addresses = machines.addresses();
        for (index, machine) in machines.all.iter_mut().enumerate() {
            machine.configure(seeds(index, &addresses), settings);
            machine.spawn(OLD);
        }
        machines.await_ready();
        let first = &machines.all[0];
        for (write, _) in DATA {
            let reply = first.call(write);
            assert!(!reply.starts_with('-'), "{write}: {reply}");
        }
        machines.data = DATA.iter().map(|(_, read)| first.call(read)).collect();
        machines.assert_whole(&[0, 1, 2]);
        machines
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.all.iter().map(|it| it.plan.address.clone()).collect()
    }

    pub(super) fn await_ready(&mut self) {
        for machine in &mut self.all {
            machine.node().ready();
        }
        self.await_members();
    }

    /// Waits until every node is linked with the other two, and all three vote if the old
    /// cluster had voters.
    pub(super) fn await_members(&mut self) {
        for machine in &mut self.all {
            machine
                .node()
                .eventually("MEMBERS", "all are linked", |lines| {
                    lines.iter().filter(|it| it.contains(" linked ")).count() == 2
                });
            if self.has_voters {
                wait_for_voters(machine.node());
            }
        }
    }

    /// Asserts that these nodes have all data, keep the lock, and continue the atomic counter.
    pub(super) fn assert_whole(&mut self, indices: &[usize]) {
        for index in indices {
            let machine = &mut self.all[*index];
            for ((_, read), expected) in DATA.iter().zip(&self.data) {
                blocking_until(&format!("{read} returns {expected}"), || {
                    machine.call(read) == *expected
                });
            }
            assert_eq!(machine.call("SET lock bob NX"), "$-1");
            assert_next_ticket(machine.node(), &mut self.ticket);
        }
    }

    /// Runs the commands that the manual prints under a heading.
    pub(super) fn follow(&mut self, heading: &str) {
        let (_, section) = MANUAL.split_once(&format!("### {heading}\n")).unwrap();
        let block = section.split("```").nth(1).unwrap();
        for line in block.lines().skip(1) {
            let (command, comment) = line.split_once("# ").unwrap_or((line, ""));
            match (command.trim(), comment) {
                ("", "Send SIGTERM to every node, and wait until all have exited.") => {
                    self.shut_down();
                }
                (command, "on every machine") => self.run_everywhere(command),
                (command, "") => self.run_on_first(command),
                _ => panic!("cannot follow {line:?}"),
            }
        }
    }

    pub(super) fn shut_down(&mut self) {
        for machine in &mut self.all {
            machine.node().signal(Signal::TERM);
        }
        for machine in &mut self.all {
            assert!(machine.node().exit().success());
        }
    }

    fn run_everywhere(&mut self, command: &str) {
        if let Some(cli) = command.strip_suffix(" node --config node.toml") {
            for machine in &mut self.all {
                machine.spawn(cli);
            }
            return self.await_ready();
        }
        for machine in &self.all {
            assert_succeeded(command, &machine.run(command));
        }
    }

    fn run_on_first(&self, command: &str) {
        let mut output = self.all[0].run(command);
        // A cluster that has just started may need a moment to be healthy.
        if command.contains(" doctor ") {
            let _ = blocking_poll(|| {
                output = self.all[0].run(command);
                output.status.success()
            });
        }
        assert_succeeded(command, &output);
    }

    /// The settings of a further node without `data_dir`.
    pub(super) fn guest_settings(&self, mode: &str) -> String {
        let (listen, seeds) = (free_address(), self.addresses());
        format!("listen = '{listen}'\nseeds = {seeds:?}\n{TIMERS}\n{mode}")
    }
}

pub(super) fn text_of(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

fn assert_succeeded(command: &str, output: &Output) {
    assert!(output.status.success(), "{command}: {}", text_of(output));
}
