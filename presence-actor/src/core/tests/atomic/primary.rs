//! The primary: its election, its lease, and the confirmation of its writes.

use tokio::sync::oneshot::error::TryRecvError;

use super::faults::ROUND_MS;
use super::*;
use crate::core::atomic::primary::{Confirmation, PrimaryStatus};
use crate::dot::Owner;

fn candidate(home_requires: HomeRequires) -> Limits {
    Limits {
        is_primary_candidate: true,
        home_requires,
        ..Limits::default()
    }
}

/// Candidates that start in the order of their numbers.
fn candidates(count: usize, requires: HomeRequires) -> World {
    let mut world = World::new(0);
    for index in 0..count {
        world.add(member(index, 1 + index as u64), candidate(requires));
    }
    world.settle();
    world
}

fn status(world: &mut World, node: usize) -> PrimaryStatus {
    let status = world.nodes[node].begin_primary_batch(world.now);
    if status == PrimaryStatus::Serving {
        world.nodes[node].end_primary_batch(world.now);
    }
    status
}

fn set_as_primary(world: &mut World, node: usize, value: &str) -> Option<Confirmation> {
    let state = &mut world.nodes[node];
    assert_eq!(state.begin_primary_batch(world.now), PrimaryStatus::Serving);
    state
        .replica
        .set(Owner::SHARED, b"k", value.as_bytes(), None, world.now)
        .unwrap();
    state.end_primary_batch(world.now)
}

#[test]
fn the_oldest_candidate_is_the_home_node_of_every_key() {
    let mut world = World::new(1);
    for index in 1..3 {
        world.add(
            member(index, 1 + index as u64),
            candidate(HomeRequires::Any),
        );
    }
    world.settle();
    let primary = world.origin(1);
    for node in &world.nodes {
        assert!((0..50_u8).all(|key| node.home_of(&[key]) == primary));
    }
    assert_eq!(status(&mut world, 1), PrimaryStatus::Serving);
    assert_eq!(
        status(&mut world, 2),
        PrimaryStatus::Elsewhere(member(1, 0).node)
    );
}

#[test]
fn there_is_no_primary_beside_an_older_release() {
    let mut world = candidates(3, HomeRequires::Any);
    world.add_with_peers(member(3, 9), Limits::default(), &[]);
    for other in 0..3 {
        world.link_with_version(5, 3, other);
        world.introduce(3, other);
    }
    world.settle();
    assert_eq!(
        status(&mut world, 0),
        PrimaryStatus::PreventedBy(member(3, 0).node)
    );
    assert_eq!(
        ticket(&mut world, 3, &[0, 1, 2, 3]),
        Some(Ok(AtomicReply::Number(1)))
    );
    world.mark_down(3);
    world.run_rounds_on(&[0, 1, 2], 10);
    assert_eq!(status(&mut world, 0), PrimaryStatus::Serving);
}

#[test]
fn a_write_is_confirmed_by_a_majority_although_another_node_is_silent() {
    let mut world = candidates(3, HomeRequires::Majority);
    world.cut(0, 2);
    world.run_rounds(2);
    let mut confirmation = set_as_primary(&mut world, 0, "v").unwrap();
    assert_eq!(confirmation.try_recv(), Err(TryRecvError::Empty));
    world.flush();
    assert_eq!(confirmation.try_recv(), Ok(()));
}

#[test]
fn a_paused_follower_does_not_interrupt_a_primary_that_has_a_majority() {
    let mut world = candidates(3, HomeRequires::Majority);
    for round in 0..20 {
        world.now = world.now.plus_ms(ROUND_MS);
        world.gossip_undelivered(&[0, 1]);
        world.exchange(&[0, 1]);
        assert_eq!(status(&mut world, 0), PrimaryStatus::Serving, "{round}");
    }
}

#[test]
fn a_partitioned_primary_confirms_nothing_and_its_write_loses_whatever_its_clock() {
    let mut world = candidates(3, HomeRequires::Majority);
    let ahead = headcount_cluster::Hlc::from_wall(world.now.plus_ms(30_000));
    world.nodes[0]
        .replica
        .clock
        .observe(ahead, world.now)
        .unwrap();
    world.run_rounds(4);
    world.mark_down(0);
    let mut confirmation = set_as_primary(&mut world, 0, "old").unwrap();
    world.run_rounds(30);
    assert_eq!(confirmation.try_recv(), Err(TryRecvError::Closed));
    assert_eq!(status(&mut world, 0), PrimaryStatus::Pending);
    set_as_primary(&mut world, 1, "new");
    (1..3).for_each(|other| world.introduce(0, other));
    world.settle();
    assert_eq!(world.get_on_all("k").as_deref(), Some("new"));
}

#[test]
fn a_leaving_primary_confirms_its_writes_and_hands_over_without_a_timer() {
    let mut world = candidates(3, HomeRequires::Majority);
    let mut confirmation = set_as_primary(&mut world, 0, "v").unwrap();
    world.nodes[0].close();
    world.flush();
    assert_eq!(confirmation.try_recv(), Ok(()));
    status(&mut world, 1);
    world.flush();
    assert_eq!(status(&mut world, 1), PrimaryStatus::Serving);
    assert_eq!(world.get(1, "k").as_deref(), Some("v"));
}

#[test]
fn a_message_follows_the_write_of_a_primary_that_has_crashed() {
    let mut world = candidates(3, HomeRequires::Any);
    let mailbox = world.subscribe(2, "news");
    world.flush();
    set_as_primary(&mut world, 0, "v");
    world.transmit(0, usize::MAX);
    while world.deliver(0, 1, false) {}
    world.mark_down(0);
    world.work();
    world.nodes[1].order_after_primary();
    world.nodes[1].publish(b"news", b"written").unwrap();
    world.flush();
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(mailbox.poll_next(&mut context).is_ready());
    assert_eq!(world.get(2, "k").as_deref(), Some("v"));
}

#[test]
fn a_view_change_right_after_a_lapse_fails_no_batch() {
    let mut world = candidates(3, HomeRequires::Majority);
    let mut confirmation = set_as_primary(&mut world, 0, "v").unwrap();
    let excluded = headcount_cluster::ClusterEvent::Excluded([world.origin(2)].into());
    world.nodes[0].atomic.lease.discard_held_for_test();
    assert!(!world.nodes[0].check_lease(world.now));
    world.nodes[0].handle_cluster(&excluded, world.now);
    world.nodes[0].drive_atomic(world.now);
    world.flush();
    assert_eq!(confirmation.try_recv(), Ok(()));
}

#[test]
fn a_stalled_primary_confirms_a_batch_unless_another_has_served_meanwhile() {
    for is_replaced in [false, true] {
        let mut world = candidates(3, HomeRequires::Majority);
        let mut confirmation = set_as_primary(&mut world, 0, "old").unwrap();
        world.isolate(0);
        if is_replaced {
            world.mark_down(0);
        }
        world.run_rounds_on(&[1, 2], 15);
        if is_replaced {
            set_as_primary(&mut world, 1, "new");
        }
        (1..3).for_each(|other| world.introduce(0, other));
        world.run_rounds(15);
        let expected = if is_replaced {
            Err(TryRecvError::Closed)
        } else {
            Ok(())
        };
        assert_eq!(confirmation.try_recv(), expected);
    }
}
