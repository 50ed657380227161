//! Machines for tests of network faults. Each is a network namespace, and they are connected to a
//! bridge in a further one. This needs user namespaces, `ip` and `nft`.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

/// The cluster key of the nodes on these machines.
pub(crate) const KEY: &str = "AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA=";

/// A network namespace, which lasts as long as a process that waits for its standard input.
pub(crate) struct Namespace {
    holder: Child,
    /// The options with which `nsenter` joins the holder.
    entry: &'static [&'static str],
}

/// The holder's script. Its line of output says that the namespace exists.
pub(crate) const HOLD: &str = "echo; read _";

impl Namespace {
    fn new(mut unshare: Command) -> Self {
        unshare.args(["--net", "sh", "-c", HOLD]);
        Self::held_by(unshare, &["--user", "--net", "--preserve-credentials"])
    }

    /// Starts a command that creates namespaces, and then runs [`HOLD`] in them.
    pub(crate) fn held_by(mut unshare: Command, entry: &'static [&'static str]) -> Self {
        unshare.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = unshare.spawn().unwrap();
        let mut output = BufReader::new(holder.stdout.take().unwrap());
        let read = output.read_line(&mut String::new()).unwrap();
        let namespace = Self { holder, entry };
        assert_eq!(read, 1, "no namespace was created");
        namespace
    }

    /// The process ID by which `ip` names the namespace.
    pub(crate) fn id(&self) -> u32 {
        self.holder.id()
    }

    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.id().to_string()]);
        command.args(self.entry).arg(program);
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
        let _ = self.holder.kill();
        let _ = self.holder.wait();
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
            host.id()
        ));
        let address = ip(index);
        host.run(&format!(
            "ip link set lo up; ip address add {address}/24 dev eth0; ip link set eth0 up"
        ));
        host
    });
    (hosts, bridge)
}

#[cfg(all(feature = "http", feature = "resp"))]
pub(crate) fn shell(script: &str) {
    assert!(
        Command::new("sh")
            .args(["-ec", script])
            .status()
            .unwrap()
            .success(),
        "{script}"
    );
}

/// Runs the current test again in network and mount namespaces of its own, where it calls `test`.
#[cfg(all(feature = "http", feature = "resp"))]
pub(crate) fn in_namespaces(test: impl FnOnce()) {
    const MARKER: &str = "IS_IN_NAMESPACES";
    if std::env::var_os(MARKER).is_some() {
        shell("ip link set lo up");
        return test();
    }
    let mut command = Command::new("unshare");
    command
        .args(["--map-root-user", "--net", "--mount"])
        .arg(std::env::current_exe().unwrap());
    command.args([
        "--ignored",
        "--exact",
        std::thread::current().name().unwrap(),
    ]);
    let output = String::from_utf8(command.env(MARKER, "1").output().unwrap().stdout).unwrap();
    assert!(output.contains("ok. 1 passed"), "{output}");
}
