//! A side without a leader removes the expired keys that only it has seen, and keeps the others.

use crate::format::dot::Owner;
use crate::protocol::tests::world::{World, drain};
use crate::types::notification_flags::NotificationFlags;

const MINORITY: [usize; 2] = [3, 4];
const TTL_SECONDS: i64 = 2;
const ROUNDS_PAST_DEADLINE: usize = 15;

fn set_with_expiry(world: &mut World, node: usize, key: &str) {
    let (now, replica) = (world.now, &mut world.nodes[node].replica);
    (replica.set(Owner::SHARED, key.as_bytes(), b"v", Some(TTL_SECONDS), now)).unwrap();
    world.flush();
}

fn is_stored(world: &World, node: usize, key: &str) -> bool {
    world.nodes[node]
        .keyspace
        .keys
        .get(key.as_bytes())
        .is_some()
}

/// Five nodes, of which two have been cut off since the key "shared" was written.
fn partitioned() -> World {
    let mut world = World::new(5);
    let flags = NotificationFlags::parse(b"Ex").unwrap();
    (world.nodes[0]
        .replica
        .set_notification_flags(flags, world.now))
    .unwrap();
    set_with_expiry(&mut world, MINORITY[0], "shared");
    world.split(&[0, 1, 2], &MINORITY);
    world.run_rounds(2);
    assert!(
        MINORITY
            .iter()
            .all(|node| world.nodes[*node].lacks_majority())
    );
    world
}

#[test]
fn one_node_of_a_minority_removes_the_keys_that_its_side_has_written() {
    let mut world = partitioned();
    let events = world.subscribe(MINORITY[0], "__keyevent@0__:expired");
    for node in MINORITY {
        set_with_expiry(&mut world, node, &format!("new:{node}"));
    }
    world.run_rounds(ROUNDS_PAST_DEADLINE);
    world
        .nodes
        .iter_mut()
        .for_each(|node| _ = node.take_output());
    world.flush();
    for node in MINORITY {
        let stored = ["new:3", "new:4", "shared"].map(|key| is_stored(&world, node, key));
        assert_eq!(stored, [false, false, true]);
    }
    assert_eq!(drain(&events).len(), MINORITY.len());
    for (a, b) in [0, 1, 2].into_iter().flat_map(|a| MINORITY.map(|b| (a, b))) {
        world.introduce(a, b);
    }
    world.settle();
    world.assert_converged();
    assert!(!is_stored(&world, MINORITY[0], "shared"));
}

#[test]
fn a_renewal_that_is_in_flight_within_a_minority_holds() {
    for renewer in MINORITY {
        let mut world = partitioned();
        set_with_expiry(&mut world, MINORITY[0], "new");
        let (now, replica) = (world.now, &mut world.nodes[renewer].replica);
        assert!(replica.persist(b"new", now).unwrap());
        let written = MINORITY.map(|node| world.nodes[node].last_seq());
        world.advance(1000 * TTL_SECONDS as u64 + 1);
        world.run_rounds(ROUNDS_PAST_DEADLINE);
        assert_eq!(MINORITY.map(|node| world.nodes[node].last_seq()), written);
        assert!(
            MINORITY
                .iter()
                .all(|node| world.get(*node, "new").is_some())
        );
    }
}

#[test]
fn the_last_node_of_a_minority_goes_on_removing_new_keys() {
    for [lost, last] in [MINORITY, [MINORITY[1], MINORITY[0]]] {
        let mut world = partitioned();
        world.split(&[lost], &[last]);
        world.run_rounds(2);
        set_with_expiry(&mut world, last, "new");
        world.run_rounds(ROUNDS_PAST_DEADLINE);
        assert!(!is_stored(&world, last, "new"));
    }
}
