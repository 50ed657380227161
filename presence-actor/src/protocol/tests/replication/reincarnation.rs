//! A node that continues under a new origin keeps its data, but not the confirmations of the old one.

use crate::format::dot::Owner;
use crate::protocol::tests::world::{World, member};
use crate::types::reply::Ttl;

#[test]
fn a_reincarnated_owner_keeps_its_deadlines() {
    let mut world = World::new(2);
    let now = world.now;
    world.nodes[0]
        .replica
        .set(Owner::NODE, b"k", b"v", None, now)
        .unwrap();
    world.nodes[0].replica.expire(b"k", 100, now).unwrap();
    world.members[0] = member(0, 2);
    let me = world.members[0].clone();
    world.nodes[0].handle_reincarnated(&me, now);
    assert_ne!(world.nodes[0].ttl(b"k", now).unwrap(), Ttl::Never);
}

#[test]
fn a_leaving_node_that_reincarnates_does_not_restore_its_owned_entries() {
    let mut world = World::new(2);
    world.sadd_as(Owner::NODE, 0, "lobby", "alice");
    world.flush();
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    world.sadd(0, "chat", "hello"); // unseen by node 1
    world.nodes[0].close();
    world.reincarnate(0);
    world.introduce(0, 1);
    world.settle();
    assert!(
        world.smembers(1, "lobby").is_empty(),
        "its players were removed, and it is leaving anyway"
    );
    assert_eq!(
        world.smembers(1, "chat"),
        ["hello"],
        "its last shared writes are still replicated"
    );
}

#[test]
fn confirmations_of_an_old_origin_do_not_prune_the_log_of_the_new_one() {
    let mut world = World::new(2);
    world.fill(0, "lobby", 100);
    world.settle();
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    world.members[0] = member(0, 2);
    let (me, now) = (world.members[0].clone(), world.now);
    world.nodes[0].handle_reincarnated(&me, now);
    world.set(0, "k", "v");
    world.gossip(0);
    world.introduce(0, 1);
    world.settle();
    assert_eq!(
        world.nodes[0].stats().snapshots_served,
        0,
        "one operation is not worth a snapshot"
    );
}

#[test]
fn a_new_origin_is_not_flushed_because_the_old_was_confirmed() {
    let mut world = World::new(2);
    world.fill(0, "lobby", 100);
    world.settle();
    world.cut(0, 1);
    world.members[0] = member(0, 2);
    let (me, now) = (world.members[0].clone(), world.now);
    world.nodes[0].handle_reincarnated(&me, now);
    world.set(0, "k", "v");
    assert_eq!(world.nodes[0].unacked_ops(), 1, "nobody has it");
}
