//! A jump of the wall clock does not count towards the grace period of a peer.

use crate::format::dot::Owner;
use crate::protocol::tests::world::{World, member};
use crate::types::limits::Limits;

/// Asserts that a joiner does not time out a node that it has not met when its clock jumps ahead by
/// these multiples of the grace period.
fn assert_clock_jumps_time_out_no_peer(times: impl IntoIterator<Item = u64>) {
    let mut world = World::new(2);
    world.sadd_as(Owner::NODE, 1, "lobby", "bob");
    world.settle();
    let joiner = world.add_with_peers(member(2, 1), Limits::default(), &[0]);
    world.run_rounds(5);
    assert!(
        world.nodes[joiner].origins.find(world.origin(1)).is_some(),
        "the origin is known, but was never met"
    );
    let grace_ms = Limits::default().grace.as_millis() as u64;
    for times in times {
        let ahead = world.now.plus_ms(times * grace_ms);
        world.nodes[joiner].handle_gossip(ahead);
    }
    world.settle();
    world.introduce(joiner, 1);
    world.settle();
    assert_eq!(world.smembers_on_all("lobby"), ["bob"]);
}

/// A joiner's clock jumps ahead by more than the grace period. It must not time out a node that it
/// has not met yet, or the whole cluster loses that node's ephemeral entries.
#[test]
fn a_clock_jump_times_out_no_peer() {
    assert_clock_jumps_time_out_no_peer([10]);
}

/// Repeated jumps must not add up to the grace period either.
#[test]
fn repeated_clock_jumps_time_out_no_peer() {
    assert_clock_jumps_time_out_no_peer(1..=20);
}
