//! A deleted counter stays deleted, however many other counters are deleted while the node that
//! counted is absent.

use headcount_cluster::GoneReason;

use crate::format::dot::Owner;
use crate::protocol::StateEvent;
use crate::protocol::tests::world::{World, member};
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
