//! The primary: its election and its lease, with `any`.

use super::*;
use crate::format::dot::Owner;
use crate::protocol::atomic::primary::PrimaryStatus;

fn candidate() -> Limits {
    Limits {
        is_primary_candidate: true,
        ..Limits::default()
    }
}

/// Candidates that start in the order of their numbers.
pub(super) fn candidates(count: usize) -> World {
    let mut world = World::new(0);
    for index in 0..count {
        world.add(member(index, 1 + index as u64), candidate());
    }
    world.settle();
    world
}

fn status(world: &mut World, node: usize) -> PrimaryStatus {
    let status = world.nodes[node].begin_primary_batch(world.now);
    if status == PrimaryStatus::Serving {
        world.nodes[node].end_primary_batch();
    }
    status
}

fn set_as_primary(world: &mut World, node: usize, value: &str) {
    let state = &mut world.nodes[node];
    assert_eq!(state.begin_primary_batch(world.now), PrimaryStatus::Serving);
    state
        .replica
        .set(Owner::SHARED, b"k", value.as_bytes(), None, world.now)
        .unwrap();
    state.end_primary_batch();
}

#[test]
fn the_oldest_candidate_is_the_home_node_of_every_key() {
    let mut world = World::new(1);
    for index in 1..3 {
        world.add(member(index, 1 + index as u64), candidate());
    }
    world.settle();
    let primary = world.origin(1);
    for node in &world.nodes {
        assert!((0..50_u8).all(|key| node.home_of(&[key]) == Some(primary)));
    }
    assert_eq!(status(&mut world, 1), PrimaryStatus::Serving);
    assert_eq!(
        status(&mut world, 2),
        PrimaryStatus::Elsewhere(member(1, 0).node)
    );
}

#[test]
fn the_write_of_a_partitioned_primary_loses_whatever_its_clock() {
    let mut world = candidates(3);
    world.advance_clock(0, 30_000);
    world.run_rounds(4);
    world.mark_down(0);
    set_as_primary(&mut world, 0, "old");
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
    world.transmit(0, usize::MAX);
    while world.deliver(0, 1, false) {}
    world.mark_down(0);
    world.work();
    world.nodes[1].order_after_primary();
    world.nodes[1].publish(b"news", b"written").unwrap();
    world.flush();
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(mailbox.poll_next(&mut context).is_ready());
    assert_eq!(world.get(2, "k").as_deref(), Some("v"));
}
