//! Joining a cluster: reachable seeds, unreachable seeds, and refusals.
//!
//! A refused node exits with 1, and its error names the reason and the address. The refusing node
//! is unaffected.

use std::net::TcpListener;

use headcount::membership::NodeId;

use crate::process::{Node, Plan, cluster, plans, program, state_of};
use crate::wait::blocking_until;

fn wait_all_up(nodes: &mut [Node]) {
    let names: Vec<String> = nodes.iter().map(|node| node.plan.name.clone()).collect();
    for node in nodes {
        for name in &names {
            node.eventually("MEMBERS", &format!("{name} is up"), |lines| {
                state_of(lines, name) == Some("up")
            });
        }
    }
}

#[test]
fn a_node_without_seeds_is_ready_as_the_first() {
    let mut node = Plan::new("a").spawn();
    let line = node.ready();
    assert_eq!(
        line,
        format!(
            "ready a {} cluster=test members=1 by=first",
            node.plan.address
        )
    );
    node.logs("no seeds are set");
    let logged = node.log_lines("no seeds are set");
    assert!(
        logged[0].contains(" INFO ") && logged[0].contains("set the same `seeds` on every node"),
        "{logged:?}"
    );
}

/// Nodes that list only themselves as seeds form one-node clusters. The log must warn the operator.
#[test]
fn a_node_whose_seeds_name_only_itself_warns_that_it_serves_alone() {
    let plan = Plan::new("a");
    let mut node = plan.clone().seeds([&plan]).start();
    node.logs("the seed list contains only this node");
    let logged = node.log_lines("the seed list contains only this node");
    assert!(
        logged[0].contains(" WARN ") && logged[0].contains(&plan.address),
        "{logged:?}"
    );
    assert!(
        logged[0].contains("add other nodes to `seeds`"),
        "{logged:?}"
    );
    let mut second = Plan::new("b").seeds([&plan]).start();
    wait_all_up(std::slice::from_mut(&mut second));
    node.eventually("MEMBERS", "b is up", |lines| {
        state_of(lines, "b") == Some("up")
    });
}

/// A first node without seeds would be briefly empty after a restart.
#[test]
fn nodes_with_identical_seeds_join_and_the_first_resynchronises_on_restart() {
    let bare = ["a", "b"].map(Plan::new);
    let plans = bare.clone().map(|plan| plan.seeds(&bare));
    let mut nodes = plans.map(|plan| plan.spawn());
    for node in &mut nodes {
        node.ready();
    }
    wait_all_up(&mut nodes);
    let [mut first, mut second] = nodes;
    first.ask("SADD lobby alice");
    second.eventually_shows("SMEMBERS lobby", &["\"alice\""]);
    let mut first = first.kill().spawn();
    assert!(first.ready().ends_with(" by=synchronised(b)"));
    assert_eq!(
        first.ask("SMEMBERS lobby"),
        ["1) \"alice\""],
        "readable as soon as it is ready"
    );
}

/// An operator can query a node to find out why it is not ready.
#[test]
fn members_and_stats_work_before_a_node_is_ready_and_data_commands_wait() {
    let dead = Plan::new("dead");
    let mut node = Plan::new("a")
        .seeds([&dead])
        .flags(&["--join-timeout", "5m"])
        .spawn();
    assert!(node.ask("STATS").contains(&"keys:0".to_owned()));
    assert_eq!(state_of(&node.ask("MEMBERS"), "a"), Some("up"));
    node.send("SADD lobby alice\n");
    let _dead = dead.spawn();
    node.ready();
    assert_eq!(
        node.message(),
        "(integer) 1",
        "the reply follows the ready line"
    );
}

/// A long name is shortened on the wire. Peers show the short form; the node itself shows the full
/// name.
#[test]
fn nodes_with_long_pod_names_find_each_other() {
    let names = [
        "game-server-eu-west-1-7d9f8b6c5d-x2x9k",
        "game-server-eu-west-1-7d9f8b6c5d-p7q4z",
    ];
    let known_as = names.map(|name| NodeId::new(name).unwrap().as_str().to_owned());
    let mut nodes = plans(names).map(|plan| plan.spawn());
    for (node, name) in nodes.iter_mut().zip(names) {
        let line = node.ready();
        assert!(line.starts_with(&format!("ready {name} ")), "{line}");
    }
    for (index, node) in nodes.iter_mut().enumerate() {
        let (me, peer) = (names[index], &known_as[1 - index]);
        let lines = node.eventually("MEMBERS", "the other is up", |lines| {
            state_of(lines, peer) == Some("up")
        });
        assert_eq!(
            (state_of(&lines, me), lines.len()),
            (Some("up"), 2),
            "{lines:?}"
        );
        node.logs(&format!("peers show this node as {}", known_as[index]));
    }
    nodes[0].ask("SADD lobby alice");
    nodes[1].eventually_shows("SMEMBERS lobby", &["\"alice\""]);
}

#[test]
fn nodes_can_be_started_in_any_order() {
    for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0]] {
        let plans = plans(["a", "b", "c"]);
        let mut nodes = order.map(|index| plans[index].spawn());
        for node in &mut nodes {
            node.ready();
        }
        wait_all_up(&mut nodes);
        nodes[2].ask("SADD lobby alice");
        nodes[0].eventually_shows("SMEMBERS lobby", &["\"alice\""]);
    }
}

#[test]
fn two_nodes_started_at_once_with_each_other_as_the_only_seed_find_each_other() {
    let mut nodes = plans(["a", "b"]).map(|plan| plan.spawn());
    for node in &mut nodes {
        node.ready();
    }
    wait_all_up(&mut nodes);
    nodes[0].ask("SADD lobby alice");
    nodes[1].ask("SADD lobby bob");
    for node in &mut nodes {
        node.eventually_shows("SMEMBERS lobby", &["\"alice\"", "\"bob\""]);
    }
    // When two nodes start together, one does not respond at first. That must not cause a warning.
    for node in &nodes {
        let warned: Vec<String> = node
            .log_lines("seed ")
            .into_iter()
            .filter(|line| line.contains(" WARN "))
            .collect();
        assert!(warned.is_empty(), "{warned:#?}");
    }
}

#[test]
fn the_first_seed_to_start_logs_one_line_and_no_warning_while_it_waits() {
    let [a, b, c] = ["a", "b", "c"].map(Plan::new);
    let plan = a.clone().seeds([&a, &b, &c]);
    let mut first = plan.flags(&["--join-timeout", "500ms"]).spawn();
    assert!(first.ready().ends_with("members=1 by=alone"));
    let _second = b.clone().seeds([&a]).start();
    first.logs(&format!("seed {} is now responding", b.address));
    let waiting = format!(
        "waiting for the other seeds to start: {}, {}",
        b.address, c.address
    );
    let logged = first.log_lines(&c.address);
    assert!(
        logged.len() == 1 && logged[0].contains(" INFO ") && logged[0].contains(&waiting),
        "{logged:#?}"
    );
}

#[test]
fn the_first_seed_to_start_warns_if_another_accepts_connections_without_answering() {
    let [a, silent] = ["a", "silent"].map(Plan::new);
    let _listener = TcpListener::bind(&silent.address).unwrap();
    let plan = a.clone().seeds([&a, &silent]);
    let node = plan.flags(&["--join-timeout", "500ms"]).spawn();
    node.logs("no seed was reached");
    assert!(node.log_lines("no seed was reached")[0].contains(" WARN "));
}

#[test]
fn doctor_reports_dead_seeds_on_a_member_and_on_a_new_node() {
    let doctor = |node: &Node| {
        let mut command = program();
        command.args(["doctor", "--cluster", "test", node.address()]);
        String::from_utf8(command.output().unwrap().stdout).unwrap()
    };
    let seed = Plan::new("a");
    let [mut a, b, _c] = [seed.clone(), Plan::new("b"), Plan::new("c")]
        .map(|plan| plan.seeds([&seed]).flags(&["--join-timeout", "1s"]).start());
    assert!(!doctor(&a).contains("no seed"));
    a.send("QUIT\n");
    assert!(a.exit().success());
    let new = Plan::new("d").seeds([&seed]);
    let new = new.flags(&["--join-timeout", "1s"]).spawn();
    for (node, expected) in [
        (&b, "on b, c: no seed is available, so a new or restarted"),
        (
            &new,
            "on d: the node has not loaded the cluster's data yet: it is waiting for its seeds",
        ),
    ] {
        let expected = format!("PROBLEM  {expected}");
        blocking_until(&expected, || doctor(node).contains(&expected));
    }
}

#[test]
fn a_dead_seed_is_logged_once_and_does_not_block_joining() {
    let dead = Plan::new("dead");
    let a = Plan::new("a");
    let mut first = a.start();
    first.ask("SADD lobby alice");
    let mut second = Plan::new("b")
        .seeds([&dead, &a])
        .flags(&["--join-timeout", "1s"])
        .start();
    assert_eq!(second.ask("SMEMBERS lobby"), ["1) \"alice\""]);
    second.logs(&format!(
        "seed {} has not been reached for 1s",
        dead.address
    ));
    // Several gossip and probe rounds later, the warning has still been logged only once.
    first.ask("INCR later");
    second.eventually_shows("GET later", &["\"1\""]);
    let logged = second.log_lines(&dead.address);
    assert_eq!(logged.len(), 2, "{logged:#?}");
    assert!(
        logged[0].contains(" INFO ") && logged[1].contains(" WARN "),
        "INFO first, then WARN: {logged:#?}"
    );
}

#[test]
fn a_node_that_reaches_no_seed_says_so_and_waits_until_one_starts() {
    let late = Plan::new("late");
    let mut early = Plan::new("early")
        .seeds([&late])
        .flags(&["--join-timeout", "500ms"])
        .spawn();
    let waiting = "this node is not ready, and is waiting for its seeds";
    early.logs(waiting);
    let logged = early.log_lines(waiting);
    assert!(
        logged[0].contains(" WARN ")
            && logged[0].contains(&format!("it sees 0 of 1 ({}: ", late.address))
            && logged[0].contains("correct `seeds`"),
        "{logged:#?}"
    );
    assert!(!early.log().contains("continues"), "{}", early.log());
    let _late = late.start();
    assert!(early.ready().contains("members=2 by=synchronised"));
}

#[test]
fn two_new_nodes_with_a_mistyped_cluster_name_found_nothing_beside_the_old_one() {
    let [a, b, c] = plans(["a", "b", "c"]);
    // A node that is refused from the start, and accepted by nobody, does not start at all.
    let mut first = b.cluster("tset").spawn();
    first.logs("is listening on");
    let old = a.without_seeds().start();
    first.logs("refused this node");
    let second = c.cluster("tset").spawn();
    let reason = format!("is waiting for its seeds: {} refuses it", old.address());
    first.logs(&reason);
    second.logs(&reason);
    old.kill();
    first.ready();
}

#[test]
fn with_require_join_unreachable_seeds_are_fatal_and_are_listed() {
    let [dead, other] = ["dead", "other"].map(Plan::new);
    let plan =
        Plan::new("a")
            .seeds([&dead, &other])
            .flags(&["--join-timeout", "500ms", "--require-join"]);
    let mut node = plan.spawn();
    assert_eq!(node.exit().code(), Some(1));
    let error = node.error();
    assert!(
        error.contains(&dead.address) && error.contains(&other.address),
        "{error}"
    );
}

#[test]
fn a_joiner_that_waits_for_a_silent_node_logs_this_under_its_own_name() {
    let [a, _b, c] = cluster(["a", "b", "c"]);
    c.pause();
    let joiner = Plan::new("joiner").seeds([&a.plan]).start();
    joiner.logs("joining: waiting for c");
    let logged = joiner.log_lines("joining: waiting for c");
    assert!(
        logged.len() == 1 && logged[0].contains("node=joiner"),
        "{logged:#?}\n{}",
        joiner.log()
    );
}

#[test]
fn a_node_refused_by_another_cluster_reports_why() {
    let a = Plan::new("a").cluster("arena");
    let mut first = a.start();
    let mut second = Plan::new("b").cluster("castle").seeds([&a]).spawn();
    assert_eq!(second.exit().code(), Some(1));
    let error = second.error();
    assert!(
        error.contains(&a.address) && error.contains("\"arena\""),
        "{error}"
    );
    assert_eq!(first.ask("MEMBERS").len(), 1);
}

#[test]
fn a_node_with_a_weaker_home_requires_is_refused_with_the_reason() {
    let a = Plan::new("a");
    let mut first = a.start();
    let b = Plan::new("b").flags(&["--home-requires", "any"]);
    let mut second = b.seeds([&a]).spawn();
    assert_eq!(second.exit().code(), Some(1));
    let error = second.error();
    assert!(
        error.contains("its `home_requires` is majority, and this node's is any"),
        "{error}"
    );
    assert_eq!(first.ask("MEMBERS").len(), 1);
}

#[test]
fn a_duplicate_node_name_is_refused_with_the_reason() {
    let a = Plan::new("a");
    let b = Plan::new("b").seeds([&a]);
    let mut first = a.start();
    let mut second = b.start();
    let mut same_name = Plan::new("b")
        .seeds([&a])
        .flags(&["--join-timeout", "1s"])
        .spawn();
    assert_eq!(same_name.exit().code(), Some(1));
    let error = same_name.error();
    assert!(error.contains('b') && error.contains(&b.address), "{error}");
    second.ask("SADD lobby bob");
    first.eventually_shows("SMEMBERS lobby", &["\"bob\""]);
}

#[test]
fn when_clusters_merge_the_older_of_two_nodes_with_one_name_exits() {
    let (one, other) = (Plan::new("b"), Plan::new("b"));
    let mut first = one.start();
    let mut second = other.start();
    let (x, y) = (Plan::new("x").seeds([&one]), Plan::new("y").seeds([&other]));
    let _peers = [x.start(), y.start()];
    let mut bridge = Plan::new("c").seeds([&x, &y]).start();
    let founded = second.log_lines("has founded the cluster").remove(0);
    let id = founded.split_whitespace().rev().nth(1).unwrap();
    bridge.eventually_shows(&format!("MERGE {id}"), &["OK"]);
    assert_eq!(first.exit().code(), Some(1));
    assert!(first.error().contains(&other.address), "{}", first.error());
    second.ask("SADD lobby bob");
    bridge.eventually_shows("SMEMBERS lobby", &["\"bob\""]);
}

#[test]
fn a_port_in_use_is_reported_with_the_address() {
    let plan = Plan::new("a");
    let _taken = TcpListener::bind(&plan.address).unwrap();
    let mut node = plan.spawn();
    assert_eq!(node.exit().code(), Some(1));
    let error = node.error();
    assert!(error.contains(&plan.address), "{error}");
}
