//! Several cores in manual time, on a network with instant delivery.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use crate::config::ClusterConfig;
use crate::core::fixtures::{accepted_by, no_answer, peer};
use crate::core::membership::LiveNode;
use crate::core::{Core, Output};
use crate::event::ClusterEvent;
use crate::link::Link;
use crate::link::handshake::{Intent, PROTOCOL_MAX};
use crate::primitives::clock::WallMs;
use crate::primitives::id::Origin;

const STEP_MS: u64 = 50;
const GRACE_SECONDS: u64 = 30;

/// What one direction of a path drops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    Everything,
    Tcp,
    /// Everything on a link after its handshake.
    LargePackets,
    /// Gossip too, as in a cluster whose digests are large.
    LargePacketsAndGossip,
}

struct Node {
    core: Core,
    report: BTreeSet<Origin>,
    working_links: BTreeSet<Origin>,
    /// The changes that it has emitted, with the member's origin.
    changes: Vec<(Origin, &'static str)>,
    excluded: BTreeSet<Origin>,
}

#[derive(Default)]
struct Network {
    now_ms: u64,
    nodes: Vec<Node>,
    losses: BTreeMap<(usize, usize), Loss>,
    /// Each direction of each connection: the sender and the receiver, with their handles.
    streams: Vec<[(usize, Link); 2]>,
}

impl Network {
    fn of(nodes: usize) -> Self {
        let mut network = Self::default();
        (0..nodes).for_each(|_| network.join());
        network.run(15);
        network.nodes.iter_mut().for_each(|it| it.changes.clear());
        network
    }

    fn now(&self) -> Duration {
        Duration::from_millis(self.now_ms)
    }

    fn join(&mut self) {
        let number = self.nodes.len() as u16;
        let mut config = ClusterConfig::new(peer(number).node, peer(number).addr);
        config.grace = Duration::from_secs(GRACE_SECONDS);
        let wall = WallMs(self.now_ms + 1 + u64::from(number));
        let mut core = Core::new(Rc::new(config), self.now(), wall, number.into());
        core.start();
        core.handle_gossip_started();
        self.nodes.push(Node {
            core,
            report: BTreeSet::new(),
            working_links: BTreeSet::new(),
            changes: Vec::new(),
            excluded: BTreeSet::new(),
        });
    }

    /// Drops packets to and from a node.
    fn impair(&mut self, node: usize, inbound: Option<Loss>, outbound: Option<Loss>) {
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.losses.extend(inbound.map(|it| ((other, node), it)));
            self.losses.extend(outbound.map(|it| ((node, other), it)));
        }
    }

    fn drops(&self, from: usize, to: usize, losses: [Loss; 2]) -> bool {
        (self.losses.get(&(from, to))).is_some_and(|loss| losses.contains(loss))
    }

    fn can_connect(&self, one: usize, other: usize) -> bool {
        let losses = [Loss::Everything, Loss::Tcp];
        !self.drops(one, other, losses) && !self.drops(other, one, losses)
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds * 1_000 / STEP_MS {
            self.now_ms += STEP_MS;
            let now = self.now();
            self.deliver();
            for node in 0..self.nodes.len() {
                self.nodes[node].core.handle_time(now);
                if self.now_ms.is_multiple_of(200) {
                    self.gossip(node);
                }
                while let Some(output) = self.nodes[node].core.poll_output() {
                    self.perform(node, &output);
                }
            }
        }
    }

    fn deliver(&mut self) {
        let now = self.now();
        self.streams.retain(|[_, (_, link)]| !link.is_closed());
        for [(from, sender), (to, receiver)] in &self.streams {
            if self.can_connect(*from, *to) && !self.losses.contains_key(&(*from, *to)) {
                receiver.record_received(now);
                if sender.is_closed() {
                    self.nodes[*to].core.handle_lost(now, receiver, "closed");
                }
            }
        }
    }

    fn gossip(&mut self, to: usize) {
        let live: Vec<LiveNode> = (self.nodes.iter().enumerate())
            .filter(|it| !self.drops(it.0, to, [Loss::Everything, Loss::LargePacketsAndGossip]))
            .map(|(_, node)| LiveNode {
                member: node.core.me.clone(),
                left: false,
                broken_links: Some(node.report.clone()),
                working_links: node.working_links.clone(),
                version: None,
                zone: None,
            })
            .collect();
        let heartbeat = |node: &LiveNode| (node.member.origin(), self.now_ms);
        let heartbeats: Vec<_> = live.iter().map(heartbeat).collect();
        let now = self.now();
        let core = &mut self.nodes[to].core;
        core.handle_live(now, &live);
        core.handle_heartbeats(now, &heartbeats);
        core.handle_round(now, WallMs(self.now_ms));
    }

    fn perform(&mut self, index: usize, output: &Output) {
        let node = &mut self.nodes[index];
        if let Output::Dial { number, to, hello } = output
            && hello.intent == Intent::Link
        {
            let to = self.nodes.iter().position(|it| it.core.me.addr == *to);
            self.dial(index, to.unwrap(), *number);
        } else if let Output::PublishBrokenLinks(report) = output {
            node.report.clone_from(report);
        } else if let Output::PublishWorkingLinks(working) = output {
            node.working_links.clone_from(working);
        } else if let Output::Emit(ClusterEvent::MemberUp(member)) = output {
            node.changes.push((member.origin(), "up"));
        } else if let Output::Emit(ClusterEvent::MemberDown(member)) = output {
            node.changes.push((member.origin(), "down"));
        } else if let Output::Emit(ClusterEvent::MemberGone(member, _)) = output {
            node.changes.push((member.origin(), "gone"));
        } else if let Output::Emit(ClusterEvent::Excluded(origins)) = output {
            let added = origins.difference(&node.excluded);
            node.changes.extend(added.map(|it| (*it, "excluded")));
            let removed = node.excluded.difference(origins);
            node.changes.extend(removed.map(|it| (*it, "included")));
            node.excluded.clone_from(origins);
        }
    }

    fn dial(&mut self, from: usize, to: usize, number: u64) {
        let now = self.now();
        let [dialer, acceptor] = [from, to].map(|it| self.nodes[it].core.me.clone());
        let (accepted, result) = if self.can_connect(from, to) {
            let core = &mut self.nodes[to].core;
            let link = core.handle_accepted(now, &acceptor, &dialer, PROTOCOL_MAX);
            (link, accepted_by(acceptor))
        } else {
            (None, no_answer())
        };
        let opened = (self.nodes[from].core).handle_dial_result(now, number, result);
        if let Some((opened, accepted)) = opened.zip(accepted) {
            let [one, other] = [(from, opened), (to, accepted)];
            (self.streams).extend([[one.clone(), other.clone()], [other, one]]);
        }
    }

    /// Takes the changes of a member that the observers have emitted.
    #[track_caller]
    fn expect(&mut self, observers: &[usize], member: usize, expected: &[&str]) {
        let origin = self.nodes[member].core.me.origin();
        for observer in observers {
            let changes = (self.nodes[*observer].changes).extract_if(.., |it| it.0 == origin);
            let changes: Vec<&str> = changes.map(|it| it.1).collect();
            assert_eq!(changes, expected, "at n{observer} with {:?}", self.losses);
        }
    }
}

/// Three nodes, of which the others have isolated the last.
fn with_isolated_node(loss: Loss) -> Network {
    let mut network = Network::of(3);
    network.impair(2, Some(loss), None);
    network.run(6);
    network.expect(&[0, 1], 2, &["excluded", "down"]);
    network
}

#[test]
fn a_deaf_node_is_down_until_its_first_handshake() {
    let mut network = with_isolated_node(Loss::Everything);
    network.run(15);
    network.expect(&[0, 1], 2, &[]);
    network.losses.clear();
    network.run(3);
    network.expect(&[0, 1], 2, &["up"]);
    network.run(10);
    network.expect(&[0, 1], 2, &["included"]);
}

#[test]
fn a_node_whose_large_packets_are_dropped_goes_down_once_and_up_once() {
    let large = Some(Loss::LargePackets);
    for (nodes, sick) in [(3, 0), (3, 2), (5, 2)] {
        for (inbound, outbound) in [(large, large), (large, None), (None, large)] {
            let healthy: Vec<usize> = (0..nodes).filter(|it| *it != sick).collect();
            let mut network = Network::of(nodes);
            network.impair(sick, inbound, outbound);
            network.run(6);
            network.expect(&healthy, sick, &["excluded"]);
            network.run(4);
            network.expect(&healthy, sick, &["down"]);
            network.run(2 * GRACE_SECONDS);
            network.expect(&healthy, sick, &[]);
            network.losses.clear();
            network.run(7);
            for node in &healthy {
                let changes = &mut network.nodes[*node].changes;
                changes.retain(|it| it.1 == "up" || it.1 == "down");
                assert!(network.nodes[*node].excluded.is_empty());
            }
            network.run(10);
            network.expect(&healthy, sick, &["up"]);
        }
    }
}

#[test]
fn handshakes_stop_reviving_a_node_whose_links_stall_and_whose_gossip_is_dropped() {
    let mut network = Network::of(3);
    let loss = Some(Loss::LargePacketsAndGossip);
    network.impair(2, loss, loss);
    network.run(10);
    network.nodes.iter_mut().for_each(|it| it.changes.clear());
    network.run(2 * GRACE_SECONDS);
    network.expect(&[0, 1], 2, &[]);
    network.expect(&[2], 0, &[]);
    network.losses.clear();
    network.run(1);
    network.expect(&[0, 1], 2, &["up"]);
}

#[test]
fn stray_gossip_does_not_revive_a_silent_node_whose_links_stall() {
    let mut network = Network::of(5);
    let loss = Some(Loss::LargePacketsAndGossip);
    network.impair(2, loss, loss);
    network.run(15);
    network.nodes.iter_mut().for_each(|it| it.changes.clear());
    network.losses.insert((2, 0), Loss::LargePackets);
    network.run(5);
    network.nodes[0].changes.retain(|it| it.1 != "excluded");
    network.expect(&[0], 2, &[]);
}

#[test]
fn a_node_stays_up_and_excluded_while_a_peer_can_relay_its_writes() {
    for loss in [Loss::Tcp, Loss::LargePackets] {
        let mut network = Network::of(4);
        network.losses.extend([((0, 3), loss), ((1, 3), loss)]);
        network.run(40);
        network.expect(&[0, 1, 2], 3, &["excluded"]);
    }
}

#[test]
fn one_repaired_link_restores_a_node_everywhere() {
    let mut network = with_isolated_node(Loss::Tcp);
    network.losses.remove(&(1, 2));
    network.run(10);
    network.expect(&[0, 1], 2, &["up"]);
}

#[test]
fn a_node_that_joins_or_returns_restores_an_isolated_node_that_it_can_reach() {
    for is_new in [false, true] {
        let mut network = with_isolated_node(Loss::Tcp);
        if is_new {
            network.join();
        } else {
            network.impair(1, Some(Loss::Everything), Some(Loss::Everything));
            network.run(5);
            network.expect(&[0], 1, &["down"]);
            network.losses.retain(|path, _| *path == (0, 2));
        }
        network.run(5);
        assert!(network.nodes[0].core.is_up(&peer(2).node), "{is_new}");
        network.losses.clear();
        network.run(15);
        assert!(network.nodes.iter().all(|it| it.working_links.is_empty()));
    }
}

#[test]
fn a_node_that_joins_does_not_restore_one_whose_links_stall() {
    let large = Some(Loss::LargePackets);
    for (inbound, outbound) in [(large, large), (large, None), (None, large)] {
        let mut network = Network::of(3);
        network.impair(2, inbound, outbound);
        network.run(10);
        network.expect(&[0, 1], 2, &["excluded", "down"]);
        network.join();
        network.impair(2, inbound, outbound);
        network.run(20);
        network.expect(&[0, 1], 2, &[]);
    }
}

#[test]
fn an_isolated_node_times_out_only_a_grace_period_after_its_gossip_ends() {
    let mut network = with_isolated_node(Loss::Tcp);
    network.run(2 * GRACE_SECONDS);
    network.expect(&[0, 1], 2, &[]);
    network.impair(2, None, Some(Loss::Everything));
    network.run(GRACE_SECONDS - 1);
    network.expect(&[0, 1], 2, &["included"]);
    network.run(2);
    network.expect(&[0, 1], 2, &["gone"]);
}

#[test]
fn a_node_stays_isolated_while_others_fail_and_join() {
    let mut network = with_isolated_node(Loss::Everything);
    network.impair(1, Some(Loss::Everything), Some(Loss::Everything));
    network.run(5);
    network.join();
    network.impair(1, Some(Loss::Everything), Some(Loss::Everything));
    network.impair(2, Some(Loss::Everything), None);
    network.run(20);
    network.expect(&[0], 2, &[]);
    network.expect(&[3], 2, &["up", "excluded", "down"]);
}

#[test]
fn only_two_nodes_that_are_half_of_all_isolate_others() {
    for (nodes, healthy, is_isolated) in [(2, 1, false), (4, 2, true), (5, 2, false), (5, 3, true)]
    {
        let mut network = Network::of(nodes);
        (healthy..nodes).for_each(|sick| network.impair(sick, Some(Loss::Tcp), None));
        network.run(20);
        for (index, node) in network.nodes.iter().enumerate() {
            let down = node.changes.iter().filter(|it| it.1 == "down").count();
            let expected = usize::from(is_isolated && index < healthy) * (nodes - healthy);
            assert_eq!(down, expected, "n{index} with {healthy} of {nodes}");
        }
    }
}
