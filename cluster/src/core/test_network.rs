//! Cores that dial each other directly, for the tests of founding and identity. There is no gossip,
//! so a node knows only those with which it has had a handshake.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use super::fixtures::no_answer;
use super::{Core, Output};
use crate::config::ClusterConfig;
use crate::event::ClusterEvent;
use crate::founding_obstacle::FoundingObstacle;
use crate::link::handshake::{Hello, HelloReply, Intent, PROTOCOL_MAX};
use crate::primitives::clock::WallMs;
use crate::primitives::id::NodeId;
use crate::primitives::identity::{ClusterId, ClusterIdentity};

pub(super) const BALANCER: u8 = 100;

/// Nodes by the last byte of their address.
#[derive(Debug, Default)]
pub(super) struct TestNetwork {
    now: Duration,
    pub(super) nodes: BTreeMap<u8, Core>,
    /// What each node has last reported.
    pub(super) obstacles: BTreeMap<u8, Option<FoundingObstacle>>,
    pub(super) dns: BTreeMap<String, Vec<SocketAddr>>,
    /// The targets of the load balancer at [`BALANCER`], which takes them in turn.
    pub(super) targets: VecDeque<u8>,
    /// The nodes on one side of a partition.
    pub(super) cut_off: BTreeSet<u8>,
    /// A node that is cut off before its first dial with an identity.
    pub(super) cut_off_once_identified: Option<u8>,
}

pub(super) fn addr(host: u8) -> SocketAddr {
    ([10, 0, 0, host], 7946).into()
}

/// The settings of a node with a static list of seeds.
pub(super) fn config(host: u8, seeds: &[u8]) -> ClusterConfig {
    let mut config = ClusterConfig::new(NodeId::new(format!("n{host}")).unwrap(), addr(host));
    config.seeds = seeds.iter().map(|it| addr(*it).to_string()).collect();
    config
}

impl TestNetwork {
    pub(super) fn start(&mut self, host: u8, config: ClusterConfig) {
        let mut core = Core::new(Rc::new(config), self.now, self.wall(), host.into());
        core.start();
        self.nodes.insert(host, core);
        self.obstacles.insert(host, None);
        self.run(Duration::from_secs(1));
    }

    /// Starts nodes with the same seeds, and makes them ready, the first as the founder.
    pub(super) fn start_cluster(&mut self, hosts: &[u8], seeds: &[u8]) -> ClusterId {
        for host in hosts {
            self.start(*host, config(*host, seeds));
        }
        // Without gossip, a node with a larger name must wait for its turn to dial.
        self.run(Duration::from_secs(3));
        for host in hosts {
            self.make_ready(*host);
        }
        self.id(hosts[0]).unwrap()
    }

    pub(super) fn make_ready(&mut self, host: u8) {
        let core = self.nodes.get_mut(&host).unwrap();
        core.establish_identity(&ClusterIdentity::default());
        core.mark_ready();
        self.run(Duration::from_secs(1));
    }

    pub(super) fn id(&self, host: u8) -> Option<ClusterId> {
        self.nodes[&host].cluster_id()
    }

    /// The nodes that this one has as members.
    pub(super) fn members(&self, host: u8) -> Vec<u8> {
        let members = self.nodes[&host].members();
        let hosts = members.filter_map(|(member, _)| self.host_at(member.addr));
        hosts.collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.now += Duration::from_millis(200);
            for host in self.nodes.keys().copied().collect::<Vec<_>>() {
                self.serve_links(host);
                let (now, wall) = (self.now, self.wall());
                let core = self.nodes.get_mut(&host).unwrap();
                core.handle_time(now);
                core.handle_round(now, wall);
                self.execute_outputs(host);
            }
        }
    }

    fn wall(&self) -> WallMs {
        WallMs(1 + self.now.as_millis() as u64)
    }

    fn host_at(&self, addr: SocketAddr) -> Option<u8> {
        let mut nodes = self.nodes.iter();
        nodes.find_map(|(host, core)| (core.me.addr == addr).then_some(*host))
    }

    fn balance(&mut self, to: SocketAddr) -> SocketAddr {
        if to != addr(BALANCER) {
            return to;
        }
        self.targets.rotate_left(1);
        addr(self.targets[0])
    }

    fn route(&self, from: u8, to: SocketAddr) -> Option<u8> {
        let is_reachable = |to: &u8| self.cut_off.contains(&from) == self.cut_off.contains(to);
        self.host_at(to).filter(is_reachable)
    }

    /// Keeps the working links alive, and passes on their peers' identities.
    fn serve_links(&mut self, host: u8) {
        for link in self.nodes[&host].links().cloned().collect::<Vec<_>>() {
            let peer = self
                .route(host, link.peer().addr)
                .map(|it| &self.nodes[&it]);
            if let Some(peer) = peer.filter(|it| it.me == *link.peer()) {
                let identity = peer.identity.own().clone();
                link.record_received(self.now);
                self.nodes
                    .get_mut(&host)
                    .unwrap()
                    .handle_identity(&identity);
            }
        }
    }

    fn execute_outputs(&mut self, host: u8) {
        while let Some(output) = self.nodes.get_mut(&host).unwrap().poll_output() {
            let core = self.nodes.get_mut(&host).unwrap();
            if let Output::Resolve { seed, name } = output {
                let addrs = self.dns.get(&name).cloned();
                core.handle_resolved(self.now, seed, addrs.ok_or("no such host".to_owned()));
            } else if let Output::Dial { number, to, hello } = output {
                let is_due = |it: &mut u8| *it == host && !hello.affiliation.identity.is_empty();
                (self.cut_off).extend(self.cut_off_once_identified.take_if(is_due));
                let to = self.balance(to);
                let reply = self.route(host, to).map(|it| self.answer(it, &hello));
                let result = reply.map_or_else(no_answer, Into::into);
                let core = self.nodes.get_mut(&host).unwrap();
                core.handle_dial_result(self.now, number, result);
            } else if let Output::Emit(ClusterEvent::Founding(obstacle)) = output {
                self.obstacles.insert(host, obstacle);
            } else if matches!(output, Output::StartGossip) {
                core.handle_gossip_started();
            }
        }
    }

    fn answer(&mut self, host: u8, hello: &Hello) -> HelloReply {
        let core = self.nodes.get_mut(&host).unwrap();
        let reply = core.handle_hello(hello, PROTOCOL_MAX);
        if let (HelloReply::Accepted { member, .. }, Intent::Link) = (&reply, hello.intent) {
            core.handle_accepted(self.now, member, &hello.member, PROTOCOL_MAX);
        }
        reply
    }
}
