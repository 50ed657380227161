//! A deadline that has been renewed elsewhere never deletes a key, and expiry stays timely.

use headcount_cluster::GoneReason;

use crate::format::atomic::SetExpiry;
use crate::format::dot::Owner;
use crate::format::element::End;
use crate::protocol::StateEvent;
use crate::protocol::tests::world::{ROUND_MS, World, drain};
use crate::types::notification_flags::NotificationFlags;
use crate::types::reply::Ttl;

const KEYS: [&[u8]; 5] = [b"string", b"counter", b"hash", b"set", b"list"];
const TTL_SECONDS: i64 = 10;
const ROUNDS_PAST_DEADLINE: usize = 60;

fn world_with_keys(nodes: usize) -> World {
    let mut world = World::new(nodes);
    let (now, shared) = (world.now, Owner::SHARED);
    world.incrby(nodes - 1, "counter", 2);
    world.flush();
    let replica = &mut world.nodes[0].replica;
    replica
        .set(shared, b"string", b"v", Some(TTL_SECONDS), now)
        .unwrap();
    replica.incrby(shared, b"counter", 5, now).unwrap();
    replica.hset(shared, b"hash", &[b"f", b"v"], now).unwrap();
    replica.hincrby(shared, b"hash", b"n", 3, now).unwrap();
    replica.sadd(shared, b"set", &[b"a", b"b"], now).unwrap();
    replica
        .push(shared, End::Right, b"list", &[b"1", b"2"], now)
        .unwrap();
    replica
        .push(shared, End::Left, b"list", &[b"0"], now)
        .unwrap();
    for key in &KEYS[1..] {
        replica.expire(key, TTL_SECONDS, now).unwrap();
    }
    world.flush();
    world
}

fn renew(world: &mut World, node: usize) {
    let (now, replica) = (world.now, &mut world.nodes[node].replica);
    assert!(replica.persist(KEYS[0], now).unwrap());
    for key in &KEYS[1..] {
        assert!(replica.expire(key, 3600, now).unwrap());
    }
}

fn assert_whole(world: &World) {
    world.assert_converged();
    world.check_invariants();
    let now = world.now;
    assert_eq!(world.get_on_all("string").as_deref(), Some("v"));
    assert_eq!(world.get_on_all("counter").as_deref(), Some("7"));
    assert_eq!(world.smembers_on_all("set"), ["a", "b"]);
    for node in &world.nodes {
        assert_eq!(node.hget(b"hash", b"f", now).unwrap().unwrap(), "v");
        assert_eq!(node.hget(b"hash", b"n", now).unwrap().unwrap(), "3");
        assert_eq!(node.lrange(b"list", 0, -1, now).unwrap(), ["0", "1", "2"]);
        assert_eq!(node.ttl(KEYS[0], now).unwrap(), Ttl::Never);
        for key in &KEYS[1..] {
            assert!(
                matches!(node.ttl(key, now).unwrap(), Ttl::Remaining(left) if left.as_secs() > 3000)
            );
        }
    }
}

fn stored(world: &World, node: usize) -> usize {
    let keys = &world.nodes[node].keyspace.keys;
    KEYS.iter().filter(|key| keys.get(key).is_some()).count()
}

/// Cuts a node off, and lets both sides notice.
fn partition(world: &mut World, node: usize) {
    world.mark_down(node);
    for other in (0..world.nodes.len()).filter(|other| *other != node) {
        world.nodes[node].handle_member_down(&world.members[other], world.now);
    }
}

fn heal(world: &mut World, node: usize) {
    for other in (0..world.nodes.len()).filter(|other| *other != node) {
        world.introduce(node, other);
    }
    world.settle();
}

#[test]
fn a_node_that_wakes_from_a_pause_removes_no_renewed_key() {
    for nodes in [2, 3] {
        let mut world = world_with_keys(nodes);
        world.mark_down(0);
        renew(&mut world, 1);
        let written = world.nodes[0].last_seq();
        world.advance(ROUNDS_PAST_DEADLINE as u64 * ROUND_MS);
        world.run_rounds(2);
        heal(&mut world, 0);
        assert_eq!(world.nodes[0].last_seq(), written);
        assert_whole(&world);
    }
}

#[test]
fn a_renewal_that_is_in_flight_at_the_deadline_holds() {
    let mut world = world_with_keys(3);
    renew(&mut world, 1);
    let written = world.nodes[0].last_seq();
    world.advance(ROUNDS_PAST_DEADLINE as u64 * ROUND_MS);
    world.settle();
    assert_eq!(world.nodes[0].last_seq(), written);
    assert_whole(&world);
}

#[test]
fn a_minority_keeps_the_older_keys_and_says_so_even_after_the_others_have_timed_out() {
    let mut world = world_with_keys(3);
    partition(&mut world, 0);
    world.run_rounds(ROUNDS_PAST_DEADLINE + 30);
    let events: Vec<_> = std::iter::from_fn(|| world.nodes[0].poll_event()).collect();
    let absent = vec![world.members[1].node.clone(), world.members[2].node.clone()];
    assert!(events.contains(&StateEvent::ExpirySuspended(absent.clone())));
    (1..3).for_each(|other| world.mark_gone_at(0, other));
    world.run_rounds(10);
    assert_eq!(stored(&world, 0), KEYS.len());
    assert_eq!(world.get(0, "string"), None);

    for name in &absent {
        world.nodes[0].forget_node(name).unwrap();
    }
    world.run_rounds(3);
    assert_eq!(stored(&world, 0), 0);
    let mut events = std::iter::from_fn(|| world.nodes[0].poll_event());
    assert!(events.any(|event| event == StateEvent::ExpiryResumed));
}

#[test]
fn a_renewal_on_either_side_of_a_partition_holds() {
    for nodes in [2, 3, 5] {
        for (cut_off, renewer) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            let mut world = world_with_keys(nodes);
            partition(&mut world, cut_off);
            renew(&mut world, renewer);
            world.run_rounds(ROUNDS_PAST_DEADLINE);
            heal(&mut world, cut_off);
            assert_whole(&world);
        }
    }
}

#[test]
fn a_write_on_a_node_that_takes_the_key_for_expired_keeps_the_renewed_data() {
    let mut world = world_with_keys(3);
    partition(&mut world, 0);
    renew(&mut world, 1);
    world.run_rounds(ROUNDS_PAST_DEADLINE);
    assert_eq!(world.incrby(0, "counter", 10), 10);
    world.sadd(0, "set", "c");
    let (now, replica) = (world.now, &mut world.nodes[0].replica);
    replica
        .hset(Owner::SHARED, b"hash", &[b"f", b"new"], now)
        .unwrap();
    heal(&mut world, 0);
    assert_eq!(world.get_on_all("counter").as_deref(), Some("17"));
    assert_eq!(world.smembers_on_all("set"), ["a", "b", "c"]);
    let field = |name: &[u8]| world.nodes[2].hget(b"hash", name, world.now).unwrap();
    assert_eq!([field(b"f").unwrap(), field(b"n").unwrap()], ["new", "3"]);
}

#[test]
fn a_restored_key_loses_to_a_later_write_and_a_deleted_one_is_not_restored() {
    let mut world = world_with_keys(3);
    partition(&mut world, 0);
    renew(&mut world, 0);
    world.del(1, "set");
    let now = world.now;
    world.nodes[2]
        .replica
        .pop(End::Left, b"list", None, now)
        .unwrap();
    world.run_rounds(ROUNDS_PAST_DEADLINE);
    world.set(1, "string", "the next holder");
    heal(&mut world, 0);
    assert_eq!(
        world.get_on_all("string").as_deref(),
        Some("the next holder")
    );
    assert!(world.smembers_on_all("set").is_empty());
    assert_eq!(
        world.nodes[1].lrange(b"list", 0, -1, world.now).unwrap(),
        ["1", "2"]
    );
}

#[test]
fn a_write_that_keeps_the_deadline_does_not_undo_a_concurrent_renewal() {
    let mut world = world_with_keys(2);
    renew(&mut world, 0);
    let (now, replica) = (world.now, &mut world.nodes[1].replica);
    replica
        .set_with_expiry(b"string", b"v", SetExpiry::Keep, now)
        .unwrap();
    world.run_rounds(ROUNDS_PAST_DEADLINE);
    assert_whole(&world);
}

#[test]
fn keys_are_removed_in_time_and_reported_once_while_any_one_node_is_down() {
    for (nodes, down) in [(2, 1), (3, 0), (3, 1)] {
        let mut world = world_with_keys(nodes);
        let (now, up) = (world.now, 1 - down);
        let flags = NotificationFlags::parse(b"Ex").unwrap();
        world.nodes[up]
            .replica
            .set_notification_flags(flags, now)
            .unwrap();
        let events = world.subscribe(up, "__keyevent@0__:expired");
        world.flush();
        world.mark_down(down);
        world.run_rounds(TTL_SECONDS as usize * 5 - 1);
        assert_eq!(stored(&world, up), KEYS.len());
        world.run_rounds(2);
        world
            .nodes
            .iter_mut()
            .for_each(|node| _ = node.take_output());
        world.flush();
        assert_eq!(stored(&world, up), 0, "{nodes} nodes");
        assert_eq!(drain(&events).len(), KEYS.len());
    }
}

#[test]
fn the_survivor_removes_keys_if_the_others_have_exited_but_not_if_they_only_refuse_connections() {
    for has_exited in [true, false] {
        let mut world = world_with_keys(3);
        partition(&mut world, 0);
        for other in 1..3 {
            let origin = world.origin(other);
            world.nodes[0].handle_member_crashed(origin);
            if has_exited {
                world.nodes[0].handle_member_exited(origin);
            }
        }
        world.run_rounds(ROUNDS_PAST_DEADLINE);
        assert_eq!(stored(&world, 0), if has_exited { 0 } else { KEYS.len() });
    }
}

#[test]
fn nodes_that_a_majority_has_lost_one_by_one_do_not_stop_expiry() {
    let mut world = world_with_keys(4);
    for lost in 1..4 {
        partition(&mut world, lost);
        world.run_rounds(1);
        let member = world.members[lost].clone();
        world.nodes[0].handle_member_gone(&member, GoneReason::GraceOver, world.now);
    }
    world.run_rounds(ROUNDS_PAST_DEADLINE);
    assert_eq!(stored(&world, 0), 0);
}
