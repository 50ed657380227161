//! Startup of two nodes in a cluster of three, while the third may still be running with the data.

use crate::protocol::replication::readiness::VOTE_TIMEOUT_ROUNDS;
use crate::protocol::tests::world::{World, member};
use crate::types::limits::Limits;

/// The first node has already waited a long time when the second starts.
fn two_of_three() -> World {
    let limits = Limits {
        cluster_size: 3,
        ..Limits::default()
    };
    let mut world = World::with_limits(1, &limits);
    world.run_rounds(100);
    world.add(member(1, 1), limits);
    world
}

fn ready_after(world: &mut World, rounds: usize) -> usize {
    world.run_rounds(rounds);
    world
        .nodes
        .iter()
        .filter(|node| node.ready().is_some())
        .count()
}

#[test]
fn readiness_is_delayed_so_that_a_running_node_can_find_the_new_ones() {
    let mut world = two_of_three();
    // The first leader needs the third node, so each of the two also waits for its vote in vain.
    assert_eq!(
        [
            ready_after(&mut world, 10),
            ready_after(&mut world, 10 + 2 * VOTE_TIMEOUT_ROUNDS as usize)
        ],
        [0, 2]
    );
}

#[test]
fn a_refused_connection_delays_readiness_only_while_it_is_recent() {
    let mut world = two_of_three();
    world.nodes[0].handle_refused();
    assert_eq!(
        [ready_after(&mut world, 100), ready_after(&mut world, 100)],
        [0, 2]
    );
}
