//! Frames and snapshots are applied in bounded slices, so that no command waits for a whole merge.
//! The tests count entries, not time.

use std::collections::BTreeSet;
use std::task::{Context, Poll, Waker};

use super::small_batches::SMALL;
use super::snapshots::without_logs;
use crate::format::dot::Owner;
use crate::format::element::End;
use crate::format::subscription_kind::SubscriptionKind;
use crate::protocol::tests::world::{World, member};
use crate::pubsub::Event;
use crate::pubsub::Reader;
use crate::pubsub::subscription_registry::HandleId;
use crate::replica::store::scan::ScanCursor;
use crate::types::limits::{Limits, SLICE_ENTRIES};

const MANY_ENTRIES: usize = 10 * SLICE_ENTRIES;

/// Exchanges frames between two nodes until none is in flight, without running background work.
fn exchange(world: &mut World, a: usize, b: usize) {
    for _ in 0..50 {
        world.transmit(a, usize::MAX);
        world.transmit(b, usize::MAX);
        for (from, to) in [(a, b), (b, a)] {
            while world.deliver(from, to, false) || world.deliver(from, to, true) {}
        }
    }
}

/// Runs a node's work to completion. Returns the change in its entry count for each slice.
fn work_by_slice(world: &mut World, node: usize) -> Vec<usize> {
    let now = world.now;
    let mut changes = Vec::new();
    loop {
        let before = world.nodes[node].stats().rows;
        let more = world.nodes[node].work(now);
        changes.push(world.nodes[node].stats().rows.abs_diff(before));
        if !more {
            return changes;
        }
    }
}

#[test]
fn a_frame_of_many_operations_is_applied_and_confirmed_in_slices() {
    let mut world = World::new(2);
    world.fill(0, "lobby", MANY_ENTRIES);
    world.transmit(0, 1);
    assert!(world.deliver(0, 1, false));
    let (now, from) = (world.now, world.origin(0));
    let mut slices = 1;
    loop {
        let node = &world.nodes[1];
        assert!(
            (slices - 1) * SLICE_ENTRIES < node.stats().rows
                && node.stats().rows <= slices * SLICE_ENTRIES
        );
        assert_eq!(
            node.peers[&from].link.acks.pending,
            Some(node.origins.applied(from)),
            "confirms what is applied"
        );
        if !world.nodes[1].has_backlog() {
            break;
        }
        world.nodes[1].handle_backlog(now).unwrap();
        slices += 1;
    }
    assert!(slices > 3, "{slices} slices of one frame");
}

#[test]
fn a_message_does_not_overtake_the_rest_of_a_frame() {
    let mut world = World::new(2);
    let (_, mailbox, _) = world.nodes[1]
        .subscribe(
            SubscriptionKind::Topic,
            b"done",
            HandleId(9),
            Owner::SHARED,
            Reader::Application,
        )
        .unwrap();
    world.flush();
    world.fill(0, "lobby", 3 * SLICE_ENTRIES);
    world.nodes[0].publish(b"done", b"all are in").unwrap();
    world.transmit(0, usize::MAX);
    assert!(world.deliver(0, 1, false));
    assert!(world.nodes[1].has_backlog());
    let mut context = Context::from_waker(Waker::noop());
    while !matches!(
        mailbox.poll_next(&mut context),
        Poll::Ready(Some(Event::Message { .. }))
    ) {
        assert!(world.deliver(0, 1, false), "the message is on its way");
    }
    assert_eq!(
        world.nodes[1].scard(b"lobby", world.now),
        Ok(3 * SLICE_ENTRIES)
    );
}

#[test]
fn a_snapshot_of_one_large_key_is_merged_in_slices() {
    let mut world = without_logs(2);
    world.fill(0, "lobby", MANY_ENTRIES);
    world.settle();
    let joiner = world.add(member(2, 1), Limits::default());
    world.cut(1, joiner);
    exchange(&mut world, 0, joiner);
    let changes = work_by_slice(&mut world, joiner);
    assert_eq!(changes.iter().sum::<usize>(), MANY_ENTRIES);
    assert!(
        changes.iter().all(|entries| *entries <= SLICE_ENTRIES),
        "{changes:?}"
    );
}

#[test]
fn a_large_key_that_a_snapshot_lacks_is_swept_in_slices() {
    let mut world = without_logs(2);
    world.fill(0, "lobby", MANY_ENTRIES);
    world.settle();
    world.cut(0, 1);
    world.del(0, "lobby");
    world.settle_and_prune();
    world.link(0, 1);
    while !world.nodes[1].snapshot_loader.is_merging() {
        exchange(&mut world, 0, 1);
        world.gossip(0);
        world.gossip(1);
    }
    let changes = work_by_slice(&mut world, 1);
    assert_eq!(changes.iter().sum::<usize>(), MANY_ENTRIES);
    assert!(
        changes.iter().all(|entries| *entries <= SLICE_ENTRIES),
        "{changes:?}"
    );
}

/// The data has a key of each type, a deadline, a key with several types, and concurrent values
/// from three nodes.
#[test]
fn an_incremental_walk_visits_the_same_pieces_as_a_full_walk() {
    let mut world = World::new(3);
    (0..3).for_each(|node| world.isolate(node));
    for node in 0..3 {
        let (now, state) = (world.now, &mut world.nodes[node]);
        state
            .replica
            .set(
                Owner::SHARED,
                b"string",
                node.to_string().as_bytes(),
                None,
                now,
            )
            .unwrap();
        state
            .replica
            .hset(Owner::SHARED, b"hash", &[b"f", b"1", b"g", b"2"], now)
            .unwrap();
        state
            .replica
            .push(Owner::SHARED, End::Right, b"list", &[b"a", b"b"], now)
            .unwrap();
        state
            .replica
            .sadd(Owner::SHARED, b"set", &[b"x", b"y"], now)
            .unwrap();
        state.replica.expire(b"set", 100, now).unwrap();
        match node {
            0 => drop(state.replica.sadd(Owner::SHARED, b"mixed", &[b"x"], now)),
            1 => drop(
                state
                    .replica
                    .hset(Owner::SHARED, b"mixed", &[b"f", b"1"], now),
            ),
            _ => drop(
                state
                    .replica
                    .push(Owner::SHARED, End::Right, b"mixed", &[b"a"], now),
            ),
        }
    }
    for (a, b) in [(0, 1), (1, 2), (0, 2)] {
        world.link(a, b);
    }
    world.settle();
    let keyspace = &world.nodes[0].keyspace;
    let mut at_once = Vec::new();
    keyspace.scan(&mut ScanCursor::default(), |key, item| {
        at_once.push(format!("{key:?} {item:?}"));
        std::ops::ControlFlow::Continue(())
    });
    let (mut one_by_one, mut cursor) = (Vec::new(), ScanCursor::default());
    while !cursor.is_at_end() {
        keyspace.scan(&mut cursor, |key, item| {
            one_by_one.push(format!("{key:?} {item:?}"));
            std::ops::ControlFlow::Break(())
        });
    }
    assert_eq!(one_by_one, at_once);
    assert_eq!(
        at_once.iter().collect::<BTreeSet<_>>().len(),
        at_once.len(),
        "none twice"
    );
    let entries: usize = at_once
        .iter()
        .filter(|item| item.contains("String("))
        .count();
    assert_eq!(entries, 3, "all three values of one string");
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
        (1..=SLICE_ENTRIES).contains(&dropped),
        "{dropped} entries in a slice"
    );
    while world.nodes[1].work(now) {}
    assert_eq!(world.nodes[1].stats().rows, 0);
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
