//! Machines that are lost for good do not hurt the survivors.

use crate::format::dot::Owner;
use crate::protocol::tests::world::{World, member};
use crate::telemetry::health::Condition;
use crate::types::limits::Limits;

const SURVIVORS: [usize; 2] = [0, 1];
const LOST: [usize; 3] = [2, 3, 4];

fn partition(world: &mut World) {
    for (survivor, lost) in SURVIVORS
        .into_iter()
        .flat_map(|it| LOST.map(|lost| (it, lost)))
    {
        world.cut(survivor, lost);
        for (at, other) in [(survivor, lost), (lost, survivor)] {
            let member = world.members[other].clone();
            world.nodes[at].handle_member_down(&member, world.now);
        }
    }
    world.run_rounds(2);
}

fn setex(world: &mut World, node: usize, key: &str, seconds: i64) {
    let (now, replica) = (world.now, &mut world.nodes[node].replica);
    (replica.set(Owner::SHARED, key.as_bytes(), b"v", Some(seconds), now)).unwrap();
}

fn expire(world: &mut World, node: usize, key: &str, seconds: i64) {
    let (now, replica) = (world.now, &mut world.nodes[node].replica);
    replica.expire(key.as_bytes(), seconds, now).unwrap();
}

fn is_stored(world: &World, key: &str) -> bool {
    world.nodes[0].keyspace.keys.get(key.as_bytes()).is_some()
}

fn is_suspended(world: &World) -> bool {
    let health = world.nodes[0].health(true, false);
    health.conditions.contains(&Condition::ExpirySuspended)
}

#[test]
fn two_survivors_of_five_remove_the_expired_keys_that_they_wrote() {
    let mut world = World::new(5);
    partition(&mut world);
    for has_timed_out in [false, true] {
        for lost in LOST.into_iter().filter(|_| has_timed_out) {
            world.mark_gone_at(0, lost);
        }
        setex(&mut world, 0, "session", 1);
        world.incrby(1, "rate", 1);
        world.flush();
        expire(&mut world, 0, "rate", 1);
        world.run_rounds(40);
        assert_eq!(world.nodes[0].stats().keys + world.nodes[1].stats().keys, 0);
        assert!(!is_suspended(&world));
    }
}

#[test]
fn a_minority_keeps_every_key_of_which_the_majority_has_a_part() {
    let mut world = World::new(5);
    setex(&mut world, 0, "string", 2);
    world.incrby(0, "counter", 5);
    world.flush();
    partition(&mut world);
    // Now the counter has no entry with an old sequence number.
    world.incrby(0, "counter", 1);
    expire(&mut world, 0, "counter", 2);
    for key in ["string", "counter"] {
        expire(&mut world, 2, key, 1000);
    }
    world.run_rounds(40);
    assert!(is_stored(&world, "string") && is_stored(&world, "counter"));
    assert!(is_suspended(&world));
    for survivor in SURVIVORS {
        for lost in LOST {
            world.introduce(survivor, lost);
        }
    }
    world.settle();
    assert_eq!(world.get_on_all("string").as_deref(), Some("v"));
    assert_eq!(world.get_on_all("counter").as_deref(), Some("6"));
    assert!(!is_suspended(&world));
}

#[test]
fn a_brief_contact_makes_a_minority_keep_what_it_wrote_before() {
    let mut world = World::new(5);
    partition(&mut world);
    setex(&mut world, 0, "before", 2);
    world.link(0, 2);
    world.flush();
    world.cut(0, 2);
    world.run_rounds(2);
    setex(&mut world, 0, "after", 2);
    world.run_rounds(40);
    assert!(is_stored(&world, "before") && !is_stored(&world, "after"));
}

/// Node 0 has counted and timed out, and nodes 1 and 2 have deleted its counter.
fn with_tombstone() -> World {
    let mut world = World::new(3);
    world.incrby(0, "gold", 5);
    world.settle();
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    world.del(1, "gold");
    world.run_rounds(40);
    assert_eq!(tombstones(&world), 2);
    world
}

fn tombstones(world: &World) -> usize {
    let survivors = world.nodes[1..].iter();
    survivors.map(|it| it.stats().counter_tombstones).sum()
}

#[test]
fn forget_frees_what_was_held_for_a_node() {
    // Node 3 joins after the timeout, and so has never had a link to the lost node.
    for operator in [1, 3] {
        let mut world = with_tombstone();
        world.add_with_peers(member(3, 1), Limits::default(), &[1, 2]);
        world.run_rounds(10);
        let lost = world.members[0].node.clone();
        world.nodes[operator].forget_node(&lost).unwrap();
        world.run_rounds(100);
        assert_eq!(tombstones(&world), 0);
        for node in &world.nodes[1..] {
            assert!(node.origins.find(world.origin(0)).is_none());
        }
    }
}

#[test]
fn a_node_that_has_missed_forget_does_not_restore_the_hold() {
    let mut world = with_tombstone();
    world.cut(1, 2);
    let lost = world.members[0].node.clone();
    world.nodes[1].forget_node(&lost).unwrap();
    world.link(1, 2);
    world.run_rounds(10);
    assert!(!world.nodes[1].is_gc_held());
}
