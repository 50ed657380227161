//! For how long a call waits for a peer that does not acknowledge.

use std::time::Duration;

use crate::protocol::tests::world::World;
use crate::protocol::{Audience, Awaited};
use crate::types::limits::Limits;

const PROMPT: Awaited = Awaited::Writes(Audience::Prompt);

/// Writes and subscribes on node 0. Only these peers answer.
fn call(world: &mut World, answering: &[usize]) {
    world.incrby(0, "calls", 1);
    world.subscribe(0, "topic");
    world.nodes[0].request_acks();
    world.work();
    world.transmit(0, usize::MAX);
    for &peer in answering {
        while world.deliver(0, peer, false) {}
        world.transmit(peer, usize::MAX);
        while world.deliver(peer, 0, false) {}
    }
}

/// The milliseconds until the last call ends, unless it takes a second.
fn wait(world: &mut World, awaited: Awaited) -> Option<u64> {
    (0..1000).step_by(10).find(|_| {
        let node = &world.nodes[0];
        let position = match awaited {
            Awaited::Writes(_) => node.last_seq(),
            Awaited::Interest(_) => node.pubsub.interest_version(),
        };
        let has_ended = node.peers.acked_through(&node.replica, awaited) >= position;
        world.advance(10);
        has_ended
    })
}

#[test]
fn a_pause_costs_one_shared_wait_even_across_links() {
    let mut world = World::new(3);
    call(&mut world, &[1]);
    assert_eq!(wait(&mut world, PROMPT), Some(450));
    world.cut(0, 2);
    world.link(0, 2);
    call(&mut world, &[1]);
    assert_eq!(wait(&mut world, PROMPT), Some(0));
}

#[test]
fn a_peer_that_is_needed_is_not_skipped() {
    let mut world = World::new(3);
    call(&mut world, &[1]);
    assert_eq!(wait(&mut world, Awaited::Writes(Audience::All)), None);
}

#[test]
fn a_peer_gets_little_time_for_five_seconds_after_it_was_overdue() {
    for (ticks, expected_ms) in [(98, 50), (101, 450)] {
        let mut world = World::new(3);
        call(&mut world, &[1]);
        wait(&mut world, PROMPT);
        world.flush();
        (0..ticks).for_each(|_| world.advance(50));
        call(&mut world, &[1]);
        assert_eq!(wait(&mut world, PROMPT), Some(expected_ms));
    }
}

#[test]
fn a_peer_gets_little_time_after_two_stalls_within_five_seconds() {
    // In the last case, the measured call is the second stall.
    for (stall_ticks, ticks_between, expected_ms) in [(5, 90, 50), (4, 90, 450), (5, 100, 250)] {
        let mut world = World::new(3);
        for ticks_after in [ticks_between, 1] {
            call(&mut world, &[1]);
            (0..stall_ticks).for_each(|_| world.advance(50));
            world.flush();
            (0..ticks_after).for_each(|_| world.advance(50));
        }
        call(&mut world, &[1]);
        assert_eq!(wait(&mut world, PROMPT), Some(expected_ms));
    }
}

#[test]
fn a_stall_of_the_caller_counts_as_one_tick() {
    let mut world = World::new(3);
    call(&mut world, &[1]);
    world.advance(2000);
    assert_eq!(wait(&mut world, PROMPT), Some(390));
}

#[test]
fn only_subscriptions_skip_with_a_raised_limit_or_most_nodes_overdue() {
    for (limit_ms, answering) in [(2001, &[1][..]), (2000, &[])] {
        let limits = Limits {
            subscribe_wait: Duration::from_millis(limit_ms),
            ..Limits::default()
        };
        let mut world = World::with_limits(3, &limits);
        call(&mut world, answering);
        let interest = Awaited::Interest(Audience::Prompt);
        assert_eq!(wait(&mut world, interest), Some(450));
        assert_eq!(wait(&mut world, PROMPT), None);
    }
}

/// Node 0 overwrites a value of node 1, of whose writes node 2 has received none. Returns whether node 2
/// acknowledges that before the next gossip round.
fn is_dependent_write_acked(world: &mut World, earlier_writes: usize) -> bool {
    world.fill(1, "backlog", earlier_writes);
    world.set(1, "key", "old");
    world.transmit(1, usize::MAX);
    while world.deliver(1, 0, false) {}
    world.set(0, "key", "new");
    world.nodes[0].request_acks();
    for (from, to) in [(0, 2), (2, 0)].repeat(10) {
        world.transmit(from, usize::MAX);
        while world.deliver(from, to, false) {}
    }
    let node = &world.nodes[0];
    node.peers[&world.origin(2)].applied >= node.last_seq()
}

#[test]
fn a_write_does_not_wait_for_a_dependency_behind_a_broken_link() {
    for has_timed_out in [false, true] {
        // The larger backlog exceeds a hedge.
        for earlier_writes in [0, 2_000] {
            let mut world = World::new(3);
            world.sadd(1, "backlog", "first");
            world.flush();
            world.run_rounds(5);
            if has_timed_out {
                world.cut(1, 2);
            }
            let is_acked = is_dependent_write_acked(&mut world, earlier_writes);
            assert!(is_acked, "{has_timed_out}, {earlier_writes}");
        }
    }
}

#[test]
fn a_dependency_is_left_to_a_link_that_has_just_delivered() {
    let mut world = World::new(3);
    world.sadd(1, "backlog", "first");
    world.flush();
    assert!(!is_dependent_write_acked(&mut world, 0));
    world.flush();
    assert_eq!(world.get_on_all("key").as_deref(), Some("new"));
    assert_eq!(world.nodes[2].stats().duplicate_ops, 0);
}
