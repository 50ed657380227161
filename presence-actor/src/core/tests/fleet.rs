//! Two nodes of a fleet of three, while the third may live on with the data.

use super::world::{World, member};
use crate::limits::Limits;

/// The first has waited for long when the second comes.
fn two_of_three() -> World {
    let limits = Limits { fleet_size: 3, ..Limits::default() };
    let mut world = World::with(1, &limits);
    world.rounds(100);
    world.add(member(1, 1), limits);
    world
}

fn ready_after(world: &mut World, rounds: usize) -> usize {
    world.rounds(rounds);
    world.nodes.iter().filter(|node| node.ready().is_some()).count()
}

#[test]
fn an_older_node_has_time_to_find_the_one_that_ends_the_wait() {
    let mut world = two_of_three();
    assert_eq!([ready_after(&mut world, 10), ready_after(&mut world, 10)], [0, 2]);
}

#[test]
fn a_refusal_holds_them_back_only_while_it_is_recent() {
    let mut world = two_of_three();
    world.nodes[0].handle_refused();
    assert_eq!([ready_after(&mut world, 100), ready_after(&mut world, 100)], [0, 2]);
}
