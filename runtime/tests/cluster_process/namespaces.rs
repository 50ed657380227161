//! Machines for tests of network faults. Each is a network namespace, and they are connected to a
//! bridge in a further one. This needs user namespaces, `ip` and `nft`.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

/// The cluster key of the nodes on these machines.
pub(crate) const KEY: &str = "AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA=";

/// A network namespace, which lasts as long as a process that waits for its standard input.
pub(crate) struct Namespace(Child);

impl Namespace {
    fn new(mut unshare: Command) -> Self {
        unshare.args(["--net", "sh", "-c", "echo; read _"]);
        unshare.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = unshare.spawn().unwrap();
        let mut output = BufReader::new(child.stdout.take().unwrap());
        let read = output.read_line(&mut String::new()).unwrap();
        let namespace = Self(child);
        assert_eq!(read, 1, "no namespace was created");
        namespace
    }

    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.0.id().to_string(), "--user", "--net"]);
        command.args(["--preserve-credentials", program]);
        command
    }

    pub(crate) fn run(&self, script: &str) {
        let status = self.command("sh").args(["-ec", script]).status().unwrap();
        assert!(status.success(), "{script}");
    }

    /// Adds a rule for incoming packets.
    pub(crate) fn filter(&self, rule: &str) {
        self.run(&format!(
            "nft 'table ip filter {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}'"
        ));
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The address of a machine.
pub(crate) fn ip(index: usize) -> String {
    format!("192.0.2.{}", index + 1)
}

/// Creates three machines, and the namespace of their bridge.
pub(crate) fn machines() -> ([Namespace; 3], Namespace) {
    let mut unshare = Command::new("unshare");
    unshare.arg("--map-root-user");
    let bridge = Namespace::new(unshare);
    bridge.run("ip link add name switch up type bridge");
    let hosts = [0, 1, 2].map(|index| {
        let host = Namespace::new(bridge.command("unshare"));
        bridge.run(&format!(
            "ip link add name port{index} master switch up type veth peer name eth0 netns {}",
            host.0.id()
        ));
        let address = ip(index);
        host.run(&format!(
            "ip link set lo up; ip address add {address}/24 dev eth0; ip link set eth0 up"
        ));
        host
    });
    (hosts, bridge)
}
