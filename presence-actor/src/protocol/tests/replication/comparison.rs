//! The background comparison finds and repairs differences, and raises no false alarms.

use headcount_cluster::GoneReason;
use proptest::prelude::*;

use super::convergence::{perform, step, test_config};
use crate::crdts::Erasure;
use crate::format::dot::Owner;
use crate::format::element::End;
use crate::protocol::StateEvent;
use crate::protocol::replication::comparison::PAUSE_ROUNDS;
use crate::protocol::tests::data::tombstones::{deleted_in_a_partition, heal};
use crate::protocol::tests::world::{World, member};
use crate::types::batch_sizes::BatchSizes;
use crate::types::limits::{Limits, SNAPSHOT_CHUNK_ENTRIES, TOMBSTONE_RETENTION};

/// Gossip rounds in which each node completes a pass over a few entries.
const PASS_ROUNDS: usize = PAUSE_ROUNDS as usize + 40;

fn compared_entries(world: &World) -> u64 {
    world
        .nodes
        .iter()
        .map(|node| node.stats().compared_rows)
        .sum()
}

fn differing_entries(world: &World) -> u64 {
    world
        .nodes
        .iter()
        .map(|node| node.stats().differing_rows)
        .sum()
}

fn reports(world: &mut World, node: usize) -> Vec<StateEvent> {
    let events = std::iter::from_fn(|| world.nodes[node].poll_event());
    events
        .filter(|event| {
            matches!(
                event,
                StateEvent::ReplicasDiffer { .. } | StateEvent::ReplicasAgree
            )
        })
        .collect()
}

/// Removes a node's own entries of a key without logging an operation.
fn corrupt(world: &mut World, node: usize, key: &str) {
    let replica = &mut world.nodes[node].replica;
    let erase = Erasure {
        only_owner: None,
        author: replica.me,
        seq: u64::MAX,
        dots: [].into_iter().collect(),
        counts: Vec::new(),
    };
    let key = key.as_bytes();
    replica
        .keyspace
        .update(key, &replica.origins, |entry, ledger, _| {
            entry.erase_all(key, &erase, ledger, None);
        });
}

fn skip_pause(world: &mut World) {
    world
        .nodes
        .iter_mut()
        .for_each(|node| node.comparison.expedite());
}

#[test]
fn a_missing_entry_of_any_type_is_reported_once_and_repaired() {
    let writes: [fn(&mut World); 6] = [
        |world| world.set(0, "k", "v"),
        |world| _ = world.incrby(0, "k", 1),
        |world| _ = world.sadd_as(Owner::NODE, 0, "k", "m"),
        |world| {
            _ = world.nodes[0]
                .replica
                .hset(Owner::SHARED, b"k", &[b"f", b"v"], world.now);
        },
        |world| {
            _ = world.nodes[0]
                .replica
                .push(Owner::SHARED, End::Left, b"k", &[b"v"], world.now);
        },
        |world| {
            world.sadd(1, "k", "m");
            world.flush();
            world.nodes[0]
                .replica
                .expire(b"k", 1000, world.now)
                .unwrap();
        },
    ];
    for write in writes {
        let mut world = World::new(2);
        write(&mut world);
        world.settle();
        corrupt(&mut world, 0, "k");
        world.run_rounds(2 * PASS_ROUNDS);
        let differ = StateEvent::ReplicasDiffer {
            peer: world.members[0].node.clone(),
            key: "k".into(),
        };
        assert_eq!(reports(&mut world, 1), [differ, StateEvent::ReplicasAgree]);
        assert_eq!(differing_entries(&world), 1);
        world.assert_converged();
    }
}

#[test]
fn a_counter_converges_after_its_tombstone_has_expired() {
    let mut world = deleted_in_a_partition(&Limits::default());
    (0..2).for_each(|node| world.mark_gone_at(node, 2));
    world.run_for(TOMBSTONE_RETENTION);
    world.run_rounds(100);
    assert_eq!(world.nodes[0].stats().counter_tombstones, 0);
    world.reincarnate(2);
    heal(&mut world);
    world.run_rounds(2 * PASS_ROUNDS);
    assert!(differing_entries(&world) > 0);
    assert_eq!(world.get_on_all("gold").unwrap(), "1");
}

#[test]
fn a_counter_converges_after_its_tombstone_was_evicted() {
    let mut world = deleted_in_a_partition(&Limits::default());
    for node in &mut world.nodes[..2] {
        assert_eq!(node.replica.keyspace.tombstones.evict(0), 1);
        node.replica.limits.oplog_bytes = 0;
    }
    world.run_rounds(1);
    heal(&mut world);
    world.run_rounds(2 * PASS_ROUNDS);
    assert!(differing_entries(&world) > 0);
    assert_eq!(world.get_on_all("gold").unwrap(), "1");
}

#[test]
fn a_removal_reaches_a_node_that_returns_after_its_author_was_forgotten() {
    let mut world = World::new(2);
    world.sadd(0, "lobby", "alice");
    world.settle();
    world.mark_down(1);
    world.mark_gone_at(0, 1);
    let remover = world.add_with_peers(member(2, 1), Limits::default(), &[0]);
    world.settle();
    world.srem(remover, "lobby", "alice");
    world.flush();
    world.restart_with_peers(remover, &[0]);
    world.run_for(TOMBSTONE_RETENTION);
    world.run_rounds(200);
    world.reincarnate(1);
    world.introduce(1, 0);
    world.introduce(1, remover);
    world.run_rounds(2 * PASS_ROUNDS);
    assert!(differing_entries(&world) > 0);
    assert!(world.smembers_on_all("lobby").is_empty());
}

#[test]
fn a_difference_is_found_while_all_nodes_write() {
    let mut world = World::new(3);
    world.set(0, "k", "v");
    world.settle();
    corrupt(&mut world, 0, "k");
    skip_pause(&mut world);
    for _ in 0..10 {
        (0..3).for_each(|node| _ = world.incrby(node, "hot", 1));
        world.run_rounds(1);
    }
    assert_eq!(differing_entries(&world), 1);
}

#[test]
fn expired_hidden_and_dropped_entries_are_not_differences() {
    let mut world = World::new(3);
    world.sadd_as(Owner::NODE, 2, "lobby", "alice");
    world.nodes[2]
        .replica
        .set(Owner::SHARED, b"session", b"v", Some(10), world.now)
        .unwrap();
    world.settle();
    world.mark_down(2);
    world.advance(20_000);
    let (dead, now) = (world.members[2].clone(), world.now);
    for is_dropped in [false, true] {
        if is_dropped {
            // Only node 0 knows: its report is lost.
            world.nodes[0].mark_gone(dead.origin(), GoneReason::Left, now);
        }
        let before = compared_entries(&world);
        skip_pause(&mut world);
        world.run_rounds(5);
        assert!(compared_entries(&world) > before);
        assert_eq!(differing_entries(&world), 0);
    }
    assert_ne!(world.nodes[0].digest(), world.nodes[1].digest());
}

#[test]
fn a_node_compares_one_batch_a_round_and_pauses_after_each_pass() {
    let mut world = World::new(2);
    world.fill(0, "lobby", 3 * SNAPSHOT_CHUNK_ENTRIES);
    world.flush();
    skip_pause(&mut world);
    let mut counts = Vec::new();
    for _ in 0..PAUSE_ROUNDS {
        world.run_rounds(1);
        counts.push(world.nodes[0].stats().compared_rows as usize);
    }
    counts.dedup();
    assert_eq!(
        counts,
        [0, 1, 2, 3].map(|batches| batches * SNAPSHOT_CHUNK_ENTRIES)
    );
}

#[test]
fn waiting_during_a_pass_does_not_lengthen_the_pause() {
    let mut world = World::new(2);
    let entries = 3 * SNAPSHOT_CHUNK_ENTRIES;
    world.fill(0, "lobby", entries);
    world.flush();
    skip_pause(&mut world);
    // A merged snapshot suspends the pass.
    for _ in 0..50 {
        world.run_rounds(1);
        let node = &mut world.nodes[0];
        node.comparison.record_snapshot(node.replica.uptime.round());
    }
    assert_eq!(world.nodes[0].stats().compared_rows, 0);
    world.run_rounds(PASS_ROUNDS);
    assert_eq!(world.nodes[0].stats().compared_rows as usize, 2 * entries);
}

#[test]
fn large_values_end_a_batch_early() {
    let mut world = World::new(2);
    (0..3).for_each(|key| world.set(0, &key.to_string(), &"x".repeat(1 << 20)));
    world.flush();
    skip_pause(&mut world);
    world.run_rounds(2);
    assert_eq!(world.nodes[0].stats().compared_rows, 1);
}

proptest! {
    #![proptest_config(test_config())]

    #[test]
    fn writes_in_flight_are_not_differences(steps in prop::collection::vec(step(3), 1..400)) {
        let mut world = World::with_batch_sizes(3, &Limits::default(), BatchSizes { frame_bytes: 40, ..BatchSizes::default() });
        for (number, step) in steps.iter().enumerate() {
            perform(&mut world, step);
            skip_pause(&mut world);
            world.nodes[number % 3].compare_round();
            prop_assert_eq!(differing_entries(&world), 0);
        }
    }
}
