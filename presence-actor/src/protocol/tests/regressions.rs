//! Regression tests, each in the smallest world that reproduces its bug.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use headcount_cluster::primitives::codec;
use headcount_cluster::primitives::timing::DISCOVERY_ROUNDS;
use headcount_cluster::{GoneReason, Hlc, Origin, WallClock, WallMs};

use super::replication::slow_network::SlowNetwork;
use super::replication::small_batches::SMALL;
use super::world::{ROUND_MS, World, member};
use crate::api::handle::Shared;
use crate::collections::borrowed_bytes::Raw;
use crate::format::dot::Owner;
use crate::format::element::{ElementKey, End};
use crate::format::wire;
use crate::format::wire::{Frame, KnownVersions, SnapshotPart, WireContent, WireExpiry, WireTag};
use crate::protocol::State;
use crate::protocol::replication::readiness::ReadyBy;
use crate::types::batch_sizes::BatchSizes;
use crate::types::limits::Limits;
use crate::types::reply::Ttl;

/// Nodes without operation logs, so that every joiner needs a snapshot.
fn without_logs(count: usize) -> World {
    without_logs_in_batches(count, BatchSizes::default())
}

fn without_logs_in_batches(count: usize, batch_sizes: BatchSizes) -> World {
    World::with_batch_sizes(
        count,
        &Limits {
            oplog_bytes: 0,
            ..Limits::default()
        },
        batch_sizes,
    )
}

/// Exchanges frames between a joiner and node 0 until the snapshot's vector is recorded but no
/// entry has been read.
fn run_until_snapshot_starts(world: &mut World, joiner: usize) {
    let origin = world.origin(joiner);
    for _ in 0..100 {
        world.transmit(joiner, usize::MAX);
        while world.deliver(joiner, 0, false) {}
        if world.nodes[0].peers[&origin]
            .link
            .outgoing_snapshot
            .is_some()
        {
            world.nodes[0].replica.limits = Limits::default(); // from here on it logs its writes
            return;
        }
        world.transmit(0, usize::MAX);
        while world.deliver(0, joiner, false) {}
    }
    panic!("no snapshot was requested");
}

/// A joiner removes an entry that was in a snapshot but is not covered by the snapshot's vector.
fn joiner_removes_uncovered_entry() -> (World, usize) {
    let mut world = without_logs(2);
    world.fill(0, "lobby", 10);
    world.settle();
    let joiner = world.add(member(2, 1), Limits::default());
    world.cut(1, joiner); // it loads from node 0
    run_until_snapshot_starts(&mut world, joiner);
    world.sadd(0, "lobby", "late"); // not covered by the vector
    world.transmit(0, usize::MAX); // the chunk has "late"
    while world.deliver(0, joiner, true) {}
    world.work();
    assert!(world.smembers(joiner, "lobby").contains(&"late".to_owned()));
    assert_eq!(world.srem(joiner, "lobby", "late"), 1);
    (world, joiner)
}

#[test]
fn an_entry_loaded_before_its_operation_stays_removed() {
    let (mut world, joiner) = joiner_removes_uncovered_entry();
    world.link(1, joiner);
    world.settle();
    assert!(!world.smembers_on_all("lobby").contains(&"late".to_owned()));
    world.assert_converged();
}

/// A snapshot that covers the removal but not the entry would leave the entry on every node that
/// has it.
#[test]
fn removing_an_uncovered_entry_delays_snapshots_for_peers_that_have_it() {
    let (mut world, joiner) = joiner_removes_uncovered_entry();
    while world.deliver(0, 1, false) {}
    assert!(world.smembers(1, "lobby").contains(&"late".to_owned()));
    let (me, from) = (world.nodes[joiner].me, world.origin(joiner));
    world.nodes[joiner].replica.origins.get_mut(me).log.clear();
    world.link(1, joiner);
    world.nodes[1].request_snapshot(from);
    world.transmit(1, usize::MAX);
    while world.deliver(1, joiner, false) {}
    world.transmit(joiner, usize::MAX);
    while world.deliver(joiner, 1, true) || world.deliver(joiner, 1, false) {}
    world.work();
    world.settle();
    assert!(!world.smembers_on_all("lobby").contains(&"late".to_owned()));
    world.assert_converged();
}

#[test]
fn a_stream_blocked_on_a_lost_operation_resumes() {
    let (mut world, joiner) = joiner_removes_uncovered_entry();
    world.isolate(0); // the server dies: nobody else has its last operation
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    world.mark_gone_at(joiner, 0);
    world.link(1, joiner);
    world.settle();
    world.set(joiner, "after", "1");
    world.settle();
    assert_eq!(world.get(1, "after").as_deref(), Some("1"));
}

/// A DEL between two slices of a merge.
#[test]
fn a_del_during_a_snapshot_merge_converges() {
    let mut world = without_logs(2);
    world.fill(0, "lobby", 2_000);
    world.settle();
    let joiner = world.add(member(2, 1), Limits::default());
    world.cut(1, joiner);
    for _ in 0..50 {
        world.transmit(0, usize::MAX);
        world.transmit(joiner, usize::MAX);
        while world.deliver(0, joiner, false)
            || world.deliver(joiner, 0, false)
            || world.deliver(0, joiner, true)
        {}
    }
    let now = world.now;
    assert!(world.nodes[joiner].work(now), "one slice of several");
    let got = world.nodes[joiner].scard(b"lobby", now).unwrap();
    assert!(got > 0 && got < 2_000, "{got}");
    world.del(joiner, "lobby");
    world.work();
    world.link(1, joiner);
    world.settle();
    world.assert_converged();
}

/// An expiry operation is applied although a snapshot has already delivered its effect.
#[test]
fn an_expiry_loaded_before_its_operation_is_stored_once() {
    let mut world = without_logs(2);
    world.fill(0, "lobby", 10);
    world.settle();
    let joiner = world.add(member(2, 1), Limits::default());
    world.cut(1, joiner);
    run_until_snapshot_starts(&mut world, joiner);
    let now = world.now;
    world.nodes[0].replica.expire(b"lobby", 1_000, now).unwrap();
    world.transmit(0, usize::MAX);
    while world.deliver(0, joiner, true) {}
    world.work();
    world.link(1, joiner);
    world.settle();
    world.assert_converged();
}

/// Gossip reports the peer Down and Up again while the TCP link stays connected.
#[test]
fn interest_survives_a_suspicion() {
    let mut world = World::new(2);
    let _mailbox = world.subscribe(1, "t");
    world.settle();
    assert_eq!(world.nodes[0].publish(b"t", b"1").unwrap(), 1);
    let (peer, now) = (world.members[1].clone(), world.now);
    world.nodes[0].handle_member_down(&peer, now);
    world.nodes[0].handle_member_up(&peer, now);
    world.settle();
    assert_eq!(world.nodes[0].publish(b"t", b"2").unwrap(), 1);
}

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

/// Counter resurrection, through a node that was Gone and returns.
#[test]
fn a_partly_deleted_counter_is_not_resurrected_by_a_node_that_was_gone() {
    let mut world = World::new(2);
    world.incrby(0, "n", 5);
    world.settle();
    world.incrby(1, "other", 1);
    world.settle();
    world.mark_down(0);
    world.incrby(0, "n", 1); // unseen by node 1
    world.mark_gone_at(1, 0);
    world.del(1, "n");
    for _ in 0..5 {
        world.advance(200);
        world.gossip(1);
        world.work();
    }
    world.members[0] = member(0, 2);
    let (me, now) = (world.members[0].clone(), world.now);
    world.nodes[0].handle_reincarnated(&me, now);
    world.introduce(0, 1);
    world.flush();
    // Node 0's gossip rounds come first.
    (0..4).for_each(|_| {
        world.gossip(0);
        world.flush();
    });
    world.settle();
    assert_eq!(world.get_on_all("n").as_deref(), Some("1"));
    world.assert_converged();
}

/// A restarted node, which may have run alone before it met the helper, deletes a counter. An
/// absent node has seen more increments, possibly its own. Returns the cluster after that node has
/// returned and loaded a snapshot from the restarted one.
fn delete_counter_after_restart(absent_increments: bool, starts_alone: bool) -> World {
    let mut world = World::with_limits(
        3,
        &Limits {
            oplog_bytes: 0,
            ..Limits::default()
        },
    );
    let (restarted, helper, absent) = (0, 1, 2);
    let author = if absent_increments { absent } else { restarted };
    world.incrby(author, "n", 18);
    world.settle();
    world.cut(helper, author);
    world.cut(helper, absent);
    world.incrby(author, "n", -5); // unseen by the helper
    world.flush();
    world.mark_down(absent);
    let old = world.members[restarted].clone();
    world.nodes[helper].handle_member_gone(&old, GoneReason::Superseded, world.now);
    if starts_alone {
        world.restart_with_peers(restarted, &[]);
        world.nodes[restarted].handle_alone(vec![]);
        world.introduce(restarted, helper);
    } else {
        world.restart_with_peers(restarted, &[helper]);
    }
    world.run_rounds(10);
    assert_eq!(world.get(restarted, "n").as_deref(), Some("18"));
    world.del(restarted, "n");
    world.run_rounds(10);
    world.nodes[absent].handle_member_gone(&old, GoneReason::Superseded, world.now);
    world.introduce(absent, restarted);
    world.run_rounds(10);
    world.introduce(absent, helper);
    world.settle();
    world
}

/// All peers that the deleting node has met have the deletion. It must still keep the tombstone,
/// because a node that it has never met may return with further increments.
#[test]
fn a_counter_tombstone_is_kept_for_nodes_that_the_deleter_never_met() {
    for (absent_increments, starts_alone) in [(true, false), (true, true), (false, false)] {
        let world = delete_counter_after_restart(absent_increments, starts_alone);
        let scenario = format!(
            "who is away counted: {absent_increments}; who erased went on alone: {starts_alone}"
        );
        assert_eq!(world.get_on_all("n").as_deref(), Some("-5"), "{scenario}");
        world.assert_converged();
    }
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
fn a_vector_with_the_maximum_sequence_number_does_not_panic() {
    let hello = |origin: Origin| {
        let known = KnownVersions {
            vector: vec![(origin, u64::MAX)],
            ..KnownVersions::default()
        };
        Frame::Hello {
            known,
            ready: true,
            gone: vec![],
            up: vec![],
            absent: vec![],
        }
    };
    for frame in [
        hello(Origin(7)),
        Frame::Pull {
            number: 1,
            vector: vec![(member(0, 1).origin(), u64::MAX)],
        },
        hello(member(0, 1).origin()),
    ] {
        let mut world = World::new(2);
        world.set(0, "k", "v");
        let (from, now) = (world.origin(1), world.now);
        let _ = world.nodes[0].handle_frame(from, &wire::encode(&frame).into(), now);
        world.gossip(0);
    }
}

/// Fields with long names: the removal lists each twice.
#[test]
fn no_operation_outgrows_a_frame() {
    let mut world = World::new(2);
    let now = world.now;
    for n in 0..2_000_u32 {
        let field = [n.to_le_bytes().as_slice(), &[b'f'; 4_000]].concat();
        world.nodes[0]
            .replica
            .hincrby(Owner::SHARED, b"h", &field, 1, now)
            .unwrap();
    }
    world.flush();
    world.del(1, "h");
    let to = world.origin(0);
    while let Some(frame) = world.nodes[1].poll_stream(to) {
        assert!(frame.len() < 4 << 20, "a frame of {} bytes", frame.len());
    }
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
    world.mark_gone_at(1, 0);
    while world.nodes[1].work(now) {}
    assert_eq!(world.nodes[1].stats().rows, 0, "now it is this node's task");
}

#[test]
fn a_joiner_whose_only_seed_dies_gets_ready() {
    let mut world = World::new(1);
    let mut state = State::clustered(&member(1, 1), Limits::default(), world.now, 1);
    let seed = world.members[0].clone();
    state.handle_seeds_tried(1);
    state.handle_member_up(&seed, world.now);
    state.handle_link_up(&seed);
    state.handle_link_down(seed.origin(), world.now);
    state.handle_member_down(&seed, world.now);
    for _ in 0..4_000 {
        world.now = world.now.plus_ms(200);
        state.handle_gossip(world.now);
    }
    state.handle_member_gone(&seed, GoneReason::GraceOver, world.now);
    state.handle_gossip(world.now);
    assert!(state.ready().is_some());
}

#[test]
fn a_joiner_with_a_known_peer_starts_alone_only_once_that_peer_is_down() {
    let mut world = World::new(1);
    let mut state = State::clustered(&member(1, 1), Limits::default(), world.now, 1);
    let other = world.members[0].clone();
    state.handle_seeds_tried(0);
    state.handle_member_up(&other, world.now);
    let tried = vec![("seed:1".to_owned(), "nobody listens".to_owned())];
    state.handle_alone(tried.clone());
    assert!(state.ready().is_none(), "it is about to be linked");
    state.handle_member_down(&other, world.now);
    world.now = world.now.plus_ms(ROUND_MS);
    state.handle_gossip(world.now);
    assert_eq!(state.ready(), Some(&ReadyBy::Alone { tried }));
}

/// A survivor keeps sending gossip to its restarted seed until it probes that seed again.
#[test]
fn a_node_starts_no_cluster_while_a_stranger_contacts_it() {
    let mut now = World::new(1).now;
    let mut state = State::clustered(&member(1, 1), Limits::default(), now, 1);
    let mut run_round = |state: &mut State| {
        now = now.plus_ms(ROUND_MS);
        state.handle_gossip(now);
    };
    state.handle_seeds_tried(0);
    state.handle_stranger_ignored();
    state.handle_alone(vec![("seed:1".to_owned(), "it is this node".to_owned())]);
    for _ in 0..2 * DISCOVERY_ROUNDS {
        run_round(&mut state);
        state.handle_stranger_ignored();
    }
    assert_eq!(state.ready(), None);
    for _ in 0..DISCOVERY_ROUNDS {
        run_round(&mut state);
    }
    assert!(matches!(state.ready(), Some(ReadyBy::Alone { .. })));
}

/// Two seeds have answered, but one is dead, or both are one node under two names. The joiners must
/// not wait for both.
#[test]
fn nodes_that_start_together_get_ready_without_a_seed_that_dies() {
    for dies in [true, false] {
        let mut world = World::new(1);
        for index in 1..4 {
            let state = State::clustered(
                &member(index, 1),
                Limits::default(),
                world.now,
                index as u64,
            );
            world.nodes.push(state);
            world.members.push(member(index, 1));
        }
        world.introduce(1, 2);
        if dies {
            let (seed, now) = (world.members[3].clone(), world.now);
            (1..3).for_each(|node| world.nodes[node].handle_member_up(&seed, now));
            world.mark_down(3);
        }
        (1..3).for_each(|node| world.nodes[node].handle_seeds_tried(2));
        world.run_rounds(50);
        assert!(
            (1..3).all(|node| world.nodes[node].ready().is_some()),
            "dies {dies}"
        );
    }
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
    assert!(
        world.nodes[0].stats().keys < keys.len(),
        "it is the home of some"
    );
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

/// All seeds of a running cluster restart at once. They must not form a new cluster before the
/// other nodes find them, or they would grant a lock that is held.
#[test]
fn seeds_that_start_together_wait_for_running_nodes_to_find_them() {
    let mut world = World::new(1);
    world.set(0, "lock", "held");
    for index in 1..3 {
        world.add_with_peers(
            member(index, 1),
            Limits::default(),
            &(1..index).collect::<Vec<_>>(),
        );
    }
    world.run_rounds(5);
    assert!(
        (1..3).all(|node| world.nodes[node].ready().is_none()),
        "another node may be running"
    );
    world.introduce(0, 2);
    world.introduce(0, 1);
    world.run_rounds(20);
    for node in 1..3 {
        assert!(
            matches!(
                world.nodes[node].ready(),
                Some(ReadyBy::Synchronised { .. })
            ),
            "n{node}"
        );
        assert_eq!(world.get(node, "lock").as_deref(), Some("held"));
    }
}

/// Each reply arrives after the next request, so a reply to an earlier request must count too.
#[test]
fn a_joiner_is_served_when_replies_take_longer_than_its_retry_interval() {
    let mut network = SlowNetwork::new(without_logs(1), 3);
    network.world.set(0, "k", "v");
    let joiner = network.world.add(member(1, 1), Limits::default());
    network.run_rounds(100);
    assert!(network.world.nodes[joiner].ready().is_some());
    assert_eq!(network.world.get(joiner, "k").as_deref(), Some("v"));
}

#[test]
fn a_snapshot_that_nobody_serves_does_not_stop_repair() {
    let mut world = World::new(3);
    let (from, now) = (world.origin(1), world.now);
    world.nodes[0]
        .handle_frame(
            from,
            &wire::encode(&Frame::LogTruncated { number: u64::MAX }).into(),
            now,
        )
        .unwrap();
    while world.nodes[0].poll_stream(from).is_some() {} // the request is lost in a server that never answers
    world.cut(0, 2);
    world.set(2, "k", "v");
    world.settle();
    assert_eq!(world.get(0, "k").as_deref(), Some("v"));
}

#[test]
fn unknown_gone_origins_are_neither_stored_nor_relayed() {
    let mut world = World::new(2);
    let (from, now) = (world.origin(1), world.now);
    let gone = (1_000..51_000).map(|origin| (Origin(origin), 0)).collect();
    world.nodes[0]
        .handle_frame(
            from,
            &wire::encode(&Frame::Gone {
                gone,
                reason: GoneReason::Left,
            })
            .into(),
            now,
        )
        .unwrap();
    let queued = world.nodes[0]
        .peers
        .values()
        .map(|peer| peer.outbox().len())
        .max()
        .unwrap();
    assert!(queued < 10, "{queued} frames go out for one that came in");
    assert!(world.nodes[0].origins.len() < 10);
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

#[test]
fn a_counter_tombstone_is_kept_while_a_snapshot_is_in_flight() {
    let limits = Limits {
        oplog_bytes: 0,
        ..Limits::default()
    };
    let mut world = World::with_limits(2, &limits);
    world.incrby(0, "n", 5);
    world.settle();
    world.cut(0, 1);
    world.incrby(0, "n", 1);
    world.gossip(0); // prunes it: node 1 needs a snapshot
    world.link(0, 1);
    for _ in 0..6 {
        world.transmit(0, usize::MAX);
        world.transmit(1, usize::MAX);
        while world.deliver(0, 1, false) || world.deliver(1, 0, false) {}
        world.gossip(1);
    }
    // The chunk with n = 6 is in flight. Node 1 deletes the 5 that it has seen, and node 0 receives
    // the deletion.
    world.del(1, "n");
    for _ in 0..8 {
        world.transmit(1, usize::MAX);
        world.transmit(0, usize::MAX);
        while world.deliver(0, 1, false) || world.deliver(1, 0, false) {}
        world.gossip(0);
        world.gossip(1);
    }
    while world.deliver(0, 1, true) {}
    world.work();
    world.settle();
    assert_eq!(world.get_on_all("n").as_deref(), Some("1"));
    world.assert_converged();
}
#[test]
#[ignore = "slow"]
fn a_snapshot_chunk_fits_a_frame() {
    let mut world = without_logs(5);
    (0..5).for_each(|node| world.isolate(node));
    let (big, now) = (vec![b'v'; 1 << 20], world.now);
    for node in 0..5 {
        world.nodes[node]
            .replica
            .set(Owner::SHARED, b"k", &big, None, now)
            .unwrap();
    }
    for a in 0..5 {
        (0..a).for_each(|b| world.link(a, b));
    }
    world.settle();
    let joiner = world.add(member(5, 1), Limits::default());
    (1..5).for_each(|node| world.cut(node, joiner));
    run_until_snapshot_starts(&mut world, joiner);
    let to = world.origin(joiner);
    while let Some(frame) = world.nodes[0].poll_bulk(to) {
        assert!(frame.len() < 4 << 20, "a chunk of {} bytes", frame.len());
    }
}

#[test]
#[ignore = "slow"]
fn entries_of_many_sessions_are_dropped_in_slices() {
    let mut world = World::new(2);
    for n in 0..50_000 {
        world.sadd_as(Owner::session(n), 0, "lobby", &n.to_string());
    }
    world.flush();
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    let now = world.now;
    let before = world.nodes[1].stats().rows;
    assert!(world.nodes[1].work(now), "there is more to do");
    let dropped = before - world.nodes[1].stats().rows;
    assert!(
        (1..=crate::types::limits::SLICE_ENTRIES).contains(&dropped),
        "{dropped} entries in a slice"
    );
    while world.nodes[1].work(now) {}
    assert_eq!(world.nodes[1].stats().rows, 0);
}

/// Moves frames between two nodes until the first has all chunks of a snapshot of the second, and
/// merges none of them.
fn run_until_merging(world: &mut World, node: usize, server: usize) {
    for _ in 0..20 {
        world.gossip(node);
        for _ in 0..5 {
            world.transmit(server, usize::MAX);
            world.transmit(node, usize::MAX);
            while world.deliver(node, server, false)
                || world.deliver(server, node, false)
                || world.deliver(server, node, true)
            {}
        }
        if world.nodes[node].snapshot_loader.is_merging() {
            return;
        }
    }
    panic!("no snapshot arrived");
}

/// Writes one key of each type.
fn write_all_kinds(world: &mut World, node: usize) {
    let (now, state) = (world.now, &mut world.nodes[node]);
    state
        .replica
        .sadd(Owner::SHARED, b"set", &[b"x", b"y"], now)
        .unwrap();
    state.replica.expire(b"set", 1_000, now).unwrap();
    state
        .replica
        .set(Owner::SHARED, b"string", b"v", Some(1_000), now)
        .unwrap();
    state
        .replica
        .incrby(Owner::SHARED, b"count", 5, now)
        .unwrap();
    state
        .replica
        .hset(Owner::SHARED, b"hash", &[b"f", b"1"], now)
        .unwrap();
    state
        .replica
        .hincrby(Owner::SHARED, b"hash", b"n", 5, now)
        .unwrap();
    state
        .replica
        .push(Owner::SHARED, End::Right, b"list", &[b"a", b"b"], now)
        .unwrap();
}

/// Node 1 merges a snapshot from node 0, which covers node 2's writes of all types and their
/// removal. The writes reach node 1 after `slices` slices. Returns whether the merge was still in
/// progress then.
fn deliver_writes_during_merge(slices: usize, batch_sizes: BatchSizes) -> bool {
    let mut world = without_logs_in_batches(3, batch_sizes);
    world.cut(0, 1);
    (0..20).for_each(|n| world.set(0, &format!("other {n}"), "v"));
    world.flush();
    write_all_kinds(&mut world, 2);
    world.transmit(2, usize::MAX);
    let frames = std::iter::from_fn(|| world.deliver(2, 0, false).then_some(())).count();
    for key in ["set", "string", "count", "hash", "list"] {
        assert_eq!(world.del(2, key), 1);
    }
    world.transmit(2, usize::MAX);
    while world.deliver(2, 0, false) {}
    world.gossip(0); // prunes its log
    world.link(0, 1);
    run_until_merging(&mut world, 1, 0);
    let now = world.now;
    for _ in 0..slices {
        world.nodes[1].work(now);
    }
    let was_merging = world.nodes[1].snapshot_loader.is_active();
    for _ in 0..frames {
        assert!(world.deliver(2, 1, false));
    }
    world.work();
    world.settle();
    world.check_invariants();
    assert_eq!(world.nodes[1].stats().keys, 20, "after {slices} slices");
    world.assert_converged();
    was_merging
}

/// An operation that the snapshot covers is applied where the sweep has already passed. When the
/// vectors are joined, its removal counts as known.
#[test]
fn a_removed_entry_is_not_resurrected_behind_the_sweep() {
    for resweep_bytes in [SMALL.resweep_bytes, BatchSizes::default().resweep_bytes] {
        let batch_sizes = BatchSizes {
            resweep_bytes,
            ..SMALL
        };
        let slices = (0..200)
            .take_while(|slices| deliver_writes_during_merge(*slices, batch_sizes))
            .count();
        assert!(
            (10..200).contains(&slices),
            "{slices} slices with something to do in between"
        );
    }
}

/// Sequence numbers restart with each incarnation. A removal that is replayed after a merge must
/// not be replayed under the new origin.
#[test]
fn a_replayed_removal_keeps_the_writes_of_a_new_incarnation() {
    let mut world = without_logs_in_batches(3, SMALL);
    world.isolate(1);
    world.fill(1, "the old stream is long", 20);
    (0..20).for_each(|n| world.set(0, &format!("k{n}"), "v"));
    world.gossip(0);
    world.link(0, 1);
    run_until_merging(&mut world, 1, 0);
    let now = world.now;
    let found = std::iter::from_fn(|| {
        assert!(world.nodes[1].work(now), "the merge is still in progress");
        Some(
            (0..20)
                .map(|n| format!("k{n}"))
                .find(|key| world.get(1, key).is_some()),
        )
    });
    let key = found.flatten().next().unwrap();
    world.del(1, &key);
    for other in [0, 2] {
        world.mark_gone_at(other, 1);
    }
    world.reincarnate(1);
    world.set(1, &key, "written anew");
    world.work();
    assert_eq!(world.get(1, &key).as_deref(), Some("written anew"));
    for other in [0, 2] {
        world.introduce(1, other);
    }
    world.settle();
    world.check_invariants();
    assert_eq!(world.get_on_all(&key).as_deref(), Some("written anew"));
}

/// The second element replaces the first, so the first must be removed from the indexes.
#[test]
fn a_duplicate_element_in_a_snapshot_does_not_corrupt_the_indexes() {
    for (first, second) in [
        (Owner::SHARED, Owner::SHARED),
        (Owner::SHARED, Owner::NODE),
        (Owner::NODE, Owner::SHARED),
    ] {
        let mut world = without_logs(2);
        let (from, now) = (world.origin(0), world.now);
        world.nodes[1].request_snapshot(from);
        let id = world.nodes[1].snapshot_loader.last_id();
        let name = ElementKey {
            position: 1,
            stamp: Hlc::default(),
            origin: from,
            seq: 9,
            index: 0,
        };
        let long = [7_u8; 1000];
        let parts = [
            SnapshotPart::Key(Raw(b"l")),
            SnapshotPart::Element(name, first, Raw(b"short")),
            SnapshotPart::Element(name, second, Raw(&long)),
        ];
        let last = Some(KnownVersions {
            vector: vec![(from, 9)],
            ..KnownVersions::default()
        });
        let mut frame = wire::encode(&Frame::Snapshot { id, parts: 3, last });
        for part in &parts {
            codec::append(part, &mut frame);
        }
        world.nodes[1]
            .handle_frame(from, &frame.into(), now)
            .unwrap();
        world.nodes[1].check_invariants();
        while world.nodes[1].work(now) {}
        assert_eq!(world.nodes[1].stats().rows, 1);
        world.nodes[1].check_invariants();
    }
}

/// Each list element counts as an entry, so that a long list is not dropped in one slice.
#[test]
fn an_owned_list_is_dropped_in_slices() {
    let mut world = World::with_batch_sizes(2, &Limits::default(), SMALL);
    let now = world.now;
    for n in 0..30_u8 {
        let owner = if n % 2 == 0 {
            Owner::NODE
        } else {
            Owner::SHARED
        };
        world.nodes[0]
            .replica
            .push(owner, End::Right, b"l", &[&[n]], now)
            .unwrap();
    }
    world.flush();
    world.mark_gone_at(1, 0);
    let mut entry_counts = vec![world.nodes[1].stats().rows];
    let mut more = true;
    while more {
        more = world.nodes[1].work(now);
        entry_counts.push(world.nodes[1].stats().rows);
        world.nodes[1].check_invariants();
    }
    assert!(
        entry_counts
            .windows(2)
            .all(|pair| pair[0] - pair[1] <= SMALL.slice_entries),
        "{entry_counts:?}"
    );
    assert_eq!(
        world.nodes[1].llen(b"l", now),
        Ok(15),
        "shared elements remain"
    );
}

/// No operation of this node covers such an entry, so its removal would be written in an endless
/// loop.
#[test]
fn a_snapshot_entry_falsely_attributed_to_this_node_is_ignored() {
    let mut world = without_logs(2);
    let (me, from, now) = (world.origin(1), world.origin(0), world.now);
    world.nodes[1].request_snapshot(from);
    let id = world.nodes[1].snapshot_loader.last_id();
    let tag = WireTag {
        origin: me,
        owner: Owner::SHARED,
        seq: 1 << 40,
        stamp: Hlc::default(),
    };
    let content = WireContent::Value {
        value: Raw(b"v"),
        expiry: WireExpiry::At(WallMs(1)),
    };
    let last = Some(KnownVersions {
        vector: vec![(from, 1)],
        ..KnownVersions::default()
    });
    let mut frame = wire::encode(&Frame::Snapshot { id, parts: 2, last });
    for part in [
        SnapshotPart::Key(Raw(b"k")),
        SnapshotPart::String(tag, content),
    ] {
        codec::append(&part, &mut frame);
    }
    world.nodes[1]
        .handle_frame(from, &frame.into(), now)
        .unwrap();
    let slices = (0..100).take_while(|_| world.nodes[1].work(now)).count();
    assert!(slices < 100, "the work terminates");
    assert_eq!(world.nodes[1].stats().rows, 0);
}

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

/// A node that is not ready leaves an expired key to its home. Once it is ready, it may be that
/// home itself.
#[test]
fn a_home_removes_keys_that_expired_before_it_was_ready() {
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
