//! Logging of killed and paused nodes: they are reported as silent, not as a network problem.

use rustix::process::Signal;

use crate::process::{Node, Plan};

const NETWORK_WARNINGS: [&str; 4] = [
    "gossip is arriving",
    "links with live nodes are broken",
    "this node cannot connect to",
    "MTU",
];

fn check_failure_logs(count: usize, killed: usize) {
    let plans: Vec<Plan> = (0..count)
        .map(|index| Plan::new(&format!("n{index}")).timer("detection_time", "3s"))
        .collect();
    let mut nodes: Vec<Node> = plans
        .iter()
        .map(|plan| plan.clone().seeds(&plans[..2]).spawn())
        .collect();
    let all_linked = |node: &mut Node, others: usize| {
        let linked = |lines: &[String]| {
            lines
                .iter()
                .filter(|line| line.contains(" linked "))
                .count()
                == others
        };
        node.eventually("MEMBERS", "all are linked", linked);
    };
    for node in &mut nodes {
        node.ready();
        all_linked(node, count - 1);
    }
    let before: Vec<usize> = nodes.iter().map(|node| node.log().len()).collect();
    nodes.truncate(count - killed);
    let (paused, others) = nodes.split_last().unwrap();
    paused.pause();
    for node in others {
        node.logs(&format!(
            "the link with {} ended: the peer sent nothing",
            paused.plan.name
        ));
        for lost in &plans[others.len()..] {
            let silent = format!("{} is not responding", lost.name);
            node.logs(&silent);
            let line = &node.log_lines(&silent)[0];
            assert!(line.to_lowercase().contains("restart it"), "{line}");
        }
    }
    paused.signal(Signal::CONT);
    for (node, before) in nodes.iter_mut().zip(before) {
        all_linked(node, count - killed - 1);
        let log = node.log().split_off(before);
        assert_eq!(
            log.lines().find(|line| NETWORK_WARNINGS
                .iter()
                .any(|warning| line.contains(warning))),
            None
        );
    }
}

#[test]
fn killed_and_paused_nodes_are_not_logged_as_network_problems() {
    check_failure_logs(4, 1);
}

#[test]
#[ignore = "fifty processes; ./test --long runs it"]
fn after_ten_kills_among_fifty_each_log_names_each_dead_node() {
    check_failure_logs(50, 10);
}
