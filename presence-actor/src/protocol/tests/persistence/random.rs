//! Random writes, cuts, checkpoints, crashes and restarts.

use proptest::prelude::*;

use super::cluster::{FORGET_ROUNDS, PersistentCluster, SMALL};
use crate::protocol::tests::replication::convergence::{
    self, assert_same_view, perform, test_config,
};
use crate::types::limits::Limits;

const NODES: usize = 3;

#[derive(Debug, Clone)]
enum Step {
    Common(convergence::Step),
    /// Increments the counters, adds a member, and persists.
    Increment(usize),
    /// Deletes the second counter, which is incremented together with the first.
    Reset(usize),
    Rewrite(usize, usize),
    Crash(usize),
    Restart(usize),
    Leave(usize),
    Rounds(usize),
    /// All nodes run, and are linked.
    Heal,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        60 => convergence::step(NODES).prop_map(Step::Common),
        10 => (0..NODES).prop_map(Step::Increment),
        8 => (0..NODES, 1..6_usize).prop_map(|(node, pages)| Step::Rewrite(node, pages)),
        1 => (0..NODES).prop_map(Step::Reset),
        1 => (0..NODES).prop_map(Step::Crash),
        5 => (0..NODES).prop_map(Step::Restart),
        1 => (0..NODES).prop_map(Step::Leave),
        5 => (1..80_usize).prop_map(Step::Rounds),
        4 => Just(Step::Heal),
    ]
}

fn heal(cluster: &mut PersistentCluster) {
    for node in 0..NODES {
        if !cluster.files[node].is_open {
            cluster.restore(node);
            cluster.join(node);
        }
        (0..node).for_each(|other| cluster.link(node, other));
    }
}

fn run(oplog_bytes: usize, steps: &[Step]) {
    let mut cluster = PersistentCluster::with_limits(
        NODES,
        &Limits {
            oplog_bytes,
            ..Limits::default()
        },
        SMALL,
    );
    let sum = |cluster: &PersistentCluster, node| {
        cluster
            .get(node, "sum")
            .map_or(0, |sum| sum.parse::<usize>().unwrap())
    };
    let (mut counted, mut observed) = (0, [0; NODES]);
    for step in steps {
        let running = cluster.running();
        let is_running = |node: usize| running.contains(&node);
        match *step {
            Step::Common(convergence::Step::Link(a, b)) if !is_running(a) || !is_running(b) => {}
            Step::Common(ref step) => perform(&mut cluster, step),
            Step::Increment(node) if is_running(node) => {
                cluster.incrby(node, "sum", 1);
                cluster.sadd(node, "counted", "yes");
                cluster.incrby(node, "reset", 1);
                cluster.persist(node);
                counted += 1;
            }
            Step::Rewrite(node, pages) if is_running(node) => {
                (0..pages).for_each(|_| _ = cluster.rewrite_page(node));
            }
            Step::Reset(node) => _ = cluster.del(node, "reset"),
            Step::Crash(node) => cluster.crash(node),
            Step::Restart(node) => {
                cluster.crash(node);
                cluster.restore(node);
                cluster.join(node);
                observed[node] = 0;
            }
            // A graceful leave hands all data over.
            Step::Leave(node) if running.len() == NODES => {
                heal(&mut cluster);
                cluster.settle();
                cluster.leave(node);
            }
            Step::Rounds(rounds) => cluster.run_rounds(rounds),
            Step::Heal => heal(&mut cluster),
            Step::Increment(_) | Step::Rewrite(..) | Step::Leave(_) => {}
        }
        cluster.check_invariants();
        for (node, observed) in observed.iter_mut().enumerate() {
            let lower_bound = if cluster.files[node].is_open {
                *observed
            } else {
                0
            };
            *observed = sum(&cluster, node);
            assert!(
                (lower_bound..=counted).contains(observed),
                "n{node} reads {observed} after {lower_bound}, of {counted}"
            );
        }
    }
    heal(&mut cluster);
    cluster.run_rounds(2 * FORGET_ROUNDS);
    cluster.assert_converged();
    assert_same_view(&cluster);
    assert_eq!(sum(&cluster, 0), counted);
    assert_eq!(cluster.smembers_on_all("counted").len(), counted.min(1));
}

/// The second run of node 0 sends node 1 a snapshot, and leaves without having written anything.
#[test]
fn a_restored_node_does_not_wait_for_the_forgotten_sender_of_a_snapshot() {
    use Step::{Crash, Increment, Leave, Restart, Rounds};
    let restarts = [Increment(0), Restart(0), Restart(1), Restart(2)];
    let leave_and_crash = [Leave(0), Restart(0), Rounds(17), Crash(1)];
    run(0, &[restarts, leave_and_crash].concat());
}

proptest! {
    #![proptest_config(test_config())]

    #[test]
    fn nodes_converge_and_each_persisted_increment_counts_once(
        oplog_bytes in prop_oneof![Just(0), Just(1 << 20)],
        steps in prop::collection::vec(step(), 1..300),
    ) {
        run(oplog_bytes, &steps);
    }
}
