//! A network of hosts that resemble containers: each has its own address, host name and root
//! directory, with the CLI at `/usr/local/bin/headcount`.
//!
//! The test runs in the namespace of their bridge, which has no route to any other network. It can
//! therefore connect to each host, and the hosts can have the addresses that the manual prints.

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use super::discovery::{BALANCER, DNS_SERVER, Discovery};
use crate::monitoring::http::get;
use crate::namespaces::{HOLD, Namespace, in_namespaces, shell};
use crate::process::{Node, Plan};
use crate::wait::blocking_poll;

/// The pause between probes starts at this, and doubles up to the next. A probe that starts a
/// process is expensive, and repeating it quickly would slow the nodes that it waits for.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_millis(800);

pub(super) struct Network {
    pub(super) discovery: Discovery,
    volumes: tempfile::TempDir,
}

/// A file or directory of the test, and its path on a host.
pub(super) type Mount = (PathBuf, String);

pub(super) fn with_network(test: impl FnOnce(&Network)) {
    in_namespaces(|| {
        shell(&format!(
            "ip link add name switch address 02:00:00:00:00:00 up type bridge
             ip address add {DNS_SERVER}/24 dev switch
             ip address add {BALANCER}/24 dev switch"
        ));
        test(&Network {
            discovery: Discovery::start(),
            volumes: tempfile::tempdir().unwrap(),
        });
    });
}

impl Network {
    /// A directory that outlasts the hosts. It is created at its first use.
    pub(super) fn volume(&self, name: &str) -> PathBuf {
        let path = self.volumes.path().join(name);
        fs::create_dir_all(&path).unwrap();
        path
    }

    /// Creates the host `10.0.0.{number}`. Discovery does not know it yet.
    pub(super) fn host(&self, name: &str, number: u8, mounts: &[Mount]) -> Host {
        let root = tempfile::tempdir().unwrap();
        let ip = Ipv4Addr::new(10, 0, 0, number);
        // These mounts exist only in the host's namespace, so the test sees and deletes empty directories.
        let mut script = vec![format!(
            "cd '{root}'; mount --bind . .; cd '{root}'
             for it in bin dev lib lib64 proc sbin usr; do
                 if [ -e /$it ]; then mkdir $it; mount --rbind /$it $it; fi
             done
             mount -t tmpfs none usr/local
             mkdir etc
             echo 'nameserver {DNS_SERVER}' >etc/resolv.conf
             echo 'hosts: files dns' >etc/nsswitch.conf
             printf '127.0.0.1 localhost\\n{ip} {name}\\n' >etc/hosts
             hostname {name}",
            root = root.path().display()
        )];
        let program = (
            env!("CARGO_BIN_EXE_headcount").into(),
            "/usr/local/bin/headcount".to_owned(),
        );
        for (source, target) in mounts.iter().chain([&program]) {
            let create = if source.is_dir() { "mkdir" } else { "touch" };
            let parent = Path::new(target).parent().unwrap().display();
            let source = source.display();
            script.push(format!(
                "mkdir -p .{parent}; {create} .{target}; mount --bind '{source}' .{target}"
            ));
        }
        script.push(format!("exec chroot . sh -c '{HOLD}'"));
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "--mount", "--uts", "sh", "-ec", &script.join("\n")]);
        let namespace =
            Namespace::held_by(unshare, &["--net", "--mount", "--uts", "--root", "--wd"]);
        // A later host with this address has the same MAC address, so ARP caches stay valid.
        shell(&format!(
            "ip link add name port{number} master switch up type veth \
             peer name eth0 address 02:00:00:00:00:{number:02x} netns {}",
            namespace.id()
        ));
        namespace.run(&format!(
            "ip link set lo up; ip address add {ip}/24 dev eth0; ip link set eth0 up"
        ));
        Host {
            name: name.to_owned(),
            ip,
            variables: Vec::new(),
            namespace,
            discovery: self.discovery.clone(),
            root,
        }
    }
}

pub(super) struct Host {
    pub(super) name: String,
    pub(super) ip: Ipv4Addr,
    /// The environment of all its processes.
    pub(super) variables: Vec<(String, String)>,
    namespace: Namespace,
    discovery: Discovery,
    root: tempfile::TempDir,
}

impl Host {
    /// The test's path to a file of the host that is not on a volume.
    pub(super) fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(path.trim_start_matches('/'))
    }

    pub(super) fn make_root_read_only(&self) {
        self.namespace.run("mount -o remount,bind,ro /");
    }

    /// Starts a node, without waiting for it.
    pub(super) fn spawn(&self, words: &[impl AsRef<str>]) -> Node {
        Node::spawn(Plan::new(&self.name), self.command(words))
    }

    /// Runs a command, as `docker exec` does. Returns whether it succeeded, and all its output.
    pub(super) fn execute(&self, words: &[impl AsRef<str>]) -> (bool, String) {
        let output = self.command(words).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.success(), text)
    }

    /// Repeats a command until it succeeds, and returns its output.
    #[track_caller]
    pub(super) fn until_succeeds(&self, words: &[impl AsRef<str>]) -> String {
        let mut last = (false, String::new());
        let has_succeeded = probe_until(|| {
            last = self.execute(words);
            last.0
        });
        assert!(has_succeeded, "{}: {}", self.name, last.1);
        last.1
    }

    /// The status and body of an HTTP response, if the port is open.
    pub(super) fn get(&self, port: u16, path: &str, header: &str) -> Option<(u16, String)> {
        TcpStream::connect((self.ip, port)).ok()?;
        Some(get(&format!("{}:{port}", self.ip), path, header))
    }

    fn command(&self, words: &[impl AsRef<str>]) -> Command {
        let mut command = self.namespace.command(words[0].as_ref());
        command.args(words[1..].iter().map(AsRef::as_ref));
        command.env_clear().envs(self.variables.clone());
        command.env("PATH", "/usr/local/bin:/usr/bin:/bin");
        command
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.discovery.deregister(self.ip);
        // The kernel would remove it only some time after the namespace has ended.
        shell(&format!("ip link delete port{}", self.ip.octets()[3]));
    }
}

/// Like [`blocking_poll`], for a condition that is expensive to check.
#[must_use]
pub(super) fn probe_until(mut holds: impl FnMut() -> bool) -> bool {
    let mut pause = FIRST_PAUSE;
    blocking_poll(|| {
        let is_done = holds();
        if !is_done {
            std::thread::sleep(pause);
            pause = LONGEST_PAUSE.min(2 * pause);
        }
        is_done
    })
}

/// Sends SIGTERM to all the nodes at once, and checks that each exits without an error.
#[track_caller]
pub(super) fn terminate<'a>(nodes: impl IntoIterator<Item = &'a mut Node>) {
    let nodes: Vec<_> = nodes.into_iter().collect();
    for node in &nodes {
        node.signal(Signal::TERM);
    }
    for node in nodes {
        assert_eq!(node.exit().code(), Some(0), "{}", node.log());
    }
}
