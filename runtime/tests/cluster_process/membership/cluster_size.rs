//! `cluster_size`: nodes that wait for the expected number of members before they are ready.

use crate::cli::ask::{ask, stdout_text};
use crate::membership::keys::{keygen, with_config};
use crate::monitoring::http::get;
use crate::process::{Plan, free_address, plans};

#[test]
fn a_node_below_cluster_size_reports_why_it_waits_and_continues_on_proceed() {
    let http_address = free_address();
    let flags = [
        "--cluster-size",
        "3",
        "--join-timeout",
        "100ms",
        "--http",
        &http_address,
    ];
    let mut node = Plan::new("a")
        .seeds([&Plan::new("elsewhere")])
        .flags(&flags)
        .spawn();
    let reason =
        "is waiting for more nodes: 1 of 3 nodes (cluster_size) have connected, and it needs 2";
    node.logs(reason);
    assert!(!node.log().contains("continues"), "{}", node.log());
    assert_eq!(get(&http_address, "/health", "").0, 200);
    let (status, text) = get(&http_address, "/ready", "");
    assert_eq!(status, 503);
    assert!(
        text.starts_with(&format!("joining: this node {reason}. Start the")),
        "{text}"
    );
    assert!(stdout_text(&ask(&node, &["MEMBERS"])).contains(reason));
    assert!(stdout_text(&ask(&node, &["SCARD", "players"])).starts_with("(error) LOADING"));
    let emitter = headcount::Emitter::connect_to("test", node.address());
    let refused = tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(emitter)
        .unwrap_err();
    assert!(
        refused.to_string().contains("is not accepting clients"),
        "{refused}"
    );

    assert_eq!(stdout_text(&ask(&node, &["PROCEED"])), "OK\n");
    assert!(node.ready().ends_with("by=alone"));
    assert_eq!(get(&http_address, "/ready", "").0, 200);
    assert!(stdout_text(&ask(&node, &["PROCEED"])).contains("is not waiting"));
}

#[test]
fn two_of_three_nodes_with_another_key_do_not_form_a_second_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let [a, b, c] = plans(["a", "b", "c"]);
    let [old, new] =
        [keygen(), keygen()].map(|key| format!("keys = [{:?}]\ncluster_size = 3", key.trim()));
    // Started before the old node: two nodes that are refused from the start never get to accept
    // each other.
    let mut first = with_config(b, &new, &directory).spawn();
    first.logs("is listening on");
    let survivor = with_config(a.clone().without_seeds(), &old, &directory).spawn();
    first.logs("refused this node");
    let mut second = with_config(c, &new, &directory).spawn();
    for node in [&first, &second] {
        node.logs(
            "2 of 3 nodes (cluster_size) have connected, and it needs 3, because a node with \
             different keys",
        );
    }
    survivor.kill();
    let _third = with_config(a, &new, &directory).start();
    first.ready();
    second.ready();
}

#[test]
fn a_seed_with_another_key_detects_the_older_cluster_when_contacted() {
    let directory = tempfile::tempdir().unwrap();
    let [old, new] =
        [keygen(), keygen()].map(|key| format!("keys = [{:?}]\ncluster_size = 3", key.trim()));
    let seed = Plan::new("seed");
    let survivor = with_config(Plan::new("survivor").seeds([&seed]), &old, &directory).spawn();
    survivor.logs("is listening on");
    with_config(seed, &new, &directory)
        .spawn()
        .logs("it needs 3, because a node with different keys or settings is running");
}
