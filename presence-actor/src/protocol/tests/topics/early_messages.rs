//! Messages that a node publishes before it is ready.

use headcount_cluster::GoneReason;

use super::resumption::texts;
use crate::protocol::tests::world::{World, member};
use crate::types::limits::Limits;

#[test]
fn a_peer_that_reincarnates_gets_a_gap_instead_of_a_second_copy() {
    let mut world = World::new(2);
    let mailbox = world.subscribe(0, "t");
    // It waits for node 1, which it cannot reach.
    let starting = world.add_with_peers(member(2, 1), Limits::default(), &[0]);
    world.nodes[starting].publish(b"t", b"early").unwrap();
    world.flush();
    assert_eq!(texts(&mailbox), ["early"]);

    let old = world.members[0].clone();
    world.reincarnate(0);
    assert_eq!(texts(&mailbox), ["gap"]);
    world.nodes[starting].handle_member_gone(&old, GoneReason::Superseded, world.now);
    world.nodes[starting].publish(b"t", b"unsent").unwrap();
    world.introduce(0, starting);
    world.run_rounds(6);
    assert!(world.nodes[starting].pubsub.is_early());
    let mut events = texts(&mailbox);
    events.dedup();
    assert_eq!(events, ["gap"]);
}
