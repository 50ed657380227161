//! The primary: its election, and the order of its writes.

use super::*;
use crate::format::dot::Owner;
use crate::protocol::tests::world::drain;

fn candidate() -> Limits {
    Limits {
        is_primary_candidate: true,
        ..Limits::default()
    }
}

/// Candidates that start in the order of their numbers.
fn candidates(count: usize) -> World {
    let mut world = World::new(0);
    for index in 0..count {
        world.add(member(index, 1 + index as u64), candidate());
    }
    world.settle();
    world
}

fn set_as_primary(world: &mut World, node: usize, value: &str) {
    assert!(world.nodes[node].is_primary());
    let now = world.now;
    world.nodes[node].run_round(now, |state| {
        (state
            .replica
            .set(Owner::SHARED, b"k", value.as_bytes(), None, now))
        .unwrap();
    });
    world.settle_calls(node);
}

#[test]
fn the_oldest_candidate_becomes_the_primary() {
    let mut world = World::new(1);
    for index in 1..3 {
        world.add(member(index, 1 + index as u64), candidate());
    }
    world.settle();
    for (index, node) in world.nodes.iter().enumerate() {
        assert_eq!(node.primary(), Some(&world.members[1].node));
        assert_eq!(node.is_primary(), index == 1);
    }
}

#[test]
fn the_write_of_a_partitioned_primary_loses_whatever_its_clock() {
    let mut world = candidates(3);
    world.advance_clock(0, 30_000);
    world.run_rounds(4);
    set_as_primary(&mut world, 0, "old");
    world.mark_down(0);
    world.run_rounds(30);
    set_as_primary(&mut world, 1, "new");
    (1..3).for_each(|other| world.introduce(0, other));
    world.settle();
    assert_eq!(world.get_on_all("k").as_deref(), Some("new"));
}

#[test]
fn a_message_follows_the_write_of_a_primary_that_has_crashed() {
    let mut world = candidates(3);
    let mailbox = world.subscribe(2, "news");
    world.flush();
    set_as_primary(&mut world, 0, "v");
    world.exchange(&[0, 1]);
    assert_eq!(world.get(1, "k").as_deref(), Some("v"));
    world.mark_down(0);
    world.work();
    world.nodes[1].order_after_primary();
    world.nodes[1].publish(b"news", b"written").unwrap();
    world.flush();
    assert_eq!(drain(&mailbox).len(), 1);
    assert_eq!(world.get(2, "k").as_deref(), Some("v"));
}
