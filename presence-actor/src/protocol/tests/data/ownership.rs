//! Ownership of overwritten entries: a write that has observed the previous one replaces its owner.

use headcount_cluster::GoneReason;

use crate::format::dot::Owner;
use crate::protocol::tests::world::World;

const SHARED: Owner = Owner::SHARED;

fn set(world: &mut World, node: usize, owner: Owner, value: &str) {
    let now = world.now;
    world.nodes[node]
        .replica
        .set(owner, b"k", value.as_bytes(), None, now)
        .unwrap();
    world.nodes[node]
        .replica
        .hset(owner, b"h", &[b"f", value.as_bytes()], now)
        .unwrap();
}

/// Reads the string and the hash field on a node.
fn read_both(world: &World, node: usize) -> (Option<String>, Option<String>) {
    let field = world.nodes[node].hget(b"h", b"f", world.now).unwrap();
    (
        world.get(node, "k"),
        field.map(|value| String::from_utf8(value.to_vec()).unwrap()),
    )
}

fn both(value: &str) -> (Option<String>, Option<String>) {
    (Some(value.into()), Some(value.into()))
}

#[test]
fn a_shared_value_over_an_owned_one_stays_when_the_former_owner_dies() {
    let mut world = World::new(2);
    set(&mut world, 0, Owner::NODE, "owned");
    world.flush();
    set(&mut world, 1, SHARED, "shared");
    world.flush();
    world.mark_down(0);
    assert_eq!(read_both(&world, 1), both("shared"));
    world.mark_gone_at(1, 0);
    world.work();
    assert_eq!(read_both(&world, 1), both("shared"));
    assert_eq!(world.nodes[1].stats().rows, 2);
    world.check_invariants();
}

#[test]
fn an_overwritten_value_is_removed_with_its_new_owner_only() {
    let mut world = World::new(3);
    set(&mut world, 0, Owner::NODE, "first");
    world.flush();
    set(&mut world, 1, Owner::NODE, "second");
    world.flush();
    world.mark_down(0);
    world.mark_gone_at(2, 0);
    world.work();
    assert_eq!(read_both(&world, 2), both("second"));
    world.mark_down(1);
    assert_eq!(read_both(&world, 2), (None, None));
}

/// As in Redis, the earlier value is overwritten. Removing the ephemeral value does not restore it.
#[test]
fn an_owned_value_over_a_shared_one_leaves_nothing_when_its_owner_dies() {
    let mut world = World::new(2);
    set(&mut world, 1, SHARED, "shared");
    world.flush();
    set(&mut world, 0, Owner::NODE, "owned");
    world.flush();
    assert_eq!(read_both(&world, 1), both("owned"));
    world.mark_down(0);
    assert_eq!(read_both(&world, 1), (None, None));
    world.mark_gone_at(1, 0);
    world.work();
    assert_eq!(world.nodes[1].stats().rows, 0);
}

#[test]
fn a_concurrent_shared_value_reappears_when_the_owner_of_the_winner_dies() {
    let mut world = World::new(2);
    set(&mut world, 1, SHARED, "shared");
    world.advance(1);
    set(&mut world, 0, Owner::NODE, "owned"); // concurrent with the other write
    world.flush();
    assert_eq!(read_both(&world, 1), both("owned"), "the later write wins");
    world.mark_down(0);
    assert_eq!(read_both(&world, 1), both("shared"));
}

#[test]
fn ending_a_session_keeps_values_that_others_have_overwritten() {
    let mut world = World::new(2);
    let session = world.nodes[0].replica.open_session();
    set(&mut world, 0, session, "mine");
    world.flush();
    set(&mut world, 1, Owner::NODE, "yours");
    world.flush();
    let now = world.now;
    world.nodes[0].end_session(session, now);
    world.flush();
    for node in 0..2 {
        assert_eq!(read_both(&world, node), both("yours"));
    }
    world.check_invariants();
}

/// Each owner has its own entry, and their sum is cached for readers.
#[test]
fn a_counter_sums_the_contributions_of_live_owners() {
    let mut world = World::new(2);
    let now = world.now;
    let sessions = [(); 3].map(|()| world.nodes[0].replica.open_session());
    for session in sessions {
        world.nodes[0]
            .replica
            .incrby(session, b"k", 1, now)
            .unwrap();
    }
    world.incrby(1, "k", 10);
    world.flush();
    assert_eq!(world.get_on_all("k").as_deref(), Some("13"));
    world.nodes[0].end_session(sessions[0], now);
    world.flush();
    assert_eq!(world.get_on_all("k").as_deref(), Some("12"));
    world.mark_down(0);
    assert_eq!(world.get(1, "k").as_deref(), Some("10"));
    world.introduce(0, 1);
    world.flush();
    assert_eq!(world.get(1, "k").as_deref(), Some("12"));
    assert!(world.nodes[1].replica.expire(b"k", 60, now).unwrap());
    assert_eq!(world.get(1, "k").as_deref(), Some("12"));
    world.advance(60_000);
    assert_eq!(world.get(1, "k"), None);
}

#[test]
fn every_down_event_counts_as_a_suspicion() {
    let mut world = World::new(2);
    let (member, now) = (world.members[1].clone(), world.now);
    let node = &mut world.nodes[0];
    for times in 1..=2 {
        node.handle_member_down(&member, now);
        node.handle_member_up(&member, now);
        assert_eq!(node.suspicions(), times);
    }
    node.handle_member_gone(&member, GoneReason::Left, now);
    assert_eq!(node.suspicions(), 2, "a node that leaves is not suspected");
}
