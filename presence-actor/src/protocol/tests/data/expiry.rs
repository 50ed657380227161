//! The removal of expired keys, and of deadlines that have lost their data.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use headcount_cluster::{GoneReason, WallClock, WallMs};

use crate::api::handle::Shared;
use crate::format::dot::Owner;
use crate::protocol::State;
use crate::protocol::tests::replication::small_batches::SMALL;
use crate::protocol::tests::replication::snapshots::{run_until_merging, without_logs_in_batches};
use crate::protocol::tests::world::{World, member};
use crate::types::limits::Limits;
use crate::types::reply::Ttl;

#[derive(Debug)]
struct ManualClock(AtomicU64);
impl WallClock for ManualClock {
    fn now(&self) -> WallMs {
        WallMs(self.0.load(Ordering::Relaxed))
    }
}

/// The node that is responsible for removing the key is absent.
#[test]
fn an_expired_key_stays_hidden_while_its_removal_is_awaited() {
    let mut world = World::new(2);
    let now = world.now;
    world.nodes[0]
        .replica
        .set(Owner::SHARED, b"k", b"v", Some(5), now)
        .unwrap();
    world.flush();
    let state = world.nodes.pop().unwrap(); // node 1 continues alone
    let clock = Arc::new(ManualClock(AtomicU64::new(now.0)));
    let shared = Shared::with_actor(state, Arc::clone(&clock) as Arc<dyn WallClock>);
    let get = || shared.read(|state, now| state.get(b"k", now).unwrap());
    assert!(get().is_some());
    clock.0.store(now.0 + 6_000, Ordering::Relaxed);
    assert!(get().is_none(), "hidden at the deadline");
    shared.write(State::handle_time);
    assert!(get().is_none(), "and still hidden 50 ms later");
}

#[test]
fn a_key_emptied_by_two_concurrent_removals_loses_its_deadline() {
    let mut world = World::new(2);
    world.sadd(0, "lobby", "alice");
    world.sadd(1, "lobby", "bob");
    let now = world.now;
    world.nodes[0].replica.expire(b"lobby", 100, now).unwrap();
    world.settle();
    world.srem(0, "lobby", "alice");
    world.srem(1, "lobby", "bob");
    world.settle();
    assert!(world.smembers_on_all("lobby").is_empty());
    world.sadd(1, "lobby", "carol");
    let now = world.now;
    assert_eq!(world.nodes[1].ttl(b"lobby", now).unwrap(), Ttl::Never);
    world.advance(200_000);
    world.settle();
    assert_eq!(world.smembers_on_all("lobby"), ["carol"]);
}

/// A deadline without data is removed. On a node that has not received the removal of the data yet,
/// that must not leave the key without a deadline.
#[test]
fn an_orphaned_deadline_is_never_removed_before_its_data() {
    let mut world = World::new(3);
    let keys: Vec<String> = (0..32).map(|n| format!("k{n}")).collect();
    for key in &keys {
        world.sadd(2, key, "m");
    }
    world.settle();
    world.isolate(2);
    let now = world.now;
    for key in &keys {
        world.nodes[1]
            .replica
            .expire(key.as_bytes(), 100, now)
            .unwrap();
        world.del(2, key);
    }
    world.link(0, 2);
    world.flush();
    world.gossip(0);
    world.exchange(&[0, 2]);
    assert_eq!(world.nodes[0].stats().keys, 0, "the leader removes them");
    world.transmit(0, usize::MAX);
    while world.deliver(0, 1, false) {
        world.nodes[1].work(now);
        let has_no_expiry =
            |key: &&String| world.nodes[1].ttl(key.as_bytes(), now) == Ok(Ttl::Never);
        assert_eq!(keys.iter().find(has_no_expiry), None);
    }
    world.run_rounds(20);
    assert!(
        keys.iter()
            .all(|key| world.nodes[1].ttl(key.as_bytes(), now) == Ok(Ttl::Missing))
    );
}

#[test]
#[ignore = "slow"]
fn expired_keys_of_an_absent_node_are_not_rescanned_at_every_tick() {
    let mut world = World::new(2);
    let now = world.now;
    for n in 0..50_000 {
        world.nodes[0]
            .replica
            .set(
                Owner::SHARED,
                format!("k{n}").as_bytes(),
                b"v",
                Some(1),
                now,
            )
            .unwrap();
    }
    world.flush();
    world.mark_down(0);
    world.now = now.plus_ms(2_000);
    let now = world.now;
    while world.nodes[1].work(now) {}
    assert_eq!(world.get(1, "k7"), None);
    assert!(
        !world.nodes[1].keyspace.deadlines.is_due(now),
        "nothing is due until the membership changes"
    );
    let lost = world.origin(0);
    world.nodes[1].handle_member_exited(lost);
    world.run_rounds(10);
    assert_eq!(world.nodes[1].stats().rows, 0, "now it is this node's task");
}

#[test]
fn keys_that_expired_before_a_joiner_was_ready_are_removed() {
    let mut world = without_logs_in_batches(2, SMALL);
    for key in 0..20 {
        world.nodes[1]
            .replica
            .set(
                Owner::SHARED,
                format!("k{key}").as_bytes(),
                b"v",
                Some(100),
                world.now,
            )
            .unwrap();
    }
    world.settle();
    world.isolate(1);
    let (leaver, true_time) = (world.members[1].clone(), world.now);
    world.nodes[0].handle_member_gone(&leaver, GoneReason::Left, true_time);
    let joiner = world.add_with_peers(member(2, 1), Limits::default(), &[0]);
    run_until_merging(&mut world, joiner, 0);
    // By its clock all keys have already expired.
    let fast = true_time.plus_ms(200_000);
    while world.nodes[joiner].work(fast) {}
    world.run_rounds(5);
    world.now = fast;
    world.settle_and_prune();
    assert_eq!(
        [0, joiner].map(|node| world.nodes[node].stats().keys),
        [0, 0]
    );
}
