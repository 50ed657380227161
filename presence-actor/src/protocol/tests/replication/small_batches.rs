//! Convergence with tiny frames and slices, forced snapshots, and arbitrary events between them.
//!
//! With the default batch sizes, a small world applies each frame and merges each snapshot in one
//! step, so nothing can interleave.

use headcount_cluster::GoneReason;
use proptest::prelude::*;

use super::convergence::{Step, assert_same_view, perform, step, test_config};
use crate::protocol::peers::Peer;
use crate::protocol::tests::world::World;
use crate::types::batch_sizes::BatchSizes;
use crate::types::limits::Limits;

/// Batch sizes of only a few entries.
pub(in crate::protocol::tests) const SMALL: BatchSizes = BatchSizes {
    frame_bytes: 40,
    part_bytes: 30,
    chunk_entries: 2,
    slice_entries: 3,
    resweep_bytes: 200,
};

#[derive(Debug, Clone)]
enum Input {
    Step(Step),
    /// A slice of one node's work.
    Slice(usize),
    /// One slice of the remainder of the last frame that a node received.
    Remainder(usize),
    /// The first node loads a snapshot from the second, as when the log cannot serve a pull.
    LoadSnapshot(usize, usize),
    Down(usize),
    Up(usize),
    EndOrigin(usize, OriginEnd),
    Rounds(usize),
}

/// How an origin ends.
#[derive(Debug, Clone, Copy)]
enum OriginEnd {
    Restart,
    /// The others declare it Gone, and it continues under a new origin.
    Reincarnation,
}

fn input(nodes: usize) -> impl Strategy<Value = Input> {
    let node = 0..nodes;
    prop_oneof![
        40 => step(nodes).prop_map(Input::Step),
        8 => node.clone().prop_map(Input::Slice),
        3 => node.clone().prop_map(Input::Remainder),
        3 => (node.clone(), node.clone()).prop_map(|(a, b)| Input::LoadSnapshot(a, b)),
        1 => node.clone().prop_map(Input::Down),
        2 => node.prop_map(Input::Up),
    ]
}

fn input_with_restarts(nodes: usize) -> impl Strategy<Value = Input> {
    let cause = prop_oneof![Just(OriginEnd::Restart), Just(OriginEnd::Reincarnation)];
    prop_oneof![
        58 => input(nodes),
        2 => (0..nodes, cause).prop_map(|(node, cause)| Input::EndOrigin(node, cause)),
        1 => (1_usize..50).prop_map(Input::Rounds),
    ]
}

fn others(world: &World, node: usize) -> Vec<usize> {
    (0..world.nodes.len())
        .filter(|other| *other != node)
        .collect()
}

fn introduce_others(world: &mut World, node: usize) {
    for other in others(world, node) {
        world.introduce(node, other);
    }
}

fn introduce_all(world: &mut World) {
    for a in 0..world.nodes.len() {
        (0..a).for_each(|b| world.introduce(a, b));
    }
}

/// Transfers a snapshot and the accompanying frames from one node to another, without merging it.
fn load_snapshot(world: &mut World, to: usize, from: usize) {
    let origin = world.origin(from);
    if world.is_linked(to, from)
        && world.nodes[to]
            .peers
            .get(&origin)
            .is_some_and(Peer::is_established)
    {
        world.nodes[to].request_snapshot(origin);
    }
    for _ in 0..2 {
        world.transmit(to, 50);
        while world.deliver(to, from, false) {}
        world.transmit(from, 50);
    }
    while world.deliver(from, to, true) {}
}

fn end_origin(world: &mut World, node: usize, cause: OriginEnd) {
    match cause {
        OriginEnd::Restart => {
            // Replicate its writes first, or the restart would lose them.
            introduce_all(world);
            world.settle();
            world.restart(node);
        }
        OriginEnd::Reincarnation => {
            let (old, now) = (world.members[node].clone(), world.now);
            for other in others(world, node) {
                world.nodes[other].handle_member_gone(&old, GoneReason::GraceOver, now);
            }
            world.reincarnate(node);
            introduce_others(world, node);
        }
    }
}

fn apply(world: &mut World, input: &Input) {
    let now = world.now;
    match input {
        Input::Step(step) => perform(world, step),
        Input::Slice(node) => drop(world.nodes[*node].work(now)),
        Input::Remainder(node) => drop(world.nodes[*node].handle_backlog(now)),
        Input::LoadSnapshot(to, from) if to != from => load_snapshot(world, *to, *from),
        Input::LoadSnapshot(..) => {}
        Input::Down(node) => world.mark_down(*node),
        Input::Up(node) => introduce_others(world, *node),
        Input::EndOrigin(node, cause) => end_origin(world, *node, *cause),
        Input::Rounds(rounds) => {
            introduce_all(world);
            world.run_rounds(*rounds);
        }
    }
}

/// Applies the inputs and checks that all nodes converge. Version vectors may differ, because nodes
/// forget an origin at different times.
fn check(nodes: usize, limits: &Limits, inputs: &[Input]) {
    let mut world = World::with_batch_sizes(nodes, limits, SMALL);
    for input in inputs {
        apply(&mut world, input);
        world
            .nodes
            .iter_mut()
            .for_each(|node| node.comparison.expedite());
        world.check_invariants();
    }
    introduce_all(&mut world);
    world.settle();
    world.check_invariants();
    let digests: Vec<u64> = world.nodes.iter().map(|node| node.digest()).collect();
    assert!(
        digests.windows(2).all(|pair| pair[0] == pair[1]),
        "{digests:?}"
    );
    assert_same_view(&world);
}

fn with_log_bytes(oplog_bytes: usize) -> Limits {
    Limits {
        oplog_bytes,
        ..Limits::default()
    }
}

proptest! {
    #![proptest_config(test_config())]

    #[test]
    fn nodes_with_logs_converge(inputs in prop::collection::vec(input(3), 1..150)) {
        check(3, &Limits::default(), &inputs);
    }

    #[test]
    fn nodes_without_logs_converge(inputs in prop::collection::vec(input(3), 1..150)) {
        check(3, &with_log_bytes(0), &inputs);
    }

    #[test]
    fn four_nodes_with_short_logs_converge(inputs in prop::collection::vec(input(4), 1..200)) {
        check(4, &with_log_bytes(60), &inputs);
    }

    #[test]
    fn nodes_with_logs_converge_across_restarts(
        inputs in prop::collection::vec(input_with_restarts(3), 1..150),
    ) {
        check(3, &Limits::default(), &inputs);
    }

    #[test]
    fn nodes_without_logs_converge_across_restarts(
        inputs in prop::collection::vec(input_with_restarts(3), 1..150),
    ) {
        check(3, &with_log_bytes(0), &inputs);
    }
}
