//! Three nodes in primary mode, each on a machine of its own.

use std::ffi::OsString;

use rustix::process::Signal;

use super::proxy::Proxy;
use crate::namespaces::{KEY, Namespace, ip};
use crate::operations::voters::wait_for_voters;
use crate::process::{Node, Plan};

pub(super) const MACHINES: [usize; 3] = [0, 1, 2];
const NAMES: [&str; 3] = ["a", "b", "c"];

/// How the nodes are deployed. All other settings have their defaults.
pub(super) struct Setup {
    pub(super) program: OsString,
    pub(super) disks: Disks,
    pub(super) has_proxy: bool,
    pub(super) flags: &'static [&'static str],
}

#[derive(Clone, Copy)]
pub(super) enum Disks {
    None,
    /// Each node has its own `data_dir`.
    Separate,
    /// All have the same.
    Shared,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            program: env!("CARGO_BIN_EXE_headcount").into(),
            disks: Disks::None,
            has_proxy: false,
            flags: &[],
        }
    }
}

pub(super) struct Cluster<'a> {
    setup: Setup,
    pub(super) hosts: &'a [Namespace; 3],
    pub(super) proxy: Option<Proxy>,
    nodes: [Option<Node>; 3],
    data: tempfile::TempDir,
}

pub(super) fn node_address(machine: usize) -> String {
    format!("{}:7946", ip(machine))
}

impl<'a> Cluster<'a> {
    pub(super) fn start(setup: Setup, hosts: &'a [Namespace; 3], bridge: &Namespace) -> Self {
        let mut cluster = Self {
            proxy: setup.has_proxy.then(|| Proxy::start(bridge)),
            setup,
            hosts,
            nodes: [None, None, None],
            data: tempfile::tempdir().unwrap(),
        };
        cluster.start_stopped();
        cluster
    }

    pub(super) fn start_stopped(&mut self) {
        let mut stopped = MACHINES.to_vec();
        stopped.retain(|it| self.nodes[*it].is_none());
        for machine in stopped.iter().copied() {
            self.nodes[machine] = Some(self.spawn(machine));
        }
        for machine in stopped {
            self.node(machine).ready();
        }
    }

    fn spawn(&self, machine: usize) -> Node {
        let name = NAMES[machine];
        let seeds = match self.proxy {
            Some(_) => MACHINES.map(Proxy::address),
            None => MACHINES.map(node_address),
        };
        let mut command = self.hosts[machine].command("env");
        (command.args(["-u", "HEADCOUNT_0_1_3"])).arg(&self.setup.program);
        command.args(["node", "--name", name, "--listen", &node_address(machine)]);
        command.args(["--seeds", &seeds.join(",")]);
        if self.proxy.is_some() {
            command.args(["--advertise", &seeds[machine]]);
        }
        command.args(["--resp-mode", "primary", "--resp-listen", "127.0.0.1:6379"]);
        command.args(self.setup.flags).env("HEADCOUNT_KEYS", KEY);
        match self.setup.disks {
            Disks::None => &mut command,
            Disks::Separate => command.arg("--data-dir").arg(self.data.path().join(name)),
            Disks::Shared => command.arg("--data-dir").arg(self.data.path()),
        };
        Node::spawn(Plan::new(name), command)
    }

    pub(super) fn node(&mut self, machine: usize) -> &mut Node {
        self.nodes[machine].as_mut().unwrap()
    }

    pub(super) fn kill(&mut self, machines: &[usize]) {
        for machine in machines {
            self.node(*machine).signal(Signal::KILL);
        }
        for machine in machines {
            self.nodes[*machine] = None;
        }
    }

    pub(super) fn stop(&mut self, machine: usize) {
        self.node(machine).signal(Signal::TERM);
        assert!(self.node(machine).exit().success());
        self.nodes[machine] = None;
    }

    pub(super) fn leader(&mut self) -> Option<usize> {
        let lines = self.node(0).ask("MEMBERS");
        let line = lines.iter().find(|line| line.ends_with("  leader"))?;
        NAMES.iter().position(|name| line.starts_with(name))
    }

    /// Waits until all nodes vote again, unless the voters are fixed.
    pub(super) fn await_voters(&mut self) {
        if !self.setup.flags.contains(&"--voters") {
            self.nodes.iter_mut().flatten().for_each(wait_for_voters);
        }
    }

    /// Waits until each of these nodes has applied a new atomic write, and so every earlier one.
    pub(super) fn await_service(&mut self, machines: &[usize]) {
        let has_succeeded = |lines: &[String]| !lines[0].starts_with("(error)");
        for machine in machines {
            (self.node(*machine)).eventually("GETSET probe 1", "it serves", has_succeeded);
        }
    }
}
