//! Releases before 0.1.5, which cannot run beside this one.

use std::path::PathBuf;

use rustix::process::Signal;

#[cfg(feature = "resp")]
use super::upgrade::connect_when_ready;
use super::upgrade::{assert_healthy, new_plan, released_binary};
use crate::process::{Node, Plan};

const ADVICE: &str = "upgrade all nodes to 0.1.8 first";

fn binary_of_0_1_8() -> PathBuf {
    let path = std::env::var_os("HEADCOUNT_0_1_8");
    path.expect("HEADCOUNT_0_1_8 is that release's binary")
        .into()
}

#[test]
#[ignore = "needs HEADCOUNT_RELEASED, a program before 0.1.5, and HEADCOUNT_0_1_8"]
fn a_cluster_is_refused_and_then_upgraded_through_0_1_8() {
    let bare = ["a", "b", "c"].map(new_plan);
    let plans = bare.clone().map(|plan| plan.seeds(&bare));
    let released = plans.clone().map(|it| it.binary(released_binary()));
    let mut nodes: Vec<Node> = released.iter().map(Plan::spawn).collect();
    for node in &mut nodes {
        node.ready();
        node.ask("SUBSCRIBE chat");
    }
    let mut refused = new_plan("new").seeds(&bare).spawn();
    assert!(!refused.exit().success());
    refused.logs(ADVICE);

    let intermediate = plans.clone().map(|it| it.binary(binary_of_0_1_8()));
    let (mut entries, mut ticket) = (Vec::new(), 0);
    for (index, plan) in intermediate
        .iter()
        .enumerate()
        .chain(plans.iter().enumerate())
    {
        for node in &mut nodes {
            let entry = format!("entry-{}", entries.len());
            node.ask(&format!("SADD rows {entry}"));
            entries.push(format!("{entry:?}"));
        }
        nodes[index].signal(Signal::TERM);
        assert!(nodes[index].exit().success());
        nodes[index] = plan.start();
        nodes[index].ask("SUBSCRIBE chat");
        assert_healthy(&mut nodes, &entries, &mut ticket);
    }
}

#[test]
#[ignore = "needs HEADCOUNT_RELEASED, a program before 0.1.5, and HEADCOUNT_0_1_8"]
fn a_deploy_ends_at_a_first_node_that_has_no_seeds() {
    let first = new_plan("first");
    let mut old_first = first.clone().binary(released_binary()).start();
    let second = new_plan("second").seeds([&first]);
    let mut second = second.binary(released_binary()).start();
    second.ask("SADD lobby alice");
    old_first.signal(Signal::TERM);
    assert!(old_first.exit().success());

    let mut refused = first.spawn();
    assert!(!refused.exit().success());
    refused.logs(ADVICE);

    let mut intermediate = first.binary(binary_of_0_1_8()).start();
    intermediate.eventually_shows("SMEMBERS lobby", &["\"alice\""]);
}

#[test]
#[ignore = "needs HEADCOUNT_RELEASED, a program before 0.1.5"]
fn an_old_node_does_not_stop_an_upgraded_cluster() {
    let plan = new_plan("a");
    let mut a = plan.start();
    let _b = new_plan("b").seeds([&plan]).start();
    let old = new_plan("old").seeds([&plan]).binary(released_binary());
    assert!(!old.spawn().exit().success());
    a.logs(ADVICE);
    assert_eq!(a.ask("MEMBERS").len(), 2);
}

#[cfg(feature = "resp")]
#[test]
#[ignore = "needs HEADCOUNT_RELEASED, the program of release 0.1.3 or later"]
fn a_sorted_set_that_a_release_has_stored_keeps_its_type() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    let plan = new_plan("a").flags(&[
        "--resp-listen",
        "127.0.0.1:0",
        "--resp-mode",
        "primary",
        "--data-dir",
        path,
    ]);
    let mut old = plan.clone().binary(released_binary()).spawn();
    assert_eq!(
        connect_when_ready(&mut old).call("ZADD delayed 1 job"),
        ":1"
    );
    old.signal(Signal::TERM);
    old.exit();
    let mut new = plan.spawn();
    let mut client = connect_when_ready(&mut new);
    let replies = ["TYPE delayed", "HSET counts a 1", "TYPE counts"].map(|it| client.call(it));
    assert_eq!(replies, ["+zset", ":1", "+hash"]);
}
