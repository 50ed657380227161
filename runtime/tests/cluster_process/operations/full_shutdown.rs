//! Full cluster shutdown: all nodes exit at once while writing, and restart in any order.
//!
//! Each node writes numbered steps. After the restart, a prefix of its steps must be present, each
//! exactly once. The prefix includes every step that was saved or, for a graceful leave,
//! acknowledged. The one-second durability bound is tested separately, on a simulated clock.

use std::ops::Range;

use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rustix::process::Signal;

use crate::process::{Node, plans, values};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// The number of steps that are acknowledged first, and the number that then race with the
/// shutdown.
const ACKNOWLEDGED_STEPS: usize = 100;
const RACING_STEPS: usize = 200;

fn commands(key: &str, steps: Range<usize>) -> String {
    let step = |n| {
        format!(
            "SADD {key}:last {}\nSREM {key}:last {n}\nRPUSH {key}:list {n}\nINCR {key}:count\n",
            n + 1
        )
    };
    steps.map(step).collect::<Vec<_>>().concat()
}

fn numbers(node: &mut Node, command: &str) -> Vec<usize> {
    let lines = node.ask(command);
    let mut numbers: Vec<usize> = values(&lines)
        .iter()
        .filter_map(|it| it.trim_matches('"').parse().ok())
        .collect();
    numbers.sort_unstable();
    numbers
}

fn assert_recovered(node: &mut Node, key: &str) {
    let count = numbers(node, &format!("GET {key}:count"))[0];
    assert!(count >= ACKNOWLEDGED_STEPS, "{key}: only {count} steps");
    let list = numbers(node, &format!("LRANGE {key}:list 0 -1"));
    assert!(
        list.iter().copied().eq(0..list.len()) && (count..=count + 1).contains(&list.len()),
        "{key}: {list:?}"
    );
    let newest = numbers(node, &format!("SMEMBERS {key}:last"));
    assert!(
        !newest.is_empty() && newest.iter().all(|n| (count..=count + 1).contains(n)),
        "{key}: {newest:?} after {count}"
    );
}

fn shut_down_and_recover(rounds: usize) {
    let directory = tempfile::tempdir().unwrap();
    let flags = [
        "--cluster-size",
        "3",
        "--data-dir",
        directory.path().to_str().unwrap(),
    ];
    let mut plans = plans(NAMES).map(|plan| plan.flags(&flags));
    let mut rng = SmallRng::seed_from_u64(1);
    for round in 0..=rounds {
        plans.shuffle(&mut rng);
        let mut nodes = vec![plans[0].spawn(), plans[1].spawn()];
        let ready_first = if round % 3 == 1 { 2 } else { 0 };
        for node in &mut nodes[..ready_first] {
            node.ready();
        }
        nodes.push(plans[2].spawn());
        for node in &mut nodes[ready_first..] {
            node.ready();
        }
        // Afterwards every node has the contents of every data file.
        for node in &mut nodes {
            node.eventually_shows("SAVE 3", &["OK"]);
        }
        for node in &mut nodes {
            (0..round)
                .flat_map(|round| NAMES.map(|name| format!("{name}{round}")))
                .for_each(|key| assert_recovered(node, &key));
            assert_eq!(node.ask("SCARD online"), ["(integer) 0"]);
        }
        let signal = [Signal::KILL, Signal::TERM][round % 2];
        for (index, node) in nodes.iter_mut().enumerate() {
            assert_eq!(
                node.ask("ATOMIC INCR ticket"),
                [format!("(integer) {}", 3 * round + index + 1)]
            );
            node.ask("OWNED SADD online somebody");
            node.ask(&commands(
                &format!("{}{round}", node.plan.name),
                0..ACKNOWLEDGED_STEPS,
            ));
            if signal == Signal::KILL {
                assert_eq!(node.ask("SAVE"), ["OK"]);
            }
        }
        for node in &mut nodes {
            node.send(&commands(
                &format!("{}{round}", node.plan.name),
                ACKNOWLEDGED_STEPS..ACKNOWLEDGED_STEPS + RACING_STEPS,
            ));
        }
        for node in &nodes {
            node.signal(signal);
        }
        for node in &mut nodes {
            assert_eq!(node.exit().success(), signal == Signal::TERM);
        }
    }
}

#[test]
fn a_cluster_recovers_its_data_after_sigkill_and_after_sigterm() {
    shut_down_and_recover(2);
}

#[test]
#[ignore = "takes minutes"]
fn a_cluster_recovers_from_twenty_shutdowns_of_each_kind() {
    shut_down_and_recover(40);
}
