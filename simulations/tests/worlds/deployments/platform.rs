//! The orchestrator: it gives nodes their addresses, names, volumes and seeds, keeps DNS records and
//! load balancers up to date, and restarts a node that fails to start.
//!
//! Each machine of the world is one address of a pool that the clusters share. A node is known by
//! the name of its machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use headcount_simulations::World;
use headcount_simulations::full::machine::PORT;
use headcount_simulations::generator::SeededRng;

use super::checker::Checker;
use super::plan::{CLUSTERS, Fault, SeedKind, Setup};

/// A node, or an address without one.
pub(super) type Machine = &'static str;

pub(super) const MACHINES: [Machine; 20] = [
    "m1", "m2", "m3", "m4", "m5", "m6", "m7", "m8", "m9", "m10", "m11", "m12", "m13", "m14", "m15",
    "m16", "m17", "m18", "m19", "m20",
];

/// How long after a failed start a node starts again.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// How long a graceful stop may take, as the manual tells operators to allow.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Platform<'a> {
    pub(super) world: &'a mut World,
    pub(super) checker: Checker,
    pub(super) setup: Setup,
    pub(super) rng: SeededRng,
    pub(super) clusters: Vec<Cluster>,
    nodes: BTreeMap<Machine, Node>,
    /// The unused addresses, each with the cluster that had it last. The latest comes last.
    free: Vec<(Machine, Option<usize>)>,
}

#[derive(Default)]
pub(super) struct Cluster {
    /// Its nodes, whether they run or not. The oldest comes first.
    pub(super) members: Vec<Machine>,
    /// The addresses in its configuration, if its seeds are a list.
    pub(super) listed: Vec<Machine>,
    /// Addresses that its seeds name by mistake.
    pub(super) stale: Vec<Machine>,
    pub(super) fault: Option<Fault>,
    /// What its DNS name or load balancer leads to.
    published: Vec<Machine>,
    /// How many nodes it has created.
    created: usize,
}

struct Node {
    cluster: usize,
    name: String,
    should_run: bool,
    /// Whether it has been ready, with a `data_dir`.
    has_file: bool,
    restart_at: Option<Duration>,
}

impl<'a> Platform<'a> {
    pub(super) fn new(world: &'a mut World, setup: Setup, rng: SeededRng) -> Self {
        Self {
            world,
            checker: Checker::new(setup.has_data_dir),
            setup,
            rng,
            clusters: Vec::new(),
            nodes: BTreeMap::new(),
            free: MACHINES.iter().rev().map(|it| (*it, None)).collect(),
        }
    }

    /// Takes an address from the pool, mostly one that the other cluster has just released.
    pub(super) fn allocate(&mut self, cluster: usize) -> Machine {
        let is_foreign = |(_, last): &(_, Option<usize>)| *last == Some(1 - cluster);
        let reused = self.free.iter().rposition(is_foreign);
        let unused = self.free.iter().rposition(|(_, last)| last.is_none());
        let position = reused.filter(|_| self.rng.percent(80)).or(unused);
        self.free.remove(position.unwrap_or(0)).0
    }

    /// Creates a stopped node with an empty volume.
    pub(super) fn create(&mut self, cluster: usize, machine: Machine) {
        let is_taken = |name: &String| {
            let mut nodes = self.nodes.values();
            nodes.any(|it| it.cluster == cluster && it.name == *name)
        };
        let first = if self.setup.keeps_names {
            0
        } else {
            self.clusters[cluster].created
        };
        let mut names = (first..=u8::MAX.into()).map(|number| format!("game-{number}"));
        let node = Node {
            cluster,
            name: names.find(|it| !is_taken(it)).unwrap(),
            should_run: false,
            has_file: false,
            restart_at: None,
        };
        self.clusters[cluster].created += 1;
        self.add(machine, node);
    }

    /// Replaces a stopped node by one at the address `new`, which may be the same.
    pub(super) fn replace(&mut self, old: Machine, new: Machine) {
        let cluster = self.nodes[old].cluster;
        if self.setup.keeps_names {
            if old != new {
                let node = self.take(old);
                self.world.swap_disks(old, new);
                self.checker.move_volume(old, new);
                self.add(new, node);
            }
        } else {
            self.delete(old);
            self.create(cluster, new);
        }
        if old != new {
            self.release(cluster, old);
        }
    }

    /// Deletes a stopped node and its volume, but keeps its address.
    pub(super) fn delete(&mut self, machine: Machine) {
        self.take(machine);
        self.world.lose_disk(machine);
        self.checker.destroy_volume(machine);
    }

    /// Returns an address to the pool.
    pub(super) fn release(&mut self, cluster: usize, machine: Machine) {
        if self.setup.has_silent_addresses {
            // Its last packets are still on their way.
            self.run_for(Duration::from_millis(100));
            self.world.release_address(machine);
        }
        self.free.push((machine, Some(cluster)));
    }

    fn add(&mut self, machine: Machine, node: Node) {
        self.clusters[node.cluster].members.push(machine);
        self.nodes.insert(machine, node);
    }

    fn take(&mut self, machine: Machine) -> Node {
        let node = self.nodes.remove(machine).unwrap();
        let members = &mut self.clusters[node.cluster].members;
        members.retain(|it| *it != machine);
        node
    }

    /// Starts a node with its cluster's current configuration.
    pub(super) fn start(&mut self, machine: Machine) {
        let node = self.nodes.get_mut(machine).unwrap();
        (node.should_run, node.restart_at) = (true, None);
        let (cluster, name, has_file) = (node.cluster, node.name.clone(), node.has_file);
        self.publish();
        // The first of the checker's limits.
        if !has_file && self.names_mostly_the_other(cluster) {
            self.clusters[cluster].stale.clear();
            self.publish();
        }
        let seeds = self.seeds_of(cluster);
        tracing::info!("{machine} is {name} of {}: {seeds:?}", CLUSTERS[cluster]);
        self.world.set_search_domain(machine, CLUSTERS[cluster]);
        (self.world).configure(machine, |it| (it.name, it.seeds) = (Some(name), seeds));
        self.checker.handle_start(machine, cluster);
        self.world.boot(machine);
    }

    pub(super) fn start_all(&mut self, machines: &[Machine]) {
        for machine in machines {
            self.start(machine);
        }
    }

    /// Stops nodes gracefully, all at once.
    pub(super) fn stop(&mut self, machines: &[Machine]) {
        for machine in machines {
            let is_listening = self.world.running().contains(machine);
            self.mark_stopped(machine);
            if is_listening {
                self.world.begin_leave(machine);
            } else if !self.world.is_stopped(machine) {
                self.world.crash(machine);
            }
        }
        let have_left = |it: &Self| machines.iter().all(|node| it.world.is_stopped(node));
        assert!(
            self.wait(LEAVE_TIMEOUT, have_left),
            "a node does not stop: one of {machines:?}"
        );
    }

    /// Ends nodes with [`World::crash`] or [`World::power_off`].
    pub(super) fn kill(&mut self, machines: &[Machine], kill: fn(&mut World, &str)) {
        if self.setup.has_data_dir {
            // A write reaches the disk within a second.
            self.run_for(Duration::from_millis(1_500));
        }
        for machine in machines {
            self.mark_stopped(machine);
            if !self.world.is_stopped(machine) {
                kill(self.world, machine);
            }
        }
    }

    fn mark_stopped(&mut self, machine: Machine) {
        self.checker.handle_stop(self.world, machine);
        self.nodes.get_mut(machine).unwrap().should_run = false;
    }

    /// The nodes of a cluster that run, or would if they could start.
    pub(super) fn started(&self, cluster: usize) -> Vec<Machine> {
        let members = self.clusters[cluster].members.iter().copied();
        members.filter(|it| self.nodes[it].should_run).collect()
    }

    pub(super) fn unready(&self, cluster: usize) -> Vec<Machine> {
        let mut started = self.started(cluster);
        started.retain(|it| !self.world.is_ready(it));
        started
    }

    pub(super) fn run_for(&mut self, span: Duration) {
        self.wait(span, |_| false);
    }

    /// Advances time until the condition holds. Returns `false` at the timeout.
    pub(super) fn wait(&mut self, timeout: Duration, condition: impl Fn(&Self) -> bool) -> bool {
        let deadline = self.world.now() + timeout;
        self.publish();
        while !condition(self) {
            if self.world.now() >= deadline {
                return false;
            }
            self.step();
        }
        true
    }

    fn step(&mut self) {
        self.world.step();
        let (now, mut due) = (self.world.now(), Vec::new());
        for (machine, node) in self.nodes.iter_mut().filter(|(_, it)| it.should_run) {
            if self.world.is_ready(machine) {
                node.has_file = self.setup.has_data_dir;
            } else if self.world.start_error(machine).is_some() {
                self.checker.handle_start_error(machine);
                if *node.restart_at.get_or_insert(now + RESTART_DELAY) <= now {
                    due.push(*machine);
                }
            }
        }
        for machine in due {
            self.nodes.get_mut(machine).unwrap().restart_at = None;
            self.world.boot(machine);
        }
        let clusters = 0..self.clusters.len();
        let seed_machines: Vec<_> = clusters.map(|it| self.seed_machines(it)).collect();
        self.checker.observe(self.world, &seed_machines);
    }

    /// Brings DNS records and load balancers up to date. Both include nodes that are not ready.
    fn publish(&mut self) {
        for (index, name) in CLUSTERS.iter().enumerate().take(self.clusters.len()) {
            let has_static_records = self.setup.keeps_addresses && self.setup.seed_kind.is_dns();
            let mut targets = if has_static_records {
                self.clusters[index].members.clone()
            } else {
                self.started(index)
            };
            let cluster = &mut self.clusters[index];
            if cluster.fault != Some(Fault::StaleRecords) {
                targets.extend(&cluster.stale);
                cluster.published = without_duplicates(targets);
            }
            match self.setup.seed_kind {
                SeedKind::List | SeedKind::FirstNode => {}
                SeedKind::Name | SeedKind::ShortName => {
                    (self.world).set_dns(&format!("headcount.{name}"), &cluster.published);
                }
                SeedKind::Balancer => self.world.set_balancer(balancer(index), &cluster.published),
            }
        }
    }

    /// The machines that a cluster's seeds lead to, if they are typed correctly.
    fn seed_machines(&self, cluster: usize) -> Vec<Machine> {
        let cluster = &self.clusters[cluster];
        if self.setup.seed_kind.listed_nodes() == 0 {
            cluster.published.clone()
        } else {
            without_duplicates([&cluster.listed[..], &cluster.stale].concat())
        }
    }

    fn names_mostly_the_other(&self, cluster: usize) -> bool {
        let machines = self.seed_machines(cluster);
        let is_foreign =
            |it: &&Machine| self.nodes.get(*it).is_some_and(|it| it.cluster != cluster);
        2 * machines.iter().filter(is_foreign).count() > machines.len()
    }

    fn seeds_of(&self, cluster: usize) -> Vec<String> {
        let hosts = match self.setup.seed_kind {
            SeedKind::List | SeedKind::FirstNode => (self.seed_machines(cluster).iter())
                .map(|it| self.world.address(it).ip().to_string())
                .collect(),
            SeedKind::Name => vec![format!("headcount.{}", CLUSTERS[cluster])],
            SeedKind::ShortName => vec!["headcount".to_owned()],
            SeedKind::Balancer => vec![balancer(cluster).to_string()],
        };
        let with_port = |host: String| match self.clusters[cluster].fault {
            Some(Fault::MistypedPort) => format!("{host}:7964"),
            Some(Fault::MistypedHost) => {
                let host = host.replacen("10.", "11.", 1).replace("count", "cuont");
                format!("{host}:{PORT}")
            }
            Some(Fault::DnsOutage { .. } | Fault::StaleRecords | Fault::NetworkPolicy { .. })
            | None => format!("{host}:{PORT}"),
        };
        hosts.into_iter().map(with_port).collect()
    }
}

fn balancer(cluster: usize) -> IpAddr {
    Ipv4Addr::new(10, 96, 0, 1 + cluster as u8).into()
}

fn without_duplicates(machines: Vec<Machine>) -> Vec<Machine> {
    let mut seen = BTreeSet::new();
    machines.into_iter().filter(|it| seen.insert(*it)).collect()
}
