//! Real packet filters that make a live node look crashed. `./test --full` runs these tests where
//! it can create [namespaces](crate::namespaces).

use rustix::process::Signal;

use crate::membership::faults::EXIT_DETECTED;
use crate::namespaces::{KEY, Namespace, ip, machines};
use crate::process::{Node, Plan, state_of};

const NAMES: [&str; 3] = ["a", "b", "c"];
const DOWN: &str = "its ephemeral entries are hidden";
const CRASH_DETECTED: &str = "Its port refuses connections";
const EXCLUDED: &str = "links with live nodes are broken";

/// Resets pass, because they are the rejections of the other machines.
const REJECT_TCP: &str = "tcp flags & rst == 0 reject with tcp reset";
const REJECT_UDP: &str = "meta l4proto udp reject";
/// A connection is established, and then reset at its first data.
const ACCEPT_THEN_RESET: &str = "tcp flags psh reject with tcp reset";

struct Network {
    nodes: [Node; 3],
    hosts: [Namespace; 3],
    _bridge: Namespace,
}

impl Network {
    /// Starts three linked nodes. `setup` is a script that prepares the third machine.
    fn start(setup: &str) -> Self {
        let (hosts, bridge) = machines();
        hosts[2].run(setup);
        let seeds = [0, 1, 2].map(|index| format!("{}:7946", ip(index)));
        let mut nodes = [0, 1, 2].map(|index| {
            let mut command = hosts[index].command(env!("CARGO_BIN_EXE_headcount"));
            command.args(["node", "--name", NAMES[index], "--listen", &seeds[index]]);
            command.args(["--seeds", &seeds.join(",")]);
            command.env("HEADCOUNT_KEYS", KEY);
            Node::spawn(Plan::new(NAMES[index]), command)
        });
        for (node, name) in nodes.iter_mut().zip(NAMES) {
            node.ready();
            node.ask(&format!("OWNED SADD online {name}"));
            for other in NAMES.into_iter().filter(|other| *other != name) {
                node.logs(&format!("linked with {other}"));
            }
        }
        let mut network = Self {
            nodes,
            hosts,
            _bridge: bridge,
        };
        network.wait_until_all_are_online();
        network
    }

    fn wait_until_all_are_online(&mut self) {
        for node in &mut self.nodes {
            node.eventually_shows("SMEMBERS online", &["\"a\"", "\"b\"", "\"c\""]);
        }
    }

    #[track_caller]
    fn assert_never_logged(&self, text: &str) {
        for node in &self.nodes {
            assert_eq!(node.log_lines(text), [""; 0]);
        }
    }

    /// Waits until the others have marked the third node Down, and asserts that they waited for the
    /// detection time.
    #[track_caller]
    fn assert_down_by_silence(&mut self) {
        for node in &mut self.nodes[..2] {
            node.logs("the link with c ended");
            node.eventually("MEMBERS", "c is down", |lines| {
                state_of(lines, "c") == Some("down")
            });
            node.logs("otherwise check its machine and network");
        }
        self.assert_never_logged(CRASH_DETECTED);
    }

    fn reject_between(&self, one: usize, other: usize, rules: &[&str]) {
        for (host, peer) in [(one, other), (other, one)] {
            for rule in rules {
                self.hosts[host].filter(&format!("ip saddr {} {rule}", ip(peer)));
            }
        }
    }

    fn heal(&mut self) {
        self.hosts
            .iter()
            .for_each(|host| host.run("nft flush ruleset"));
        self.wait_until_all_are_online();
        self.assert_never_logged(EXIT_DETECTED);
    }
}

#[test]
#[ignore = "needs network namespaces"]
fn a_kill_is_an_exit_even_if_the_address_then_refuses_nothing() {
    let network = Network::start("");
    network.hosts[2].filter("tcp flags syn drop");
    network.nodes[2].signal(Signal::KILL);
    for node in &network.nodes[..2] {
        node.logs(EXIT_DETECTED);
    }
}

#[test]
#[ignore = "needs network namespaces"]
fn a_firewall_that_drops_everything_is_no_evidence_of_an_exit() {
    let mut network = Network::start("");
    network.reject_between(0, 2, &["drop"]);
    network.reject_between(1, 2, &["drop"]);
    network.assert_down_by_silence();
    network.heal();
}

#[test]
#[ignore = "needs network namespaces"]
fn a_firewall_that_answers_with_icmp_errors_is_no_evidence_of_an_exit() {
    let mut network = Network::start("");
    network.reject_between(0, 2, &["meta l4proto != icmp reject"]);
    network.reject_between(1, 2, &["meta l4proto != icmp reject"]);
    for node in &network.nodes {
        node.logs(DOWN);
    }
    network.nodes[2].eventually_shows("SMEMBERS online", &["\"c\""]);
    network.heal();
}

#[test]
#[ignore = "needs network namespaces"]
fn a_node_stays_up_while_tcp_is_rejected_and_udp_passes() {
    let network = Network::start("");
    for host in &network.hosts {
        host.filter(REJECT_TCP);
    }
    network.nodes[0].logs(EXCLUDED);
    network.assert_never_logged(DOWN);
    network.assert_never_logged(EXIT_DETECTED);
}

#[test]
#[ignore = "needs network namespaces"]
fn a_node_stays_up_while_only_one_peer_is_rejected() {
    let network = Network::start("");
    network.reject_between(0, 2, &[REJECT_UDP, REJECT_TCP]);
    network.nodes[0].logs(EXCLUDED);
    network.assert_never_logged(DOWN);
    network.assert_never_logged(EXIT_DETECTED);
}

#[test]
#[ignore = "needs network namespaces"]
fn a_proxy_that_accepts_and_then_closes_is_no_evidence_of_a_crash() {
    let mut network = Network::start("");
    network.reject_between(0, 2, &[REJECT_UDP, ACCEPT_THEN_RESET]);
    network.reject_between(1, 2, &[REJECT_UDP, ACCEPT_THEN_RESET]);
    network.assert_down_by_silence();
    network.heal();
}

#[test]
#[ignore = "needs network namespaces"]
fn a_paused_node_with_reset_links_and_a_full_accept_queue_is_not_taken_for_crashed() {
    let mut network = Network::start("echo 1 >/proc/sys/net/core/somaxconn");
    network.nodes[2].pause();
    network.hosts[2].filter(ACCEPT_THEN_RESET);
    network.assert_down_by_silence();
    network.hosts[2].run("nstat -asz TcpExtListenOverflows | grep -q 'Overflows  *[1-9]'");
    network.nodes[2].signal(Signal::CONT);
    network.heal();
}

#[test]
#[ignore = "needs network namespaces"]
fn a_firewall_that_rejects_everything_is_a_partition_and_heals_as_one() {
    let mut network = Network::start("");
    network.reject_between(0, 2, &[REJECT_UDP, REJECT_TCP]);
    network.reject_between(1, 2, &[REJECT_UDP, REJECT_TCP]);
    for node in &mut network.nodes {
        node.logs(CRASH_DETECTED);
        node.ask("INCR games");
    }
    network.nodes[0].eventually_shows("SMEMBERS online", &["\"a\"", "\"b\""]);
    network.nodes[2].eventually_shows("SMEMBERS online", &["\"c\""]);
    network.heal();
    for node in &mut network.nodes {
        node.eventually_shows("GET games", &["\"3\""]);
    }
    network.assert_never_logged("new incarnation");
}
