//! Random writes, cuts, checkpoints, crashes and restarts.

use proptest::prelude::*;

use super::fleet::{FORGETTING_ROUNDS, Fleet, SMALL};
use crate::core::tests::convergence::{self, assert_same_view, cases, perform};
use crate::limits::Limits;

const NODES: usize = 3;

#[derive(Debug, Clone)]
enum Step {
    Usual(convergence::Step),
    /// Increments the counters, adds a member, and persists.
    Count(usize),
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
        60 => convergence::step(NODES).prop_map(Step::Usual),
        10 => (0..NODES).prop_map(Step::Count),
        8 => (0..NODES, 1..6_usize).prop_map(|(node, pages)| Step::Rewrite(node, pages)),
        1 => (0..NODES).prop_map(Step::Reset),
        1 => (0..NODES).prop_map(Step::Crash),
        5 => (0..NODES).prop_map(Step::Restart),
        1 => (0..NODES).prop_map(Step::Leave),
        5 => (1..80_usize).prop_map(Step::Rounds),
        4 => Just(Step::Heal),
    ]
}

fn heal(fleet: &mut Fleet) {
    for node in 0..NODES {
        if !fleet.files[node].is_open {
            fleet.restore(node);
            fleet.meet(node);
        }
        (0..node).for_each(|other| fleet.link(node, other));
    }
}

fn play(oplog_bytes: usize, steps: &[Step]) {
    let mut fleet = Fleet::with(NODES, &Limits { oplog_bytes, ..Limits::default() }, SMALL);
    let sum = |fleet: &Fleet, node| fleet.get(node, "sum").map_or(0, |sum| sum.parse::<usize>().unwrap());
    let (mut counted, mut shown) = (0, [0; NODES]);
    for step in steps {
        let running = fleet.running();
        let runs = |node: usize| running.contains(&node);
        match *step {
            Step::Usual(convergence::Step::Link(a, b)) if !runs(a) || !runs(b) => {}
            Step::Usual(ref step) => perform(&mut fleet, step),
            Step::Count(node) if runs(node) => {
                fleet.incrby(node, "sum", 1);
                fleet.sadd(node, "counted", "yes");
                fleet.incrby(node, "reset", 1);
                fleet.save(node);
                counted += 1;
            }
            Step::Rewrite(node, pages) if runs(node) => (0..pages).for_each(|_| _ = fleet.rewrite_a_page(node)),
            Step::Reset(node) => _ = fleet.del(node, "reset"),
            Step::Crash(node) => fleet.crash(node),
            Step::Restart(node) => {
                fleet.crash(node);
                fleet.restore(node);
                fleet.meet(node);
                shown[node] = 0;
            }
            // A graceful leave hands all data over.
            Step::Leave(node) if running.len() == NODES => {
                heal(&mut fleet);
                fleet.settle();
                fleet.leave(node);
            }
            Step::Rounds(rounds) => fleet.rounds(rounds),
            Step::Heal => heal(&mut fleet),
            Step::Count(_) | Step::Rewrite(..) | Step::Leave(_) => {}
        }
        fleet.check_invariants();
        for (node, shown) in shown.iter_mut().enumerate() {
            let least = if fleet.files[node].is_open { *shown } else { 0 };
            *shown = sum(&fleet, node);
            assert!((least..=counted).contains(shown), "n{node} reads {shown} after {least}, of {counted}");
        }
    }
    heal(&mut fleet);
    fleet.rounds(2 * FORGETTING_ROUNDS);
    fleet.assert_converged();
    assert_same_view(&fleet);
    assert_eq!(sum(&fleet, 0), counted);
    assert_eq!(fleet.members_everywhere("counted").len(), counted.min(1));
}

proptest! {
    #![proptest_config(cases())]

    #[test]
    fn nodes_converge_and_each_persisted_increment_counts_once(
        oplog_bytes in prop_oneof![Just(0), Just(1 << 20)],
        steps in prop::collection::vec(step(), 1..300),
    ) {
        play(oplog_bytes, &steps);
    }
}
