//! Loading and merging a snapshot while writes continue, or while its server is slow or lost.

use super::slow_network::SlowNetwork;
use super::small_batches::SMALL;
use crate::format::dot::Owner;
use crate::format::element::End;
use crate::format::wire;
use crate::format::wire::Frame;
use crate::protocol::tests::world::{World, member};
use crate::types::batch_sizes::BatchSizes;
use crate::types::limits::Limits;

/// Nodes without operation logs, so that every joiner needs a snapshot.
pub(in crate::protocol::tests) fn without_logs(count: usize) -> World {
    without_logs_in_batches(count, BatchSizes::default())
}

pub(in crate::protocol::tests) fn without_logs_in_batches(
    count: usize,
    batch_sizes: BatchSizes,
) -> World {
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
pub(in crate::protocol::tests) fn run_until_snapshot_starts(world: &mut World, joiner: usize) {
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

/// Moves frames between two nodes until the first has all chunks of a snapshot of the second, and
/// merges none of them.
pub(in crate::protocol::tests) fn run_until_merging(world: &mut World, node: usize, server: usize) {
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
