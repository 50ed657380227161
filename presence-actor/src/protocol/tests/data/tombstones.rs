//! A deleted counter stays deleted, however many other counters are deleted while the node that
//! counted is absent.

use crate::format::dot::Owner;
use crate::protocol::StateEvent;
use crate::protocol::tests::world::World;
use crate::types::limits::Limits;

/// Without logs, and with room for about 200 tombstones.
pub(in crate::protocol::tests) fn limits() -> Limits {
    Limits {
        oplog_bytes: 0,
        max_memory_bytes: 40_000,
        ..Limits::default()
    }
}

/// Nodes 0 and 1 create and delete several times as many counters as there is room for tombstones.
pub(in crate::protocol::tests) fn count_and_delete(world: &mut World) {
    for week in 0..30 {
        let key = format!("week:{week}");
        count_players(world, week % 2, &key, 30);
        world.flush();
        world.del(0, &key);
        world.run_rounds(4);
    }
}

fn count_players(world: &mut World, node: usize, key: &str, players: usize) {
    for player in 0..players {
        let field = format!("player{player}");
        world.nodes[node]
            .replica
            .hincrby(
                Owner::SHARED,
                key.as_bytes(),
                field.as_bytes(),
                1,
                world.now,
            )
            .unwrap();
    }
}

/// Node 2 has counted to 1000, and added 1 after it was cut off. Node 0 has deleted the 1000.
pub(in crate::protocol::tests) fn deleted_in_a_partition(limits: &Limits) -> World {
    let mut world = World::with_limits(3, limits);
    world.incrby(2, "gold", 1000);
    world.settle();
    world.mark_down(2);
    world.incrby(2, "gold", 1);
    world.del(0, "gold");
    world.flush();
    world
}

/// Node 2 returns, and is sent a snapshot before its last increment has reached any other node.
pub(in crate::protocol::tests) fn heal(world: &mut World) {
    world.introduce(2, 0);
    let server = world.origin(0);
    world.nodes[2].request_snapshot(server);
    world.transmit(2, usize::MAX);
    while world.deliver(2, 0, false) {}
    world.flush();
    world.introduce(2, 1);
    world.settle();
}

fn tombstone_counts(world: &World) -> Vec<usize> {
    world
        .nodes
        .iter()
        .map(|node| node.stats().counter_tombstones)
        .collect()
}

#[test]
fn only_the_tombstones_of_the_absent_node_are_kept_during_a_partition() {
    for has_timed_out in [false, true] {
        let mut world = deleted_in_a_partition(&limits());
        if has_timed_out {
            (0..2).for_each(|node| world.mark_gone_at(node, 2));
        }
        count_and_delete(&mut world);
        world.run_rounds(10);
        assert_eq!(tombstone_counts(&world), [1, 1, 0]);
        if has_timed_out {
            world.reincarnate(2);
        }
        heal(&mut world);
        assert_eq!(world.get_on_all("gold").unwrap(), "1");
        world.assert_converged();
    }
}

#[test]
fn tombstones_are_dropped_when_the_absent_node_has_seen_the_deletion() {
    let mut world = deleted_in_a_partition(&limits());
    heal(&mut world);
    world.run_rounds(30);
    assert_eq!(tombstone_counts(&world), [0, 0, 0]);
}

#[test]
fn a_tombstone_outlives_a_confirmation_that_overtakes_the_last_increment() {
    let mut world = World::new(2);
    world.incrby(1, "gold", 1000);
    world.settle();
    world.del(0, "gold");
    world.gossip(0);
    world.incrby(1, "gold", 1);
    world.transmit(0, usize::MAX);
    while world.deliver(0, 1, false) {}
    world.gossip(1);
    world.transmit(1, usize::MAX);
    while world.get(0, "gold").is_none() {
        world.gossip(0);
        assert_eq!(tombstone_counts(&world), [1, 0]);
        assert!(world.deliver(1, 0, false));
    }
}

#[test]
fn tombstones_beyond_the_cap_are_evicted_with_a_warning() {
    let mut world = World::with_limits(2, &limits());
    count_players(&mut world, 1, "week", 300);
    world.settle();
    world.mark_down(1);
    world.del(0, "week");
    world.gossip(0);
    assert_eq!(tombstone_counts(&world), [0, 0]);
    let mut events = std::iter::from_fn(|| world.nodes[0].poll_event());
    assert!(events.any(|event| event == StateEvent::TombstonesEvicted { count: 300 }));
}
