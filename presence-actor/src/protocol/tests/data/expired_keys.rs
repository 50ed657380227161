//! What a node that is cut off adds to a key before its deadline expires with that key.

use crate::format::dot::Owner;
use crate::protocol::tests::world::{World, drain};
use crate::types::limits::{Limits, MAX_OBSERVED_COUNTS};
use crate::types::notification_flags::NotificationFlags;

const ABSENT: usize = 2;
const TTL_SECONDS: i64 = 2;
const ROUNDS_PAST_DEADLINE: usize = 30;

fn hincrby(world: &mut World, node: usize, field: &str) {
    let (now, replica) = (world.now, &mut world.nodes[node].replica);
    (replica.hincrby(Owner::SHARED, b"hash", field.as_bytes(), 1, now)).unwrap();
}

fn fields(world: &World) -> usize {
    world.assert_converged();
    world.check_invariants();
    world.nodes[0].hlen(b"hash", world.now).unwrap()
}

/// Creates a hash with a deadline, and cuts off one node.
fn cut_off(mut world: World) -> World {
    hincrby(&mut world, 0, "first");
    let (now, replica) = (world.now, &mut world.nodes[0].replica);
    replica.expire(b"hash", TTL_SECONDS, now).unwrap();
    world.flush();
    world.mark_down(ABSENT);
    world
}

fn heal(world: &mut World) {
    for node in (0..world.nodes.len()).filter(|it| *it != ABSENT) {
        world.introduce(node, ABSENT);
    }
    world.settle();
}

#[test]
fn unobserved_entries_expire_whether_the_removal_arrives_as_an_operation_or_in_a_snapshot() {
    for oplog_bytes in [Limits::default().oplog_bytes, 0] {
        for (has_new_incarnation, count) in [(false, 1), (true, 1), (true, MAX_OBSERVED_COUNTS + 1)]
        {
            let limits = Limits {
                oplog_bytes,
                ..Limits::default()
            };
            let mut world = cut_off(World::with_limits(3, &limits));
            (0..count).for_each(|field| hincrby(&mut world, ABSENT, &field.to_string()));
            world.run_rounds(ROUNDS_PAST_DEADLINE);
            hincrby(&mut world, 1, "recreated");
            if has_new_incarnation {
                (0..ABSENT).for_each(|node| world.mark_gone_at(node, ABSENT));
                world.reincarnate(ABSENT);
            }
            heal(&mut world);
            assert_eq!(
                fields(&world),
                1,
                "{oplog_bytes} {has_new_incarnation} {count}"
            );
        }
    }
}

#[test]
fn the_second_removal_publishes_no_second_event() {
    let mut world = World::new(3);
    let (now, flags) = (world.now, NotificationFlags::parse(b"Ex").unwrap());
    (world.nodes[0].replica.set_notification_flags(flags, now)).unwrap();
    let events = world.subscribe(1, "__keyevent@0__:expired");
    let mut world = cut_off(world);
    hincrby(&mut world, ABSENT, "unseen");
    world.run_rounds(ROUNDS_PAST_DEADLINE);
    heal(&mut world);
    for node in &mut world.nodes {
        node.notify_removed_expired();
    }
    world.flush();
    assert_eq!((fields(&world), drain(&events).len()), (0, 1));
}

#[test]
fn a_renewal_that_neither_removal_has_observed_restores_all_entries() {
    let mut world = cut_off(World::new(5));
    hincrby(&mut world, ABSENT, "unseen");
    world.mark_down(4);
    let (now, replica) = (world.now, &mut world.nodes[4].replica);
    assert!(replica.expire(b"hash", 3_600, now).unwrap());
    world.run_rounds(ROUNDS_PAST_DEADLINE);
    for (returning, others) in [(ABSENT, &[0, 1, 3][..]), (4, &[0, 1, 2, 3])] {
        assert_eq!(world.nodes[0].hlen(b"hash", world.now), Ok(0));
        for &node in others {
            world.introduce(node, returning);
        }
        world.settle();
    }
    assert_eq!(fields(&world), 2);
}

#[test]
fn a_write_survives_a_deadline_that_its_author_did_not_know_and_that_had_long_passed() {
    for (ms_after_deadline, expected) in [(1_999, 0), (2_000, 1)] {
        let mut world = World::new(3);
        world.mark_down(ABSENT);
        let mut world = cut_off(world);
        world.advance(1_000 * TTL_SECONDS as u64 + ms_after_deadline);
        hincrby(&mut world, ABSENT, "new");
        world.run_rounds(ROUNDS_PAST_DEADLINE);
        heal(&mut world);
        assert_eq!(fields(&world), expected);
    }
}
