//! The machines that the seeds name, and the nodes that they lead to.
//!
//! Each resolved IP address is one machine, whatever its ports, and so is each name that does not
//! resolve. Loopback addresses belong to this node's own machine. A load balancer counts as one too,
//! but leads somewhere only after a [streak](super::streak) of such answers.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::streak::Streak;
use super::{ProbeOutcome, Seed};
use crate::core::Core;
use crate::founding_obstacle::SeedCensus;
use crate::link::Link;
use crate::primitives::addr::canonical;
use crate::primitives::member::Member;
use crate::primitives::ports;
use crate::primitives::seed_digest::SeedDigest;

/// What a node knows about the addresses of one seed.
#[derive(Debug, Default)]
pub(super) struct Resolution {
    /// The addresses of the last successful lookup, each with the outcome of its last probe.
    addrs: BTreeMap<SocketAddr, (Option<ProbeOutcome>, Streak)>,
    /// Why the last lookup failed.
    error: Option<String>,
    /// Whether it has had this node's address while the node was not ready.
    has_listed_joining_node: bool,
}

impl Resolution {
    /// An IP address is known before the first probe, whose hello has the digest of all seeds.
    pub(super) fn new(host_port: &str, spare_ports: u16) -> Self {
        let first = host_port.parse().ok().map(canonical);
        let addrs = first
            .into_iter()
            .flat_map(|it| ports::addrs(it, spare_ports));
        Self {
            addrs: addrs.map(|addr| (addr, Default::default())).collect(),
            ..Self::default()
        }
    }

    pub(super) fn record_addrs(&mut self, addrs: &[SocketAddr], joining: Option<SocketAddr>) {
        let mut known = std::mem::take(&mut self.addrs);
        let with_outcome = |addr: &SocketAddr| (*addr, known.remove(addr).unwrap_or_default());
        self.addrs = addrs.iter().map(with_outcome).collect();
        self.error = None;
        self.has_listed_joining_node |= joining.is_some_and(|me| self.addrs.contains_key(&me));
    }

    pub(super) fn record_error(&mut self, error: String) {
        self.error = Some(error);
    }

    pub(super) fn record_outcome(&mut self, addr: SocketAddr, outcome: ProbeOutcome) {
        let (last, streak) = self.addrs.entry(addr).or_default();
        streak.record(&outcome);
        *last = Some(outcome);
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Machine<'a> {
    At(IpAddr),
    Unresolved(&'a str),
}

/// One address of a machine.
struct Port<'a> {
    addr: SocketAddr,
    outcome: Option<&'a ProbeOutcome>,
    streak: Streak,
}

impl Port<'_> {
    fn node(&self) -> Option<&Member> {
        self.outcome?.node()
    }
}

impl Core {
    /// Counts the seeds' machines that are present.
    pub fn seed_census(&self) -> SeedCensus {
        let mut census = SeedCensus {
            late_name: self.late_name().map(str::to_owned),
            ..SeedCensus::default()
        };
        for (machine, ports) in self.seed_machines() {
            if (ports.iter()).any(|it| self.is_present(it) && self.is_conclusive(it)) {
                census.present += 1;
            } else {
                census.missing.push(self.describe_missing(&machine, &ports));
            }
        }
        census
    }

    /// How many of the seeds' machines lead to a node that satisfies `is_wanted`, and how many
    /// there are.
    pub(in crate::core) fn count_seed_machines(
        &self,
        is_wanted: impl Fn(&Member) -> bool,
    ) -> (usize, usize) {
        let machines = self.seed_machines();
        let is_match = |ports: &&Vec<Port<'_>>| ports.iter().filter_map(Port::node).any(&is_wanted);
        (machines.values().filter(is_match).count(), machines.len())
    }

    /// Whether a seed leads to this node or to a linked one, or is a load balancer that still may.
    pub(in crate::core) fn may_have_present_seed(&self) -> bool {
        let is_possible = |it: &Port<'_>| self.is_present(it) || !self.is_conclusive(it);
        self.seed_machines().values().flatten().any(is_possible)
    }

    pub(in crate::core) fn seed_digest(&self) -> SeedDigest {
        let seeds = self.seeds.all.iter();
        let addrs = seeds.map(|seed| seed.resolution.addrs.keys().copied());
        SeedDigest::new(&self.config.seeds, addrs)
    }

    /// Whether a seed has led to a node that advertises another address, as a load balancer does.
    pub(super) fn has_seed_alias(&self) -> bool {
        (self.seed_machines().values().flatten()).any(|it| self.is_alias(it))
    }

    /// Whether a few more probes are likely to show where a load balancer leads.
    pub(super) fn has_promising_alias(&self) -> bool {
        let is_promising = |it: &Port<'_>| !self.is_conclusive(it) && it.streak.is_promising();
        self.seed_machines().values().flatten().any(is_promising)
    }

    fn seed_machines(&self) -> BTreeMap<Machine<'_>, Vec<Port<'_>>> {
        let own_ip = self.me.addr.ip();
        let is_own_family = |addr: &SocketAddr| addr.is_ipv4() == own_ip.is_ipv4();
        let mut machines: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for seed in &self.seeds.all {
            let Resolution { addrs, error, .. } = &seed.resolution;
            if error.is_some() || addrs.is_empty() {
                machines
                    .entry(Machine::Unresolved(seed.host()))
                    .or_default();
                continue;
            }
            // A name with both kinds of address lists each of its machines twice.
            let is_dual = addrs.keys().any(is_own_family);
            for (addr, (outcome, streak)) in
                addrs.iter().filter(|it| !is_dual || is_own_family(it.0))
            {
                let ip = Some(addr.ip()).filter(|ip| !ip.is_loopback());
                let machine = Machine::At(ip.unwrap_or(own_ip));
                machines.entry(machine).or_default().push(Port {
                    addr: *addr,
                    outcome: outcome.as_ref(),
                    streak: *streak,
                });
            }
        }
        machines
    }

    fn is_alias(&self, port: &Port<'_>) -> bool {
        match port.outcome {
            Some(ProbeOutcome::OwnAddress) => port.addr != self.me.addr,
            Some(_) | None => port.node().is_some_and(|node| node.addr != port.addr),
        }
    }

    /// Whether the last probe of an address speaks for all machines behind it.
    fn is_conclusive(&self, port: &Port<'_>) -> bool {
        !self.is_alias(port) || port.addr.ip().is_loopback() || port.streak.is_conclusive()
    }

    fn is_present(&self, port: &Port<'_>) -> bool {
        self.is_own(port) || self.is_linked(port)
    }

    /// A machine's own host name often resolves to a loopback address on which nothing listens.
    fn is_own(&self, port: &Port<'_>) -> bool {
        port.outcome == Some(&ProbeOutcome::OwnAddress)
            || port.addr == self.me.addr
            || port.addr.ip().is_loopback() && port.addr.port() == self.me.addr.port()
    }

    fn is_linked(&self, port: &Port<'_>) -> bool {
        let mut peers = self.links().map(Link::peer);
        peers.any(|peer| {
            !peer.node.is_tool() && (peer.addr == port.addr || port.node() == Some(peer))
        })
    }

    fn describe_missing(&self, machine: &Machine<'_>, ports: &[Port<'_>]) -> (String, String) {
        let answered = ports.iter().find(|port| port.node().is_some());
        if let Some(port) = answered.or(ports.first()) {
            let why = match port.outcome.map(ProbeOutcome::failure) {
                _ if self.is_present(port) => {
                    "it may be a load balancer, and not all of its targets have answered".to_owned()
                }
                Some(Some(why)) => why,
                Some(None) => "it has answered, but has no link with this node".to_owned(),
                None => "it has not answered yet".to_owned(),
            };
            return (port.addr.to_string(), why);
        }
        let mut seeds = self.seeds.all.iter();
        let seed = seeds.find(|seed| Machine::Unresolved(seed.host()) == *machine);
        let describe = |seed: &Seed| {
            let why = seed.resolution.error.as_deref();
            let why = why.unwrap_or("it has not been resolved yet");
            (seed.name.clone(), why.to_owned())
        };
        seed.map_or_default(describe)
    }

    fn late_name(&self) -> Option<&str> {
        let is_late = |seed: &&Seed| {
            seed.resolution.addrs.contains_key(&self.me.addr)
                && !seed.resolution.has_listed_joining_node
        };
        self.seeds.all.iter().find(is_late).map(|it| &*it.name)
    }
}

impl Seed {
    fn host(&self) -> &str {
        let first = ports::split(&self.name).map_or(&*self.name, |(first, _)| first);
        first.rsplit_once(':').map_or(first, |(host, _)| host)
    }
}
