//! An orchestrator that knows only what a real one does: it starts processes, polls `/ready`, and
//! sends SIGTERM. It also writes data, and checks it at each node as soon as that reports ready.
//!
//! The nodes have the default settings, apart from their addresses, seeds and secrets.

use std::time::{Duration, Instant};

use super::discovery::{BALANCER, CLUSTER_PORT, SERVICE};
use super::network::{Host, Network, probe_until, terminate};
use crate::membership::keys::keygen;
use crate::process::{Node, state_of};

const HTTP_PORT: u16 = 7948;
const DATA_DIR: &str = "/var/lib/headcount";
const DOCTOR: [&str; 3] = ["headcount", "doctor", "127.0.0.1:7946"];
/// What `/ready` says before the reason for a wait.
const JOINING: &str = "joining: this node ";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Seed {
    List,
    Name,
    Balancer,
}

pub(super) struct Orchestrator<'a> {
    network: &'a Network,
    pub(super) seed: Seed,
    /// The hosts in a [`Seed::List`], for the nodes that start from now on.
    pub(super) listed: Vec<u8>,
    /// The port in their seeds.
    pub(super) seed_port: u16,
    key: String,
    /// From the oldest to the newest.
    servers: Vec<Server>,
    writes: usize,
}

struct Server {
    number: u8,
    node: Node,
    host: Host,
    was_ready: bool,
}

impl<'a> Orchestrator<'a> {
    pub(super) fn new(network: &'a Network, seed: Seed) -> Self {
        Self {
            network,
            seed,
            listed: vec![1, 2, 3],
            seed_port: CLUSTER_PORT,
            key: keygen(),
            servers: Vec::new(),
            writes: 0,
        }
    }

    /// Starts three nodes together, on the hosts 1 to 3, and writes data.
    pub(super) fn running(network: &'a Network, seed: Seed) -> Self {
        let mut cluster = Self::new(network, seed);
        for number in 1..=3 {
            cluster.start(number);
        }
        cluster.until_ready();
        cluster
    }

    /// Starts a node without a `data_dir` on the host with this number.
    pub(super) fn start(&mut self, number: u8) {
        self.start_named(number, &format!("host-{number}"));
    }

    pub(super) fn start_named(&mut self, number: u8, host_name: &str) {
        self.start_on(number, self.network.host(host_name, number, &[]));
    }

    pub(super) fn start_with_volume(&mut self, number: u8, host_name: &str, volume: &str) {
        let mount = (self.network.volume(volume), DATA_DIR.to_owned());
        let mut host = self.network.host(host_name, number, &[mount]);
        host.variables
            .push(("HEADCOUNT_DATA_DIR".to_owned(), DATA_DIR.to_owned()));
        self.start_on(number, host);
    }

    fn start_on(&mut self, number: u8, mut host: Host) {
        let settings = [
            ("LISTEN", format!("0.0.0.0:{CLUSTER_PORT}")),
            ("ADVERTISE", "auto".to_owned()),
            ("SEEDS", self.seeds()),
            ("KEYS", self.key.clone()),
            ("HTTP", format!("0.0.0.0:{HTTP_PORT}")),
            ("HTTP_TOKEN", "the-token-of-the-dashboard".to_owned()),
        ];
        host.variables
            .extend(settings.map(|(name, value)| (format!("HEADCOUNT_{name}"), value)));
        self.network.discovery.register(host.ip);
        self.servers.push(Server {
            number,
            node: host.spawn(&["headcount", "node"]),
            host,
            was_ready: false,
        });
    }

    fn seeds(&self) -> String {
        let hosts = match self.seed {
            Seed::List => self
                .listed
                .iter()
                .map(|it| format!("10.0.0.{it}"))
                .collect(),
            Seed::Name => vec![SERVICE.to_owned()],
            Seed::Balancer => vec![BALANCER.to_string()],
        };
        let seeds = hosts.iter().map(|it| format!("{it}:{}", self.seed_port));
        seeds.collect::<Vec<_>>().join(",")
    }

    /// Stops these nodes together. Each ready one first gets a write, which it has no time to
    /// replicate before the signal.
    #[track_caller]
    pub(super) fn stop(&mut self, numbers: &[u8]) {
        let (mut stopping, staying): (Vec<_>, _) = std::mem::take(&mut self.servers)
            .into_iter()
            .partition(|it| numbers.contains(&it.number));
        self.servers = staying;
        assert_eq!(stopping.len(), numbers.len());
        for server in &mut stopping {
            self.network.discovery.deregister(server.host.ip);
            if server.was_ready {
                server.write(&mut self.writes);
            }
        }
        terminate(stopping.iter_mut().map(|it| &mut it.node));
        self.until_replicated();
    }

    /// Waits until all nodes are ready, and then writes at each.
    #[track_caller]
    pub(super) fn until_ready(&mut self) {
        let are_ready = probe_until(|| self.probe());
        let waiting = self.servers.iter().map(Server::readiness);
        assert!(are_ready, "{:#?}", waiting.collect::<Vec<_>>());
        for server in &mut self.servers {
            server.write(&mut self.writes);
        }
        self.until_replicated();
    }

    /// Returns whether all nodes have been ready. One that has just become so must have all data.
    #[track_caller]
    fn probe(&mut self) -> bool {
        for server in self.servers.iter_mut().filter(|it| !it.was_ready) {
            assert!(server.node.still_running(), "{}", server.host.name);
            if matches!(server.readiness(), Some((200, _))) {
                server.was_ready = true;
                server.node.ready();
                let (name, writes) = (server.host.name.clone(), self.writes);
                assert_eq!(server.data(), data_after(writes), "{name} is ready");
            }
        }
        self.servers.iter().all(|it| it.was_ready)
    }

    #[track_caller]
    fn until_replicated(&mut self) {
        let expected = data_after(self.writes);
        for server in self.servers.iter_mut().filter(|it| it.was_ready) {
            let is_complete = probe_until(|| server.data() == expected);
            let data = server.data();
            assert!(
                is_complete,
                "{}: {data:?}, not {expected:?}",
                server.host.name
            );
        }
    }

    /// Checks that the newest node stays unready for longer than it tries its seeds, and that its
    /// log, `/ready` and `doctor` give a reason with this text.
    #[track_caller]
    pub(super) fn assert_halts(&mut self, cause: &str) {
        let started = Instant::now();
        let patience = headcount::Config::default().join_timeout + Duration::from_secs(5);
        let mut reports = [const { String::new() }; 3];
        let is_explained = probe_until(|| {
            assert!(!self.probe(), "the node is ready");
            if started.elapsed() < patience {
                return false;
            }
            let server = self.servers.last().unwrap();
            let (is_healthy, diagnosis) = server.host.execute(&DOCTOR);
            assert!(!is_healthy, "{diagnosis}");
            let readiness = server.readiness().unwrap().1;
            assert!(readiness.starts_with(JOINING), "{readiness}");
            let log = server.node.log_lines("is waiting").join("\n");
            reports = [log, readiness, diagnosis];
            reports.iter().all(|it| it.contains(cause))
        });
        assert!(is_explained, "not all name {cause:?}: {reports:#?}");
    }

    /// Waits until the newest node's log and `doctor` both have this text, whether or not it is ready.
    #[track_caller]
    pub(super) fn until_reported(&mut self, cause: &str) {
        let mut reports = [const { String::new() }; 2];
        let is_reported = probe_until(|| {
            self.probe();
            let server = self.servers.last().unwrap();
            let warnings = server.node.log_lines("WARN").join("\n");
            reports = [warnings, server.host.execute(&DOCTOR).1];
            reports.iter().all(|it| it.contains(cause))
        });
        assert!(is_reported, "not all name {cause:?}: {reports:#?}");
    }

    /// Checks that each node is linked with all others and with no further one, has their writes,
    /// and that `doctor` finds no problem.
    #[track_caller]
    pub(super) fn assert_one_cluster(&mut self) {
        self.until_ready();
        let names = self.servers.iter().map(|it| &it.host.name);
        let names: Vec<_> = names.map(|it| format!("{it}:{CLUSTER_PORT}")).collect();
        for server in &mut self.servers {
            server.node.eventually("MEMBERS", "one cluster", |lines| {
                let linked = lines.iter().filter(|it| it.contains(" linked "));
                linked.count() == names.len() - 1
                    && names.iter().all(|it| state_of(lines, it) == Some("up"))
            });
            assert_eq!(server.readiness(), Some((200, "ready\n".to_owned())));
        }
        self.servers[0].host.until_succeeds(&DOCTOR);
    }
}

impl Server {
    fn readiness(&self) -> Option<(u16, String)> {
        self.host.get(HTTP_PORT, "/ready", "")
    }

    /// Adds a member to a set, which shows a lost write, and 1 to a counter, which also shows a
    /// repeated one.
    fn write(&mut self, writes: &mut usize) {
        *writes += 1;
        for command in [&format!("SADD members {writes}"), "HINCRBY totals writes 1"] {
            let reply = self.node.ask(command);
            assert!(reply[0].starts_with("(integer) "), "{command}: {reply:?}");
        }
    }

    fn data(&mut self) -> [String; 2] {
        ["SCARD members", "HGET totals writes"].map(|it| self.node.ask(it).concat())
    }
}

fn data_after(writes: usize) -> [String; 2] {
    let total = match writes {
        0 => "(nil)".to_owned(),
        _ => format!("\"{writes}\""),
    };
    [format!("(integer) {writes}"), total]
}
