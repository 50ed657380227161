//! Port ranges: processes with identical settings on one machine, each on the first free port of
//! the range.

use std::net::{TcpListener, UdpSocket};

use rustix::process::Signal;

use crate::ports::free_ports;
use crate::process::{Node, Plan, state_of};

/// A plan that all processes share, and the first port of its range.
fn shared_plan(host: &str, count: u16) -> (Plan, u16) {
    let first = free_ports(count);
    let [mut plan, mut seed] = [Plan::new("game"), Plan::new("seed")];
    plan.address = format!("{host}:{first}-{}", first + count - 1);
    seed.address = plan.address.replace("127.0.0.1", "localhost");
    (plan.seeds([&seed]), first)
}

fn wait_for_state(node: &mut Node, port: u16, state: Option<&str>) {
    let name = format!("game:{port}");
    node.eventually("MEMBERS", &format!("{name} is {state:?}"), |lines| {
        state_of(lines, &name) == state
    });
}

fn assert_no_warnings(node: &Node) {
    assert_eq!(node.log_lines(" WARN "), [""; 0], "{}", node.log());
}

#[test]
fn simultaneous_processes_take_one_port_each_and_find_each_other() {
    for host in ["127.0.0.1", "[::1]"] {
        let (plan, first) = shared_plan(host, 6);
        let mut nodes = [plan.spawn(), plan.spawn(), plan.spawn(), plan.spawn()];
        let ready = nodes.each_mut().map(Node::ready);
        for port in first..first + 4 {
            let start = format!("ready game:{port} {host}:{port} cluster=test ");
            assert_eq!(
                ready.iter().filter(|line| line.starts_with(&start)).count(),
                1,
                "{ready:?}"
            );
        }
        for node in &mut nodes {
            (first..first + 4).for_each(|port| wait_for_state(node, port, Some("up")));
            assert_no_warnings(node);
        }
    }
}

#[test]
fn a_replacement_starts_beside_its_predecessor_and_freed_ports_are_reused() {
    let (plan, first) = shared_plan("127.0.0.1", 2);
    let mut old = plan.start();
    old.logs("this node is the first");
    old.ask("SADD lobby alice");
    let mut running = old;
    for port in [first + 1, first, first + 1] {
        let mut next = plan.spawn();
        let line = next.ready();
        assert!(
            line.starts_with(&format!("ready game:{port} ")) && line.contains("by=synchronised"),
            "{line}"
        );
        assert_eq!(next.ask("SMEMBERS lobby"), ["1) \"alice\""]);
        running.signal(Signal::TERM);
        assert!(running.exit().success());
        assert_no_warnings(&running);
        running = next;
    }
}

#[test]
fn a_port_in_use_for_only_tcp_or_only_udp_is_skipped() {
    let (plan, first) = shared_plan("127.0.0.1", 3);
    let _tcp = TcpListener::bind(("127.0.0.1", first)).unwrap();
    let udp = UdpSocket::bind(("127.0.0.1", first + 1)).unwrap();
    let mut node = plan.start();
    wait_for_state(&mut node, first + 2, Some("up"));
    let mut late = plan.spawn();
    assert_eq!(late.exit().code(), Some(1));
    let error = late.error();
    assert!(
        error.contains(&plan.address) && error.contains("a larger range"),
        "{error}"
    );
    drop(udp);
    let mut last = plan.start();
    wait_for_state(&mut last, first + 2, Some("up"));
}

#[test]
fn clusters_share_a_range() {
    let (plan, first) = shared_plan("127.0.0.1", 4);
    let other = plan.clone().cluster("other");
    let mut nodes = [plan.start(), other.start(), plan.start(), other.start()];
    for (node, [mine, theirs]) in nodes.iter_mut().zip([[0, 2], [1, 3], [0, 2], [1, 3]]) {
        wait_for_state(node, first + mine, Some("up"));
        wait_for_state(node, first + theirs, Some("up"));
        assert_eq!(node.ask("MEMBERS").len(), 2);
    }
}

#[test]
#[cfg(feature = "http")]
fn each_process_serves_http_on_its_own_port() {
    let http_port = free_ports(2);
    let flag = format!("127.0.0.1:{http_port}-{}", http_port + 1);
    let plan = shared_plan("127.0.0.1", 3).0.flags(&["--http", &flag]);
    let _nodes = [plan.start(), plan.start()];
    for port in [http_port, http_port + 1] {
        assert_eq!(
            crate::monitoring::http::get(&format!("127.0.0.1:{port}"), "/ready", "").0,
            200
        );
    }
    let mut late = plan.spawn();
    assert_eq!(late.exit().code(), Some(1));
    assert!(
        late.error()
            .contains(&format!("ports up to {}", http_port + 1)),
        "{}",
        late.error()
    );
}

/// A client accepts the same port range as a node.
#[test]
fn a_client_finds_any_running_node_in_the_range() {
    let (plan, _) = shared_plan("127.0.0.1", 3);
    let (first, _second) = (plan.start(), plan.start());
    first.kill();
    let mut ask = crate::process::program();
    let output = ask
        .args(["ask", "--cluster", "test", &plan.address, "PING"])
        .output()
        .unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "PONG\n",
        "{output:?}"
    );
}

#[test]
fn a_single_process_takes_the_port_of_the_newest_data_file() {
    let (folder, (plan, first)) = (tempfile::tempdir().unwrap(), shared_plan("127.0.0.1", 2));
    let plan = plan.flags(&["--data-dir", folder.path().to_str().unwrap()]);
    for (mut node, score) in [(plan.start(), 1), (plan.start(), 2)] {
        node.ask(&format!("SET score {score}"));
        node.signal(Signal::TERM);
        assert!(node.exit().success());
    }
    let mut node = plan.start();
    wait_for_state(&mut node, first + 1, Some("up"));
    assert_eq!(node.ask("GET score"), ["\"2\""]);
}
