//! Two clusters with the same name, and what their operator sees.

use crate::process::{Node, Plan, plans, program, state_of};
use crate::wait::blocking_until;

const QUICK: &[&str] = &["--join-timeout", "500ms"];

fn doctor(node: &Node) -> String {
    let mut command = program();
    command.args(["doctor", "--cluster", "test", node.address()]);
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

/// The id in the command that a text suggests.
fn suggested_id(text: &str) -> &str {
    let (_, rest) = text.split_once("MERGE ").unwrap();
    &rest[..16]
}

#[test]
fn a_reused_address_keeps_two_clusters_apart_until_an_operator_merges_them() {
    let [first, second, reused] = ["first", "second", "reused"].map(Plan::new);
    let mut production = first.clone().seeds([&first]).flags(QUICK).start();
    let plan = second.clone().seeds([&second, &reused]);
    let mut staging = plan.flags(QUICK).start();
    production.ask("SADD players alice");
    staging.ask("SADD players tester");

    let mut reused = reused.seeds([&first]).flags(QUICK).start();
    let warning = "another cluster has this one's name and keys";
    for (node, expected) in [
        (&staging, "a seed leads to reused at"),
        (&reused, "has this node as a seed"),
    ] {
        node.logs(warning);
        blocking_until(expected, || doctor(node).contains(expected));
    }
    assert_eq!(reused.ask("SMEMBERS players"), ["1) \"alice\""]);
    assert_eq!(staging.ask("SMEMBERS players"), ["1) \"tester\""]);

    assert!(staging.ask("MERGE 1f")[0].contains("has met no other cluster with the id"));
    let id = suggested_id(&staging.log_lines(warning)[0]).to_owned();
    assert_eq!(staging.ask(&format!("MERGE {id}")), ["OK"]);
    for node in [&mut production, &mut staging] {
        node.eventually_shows("SMEMBERS players", &["\"alice\"", "\"tester\""]);
    }
    blocking_until("it is healthy", || !doctor(&staging).contains("stay apart"));
}

#[test]
fn a_data_file_joins_no_other_cluster_through_changed_seeds() {
    let directory = tempfile::tempdir().unwrap();
    let with_file = Plan::new("staging").flags(&["--data-dir", directory.path().to_str().unwrap()]);
    let mut staging = with_file.start();
    staging.ask("SADD players tester");
    staging.send("QUIT\n");
    assert!(staging.exit().success());
    let mut production = Plan::new("production").start();

    let mut staging = with_file.seeds([&production.plan]).spawn();
    staging.logs("this node is not ready, and is waiting for its seeds");
    assert_eq!(state_of(&production.ask("MEMBERS"), "staging"), None);

    let id = suggested_id(&doctor(&staging)).to_owned();
    let mut merge = program();
    merge.args(["ask", "--cluster", "test", staging.address(), "MERGE", &id]);
    assert!(merge.output().unwrap().status.success());
    staging.ready();
    production.eventually_shows("SMEMBERS players", &["\"tester\""]);
}

#[test]
fn the_last_node_to_stop_does_not_count_as_back_with_the_wrong_directory() {
    let directories = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [first, last, wrong] = directories.each_ref().map(|it| it.path().to_str().unwrap());
    let [a, b] = plans(["a", "b"]);
    let a = a.flags(&["--data-dir", first]);
    let with_directory = |path| b.clone().flags(&["--data-dir", path]);
    let mut nodes = [a.spawn(), with_directory(last).spawn()];
    for node in &mut nodes {
        node.ready();
    }
    nodes[1].ask("SAVE 2");
    for node in &mut nodes {
        node.ask(&format!("SET last {}", node.plan.name));
        node.send("QUIT\n");
        assert!(node.exit().success());
    }

    let (mut early, empty) = (a.spawn(), with_directory(wrong).spawn());
    empty.logs("is waiting for a newer data file, from b");
    empty.kill();
    let _late = with_directory(last).start();
    early.ready();
    early.eventually_shows("GET last", &["\"b\""]);
}

#[test]
fn a_data_file_returns_to_seeds_that_have_restarted_without_one() {
    let directory = tempfile::tempdir().unwrap();
    let seed = Plan::new("seed");
    let with_file = Plan::new("keeper").flags(&["--data-dir", directory.path().to_str().unwrap()]);
    let with_file = with_file.seeds([&seed]);
    let (first, mut keeper) = (seed.start(), with_file.start());
    keeper.ask("SADD players alice");
    keeper.ask("SAVE");
    keeper.kill();
    first.kill();

    let mut second = seed.start();
    let _keeper = with_file.start();
    second.eventually_shows("SMEMBERS players", &["\"alice\""]);
}
