//! Neither a crash nor a torn data file leaves half of a transaction.

use super::cluster::{PersistentCluster, SMALL};
use crate::format::dot::Owner;
use crate::format::element::End;
use crate::protocol::tests::world::World;
use crate::types::limits::{Limits, MAX_OP_BUFFER_BYTES, MAX_TRANSACTION_BUFFER_BYTES};

const WRITES: usize = 8;

fn write_transaction(world: &mut World, node: usize, value: &str) {
    world.nodes[node].replica.begin_transaction();
    for key in 0..WRITES {
        world.set(node, &key.to_string(), value);
    }
    world.incrby(node, "n", 1);
    world.nodes[node].replica.commit_transaction();
}

/// Whether a node has the transaction that wrote `value`. Panics if it has a part of it.
fn has_transaction(world: &World, node: usize, value: &str) -> bool {
    let has = |key: &usize| world.get(node, &key.to_string()).as_deref() == Some(value);
    let count = (0..WRITES).filter(has).count();
    assert!(count == 0 || count == WRITES, "n{node} has {count} writes");
    count > 0
}

#[test]
fn a_crash_after_any_frame_leaves_all_or_nothing() {
    let mut outcomes = Vec::new();
    for frames in 0..12 {
        let mut cluster = PersistentCluster::new(3);
        write_transaction(&mut cluster, 0, "old");
        cluster.flush();
        write_transaction(&mut cluster, 0, "new");
        cluster.transmit(0, usize::MAX);
        cluster.deliver(0, 2, false);
        for _ in 0..frames {
            cluster.deliver(0, 1, false);
            has_transaction(&cluster, 1, "new");
            cluster.work();
        }
        cluster.crash(0);
        (1..3).for_each(|node| cluster.mark_gone_at(node, 0));
        cluster.run_rounds(40);
        let is_applied = has_transaction(&cluster, 1, "new");
        for node in 1..3 {
            assert_eq!(has_transaction(&cluster, node, "new"), is_applied);
            assert_eq!(cluster.nodes[node].incoming.blocked().count(), 0);
            cluster.nodes[node].check_invariants();
        }
        outcomes.push(is_applied);
    }
    assert!(
        outcomes.contains(&true) && outcomes.contains(&false),
        "{outcomes:?}"
    );
}

#[test]
fn a_transaction_may_exceed_the_buffer_for_blocked_operations() {
    let mut world = World::new(2);
    let value = "v".repeat(MAX_OP_BUFFER_BYTES / (WRITES - 2));
    write_transaction(&mut world, 0, &value);
    world.set(0, "next", "v");
    world.flush();
    assert!(has_transaction(&world, 1, &value));
    assert_eq!(world.get(1, "next").as_deref(), Some("v"));
}

#[test]
fn a_transaction_beyond_its_buffer_arrives_through_a_snapshot() {
    let mut world = World::new(2);
    let filler = "v".repeat(1024 * 1024);
    world.nodes[0].replica.begin_transaction();
    for _ in 0..=MAX_TRANSACTION_BUFFER_BYTES / filler.len() {
        world.set(0, "filler", &filler);
        world.transmit(0, usize::MAX);
        world.flush();
    }
    write_transaction(&mut world, 0, "new");
    world.set(0, "next", "v");
    world.flush();
    assert_eq!(world.get(1, "filler"), None);
    world.run_rounds(40);
    assert!(has_transaction(&world, 1, "new"));
    assert_eq!(world.get(1, "next").as_deref(), Some("v"));
    assert_eq!(world.nodes[1].incoming.blocked().count(), 0);
}

#[test]
fn a_removal_of_many_elements_is_part_of_its_transaction() {
    let mut world = World::with_batch_sizes(2, &Limits::default(), SMALL);
    let (state, now) = (&mut world.nodes[0], world.now);
    state
        .replica
        .push(Owner::SHARED, End::Right, b"l", &[b"a", b"b"], now)
        .unwrap();
    let elements: Vec<_> = state
        .elements(b"l", now)
        .unwrap()
        .map(|(name, _)| name)
        .collect();
    world.flush();
    world.nodes[0].replica.begin_transaction();
    world.nodes[0]
        .replica
        .remove_elements_in_bulk(b"l", &elements, now);
    world.flush();
    assert_eq!(world.nodes[1].llen(b"l", now), Ok(2));
    world.nodes[0].replica.commit_transaction();
    world.flush();
    assert_eq!(world.nodes[1].llen(b"l", now), Ok(0));
}

#[test]
fn a_file_that_ends_inside_a_transaction_restores_none_of_it() {
    for has_peer in [false, true] {
        let mut cluster = PersistentCluster::new(1 + usize::from(has_peer));
        write_transaction(&mut cluster, 0, "old");
        cluster.persist(0);
        let value = "v".repeat(20_000);
        write_transaction(&mut cluster, 0, &value);
        cluster.flush();
        cluster.persist(0);
        cluster.crash(0);
        cluster.files[0].pages.pop();
        cluster.restore(0);
        assert!(has_transaction(&cluster, 0, "old"));
        assert_eq!(cluster.get(0, "n").as_deref(), Some("1"));

        // A peer supplies the transaction again, and the file then has its start twice.
        cluster.join(0);
        cluster.settle();
        cluster.persist(0);
        cluster.crash(0);
        cluster.restore(0);
        assert_eq!(has_transaction(&cluster, 0, &value), has_peer);
    }
}
