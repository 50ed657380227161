//! The last nodes of a cluster without `data_dir`, stopped by a supervisor's signals.

use std::path::Path;

use headcount::config::ClusterKey;
use rustix::process::Signal;

use crate::process::{Node, Plan, plans};

fn spawn_in(directory: &Path, plan: &Plan) -> Node {
    let mut command = plan.command();
    command
        .current_dir(directory)
        .env("HEADCOUNT_SAVE_ON_LEAVE", "true");
    Node::spawn(plan.clone(), command)
}

fn start_in<const N: usize>(directory: &Path, plans: &[Plan; N]) -> [Node; N] {
    let mut nodes = plans.each_ref().map(|plan| spawn_in(directory, plan));
    for node in &mut nodes {
        node.ready();
    }
    nodes
}

#[test]
fn nodes_on_loopback_that_stop_together_keep_every_write() {
    let (directory, plans) = (tempfile::tempdir().unwrap(), plans(["a", "b", "c"]));
    for (round, signal) in [Signal::TERM, Signal::INT, Signal::TERM]
        .into_iter()
        .enumerate()
    {
        let mut nodes = start_in(directory.path(), &plans);
        let count = format!("(integer) {}", round * nodes.len());
        assert_eq!(nodes[0].ask("SCARD visits"), [count]);
        for (index, node) in nodes.iter_mut().enumerate() {
            node.ask(&format!("SADD visits {round}-{index}"));
        }
        for node in &nodes {
            node.signal(signal);
        }
        for node in &mut nodes {
            assert!(node.exit().success(), "{}", node.log());
        }
    }
}

#[test]
fn a_slow_leave_saves_the_data_before_a_supervisor_kills_the_node() {
    let (directory, plans) = (tempfile::tempdir().unwrap(), plans(["a", "b"]));
    let [mut a, mut b] = start_in(directory.path(), &plans);
    // The leave waits for this member to acknowledge the write.
    b.signal(Signal::KILL);
    b.exit();
    a.ask("SADD banned mallory");
    a.signal(Signal::TERM);
    a.logs("saved the cluster's data as a precaution");
    a.kill();
    let [mut a, _b] = start_in(directory.path(), &plans);
    assert_eq!(a.ask("SCARD banned"), ["(integer) 1"]);
}

#[test]
fn the_exit_code_shows_that_the_data_could_not_be_saved() {
    let directory = tempfile::tempdir().unwrap();
    let [mut node] = start_in(directory.path(), &[Plan::new("a")]);
    node.ask("SADD banned mallory");
    directory.close().unwrap();
    node.signal(Signal::TERM);
    assert_eq!(node.exit().code(), Some(1));
    assert!(node.error().contains("could not save the cluster's data"));
}

#[test]
fn the_exit_code_shows_that_the_last_node_on_a_network_has_lost_the_data() {
    let mut plan = Plan::new("a");
    let advertise = plan.address.clone();
    plan.address = advertise.replace("127.0.0.1", "0.0.0.0");
    let mut command = plan.command();
    command
        .env("HEADCOUNT_ADVERTISE", advertise)
        .env("HEADCOUNT_SAVE_ON_LEAVE", "true")
        .env("HEADCOUNT_KEYS", ClusterKey::generate().to_base64());
    let mut node = Node::spawn(plan, command);
    node.ready();
    node.ask("SADD banned mallory");
    node.signal(Signal::TERM);
    assert_eq!(node.exit().code(), Some(1));
    assert!(node.error().contains("the cluster's data is lost"));
}
