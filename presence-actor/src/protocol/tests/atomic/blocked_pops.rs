//! Blocking pops neither miss nor lose an element when an offer is taken or a leader changes.
//!
//! A leader offers an element to the longest waiter, which then claims it with a separate call. In
//! between, the element may be taken, the leader may change, or the caller may cancel. The waiter
//! must either keep its position in the queue or be removed completely.

use std::time::Duration;

use headcount_cluster::GoneReason;

use super::*;
use crate::api::local::LocalPresence;
use crate::api::presence::Presence;
use crate::format::wire::Frame;
use crate::types::limits::MAX_PARKED_COMMANDS;

/// The element was handed to the future, and the future was dropped before the caller polled it
/// again.
#[tokio::test]
async fn an_element_delivered_to_a_dropped_pop_is_requeued() {
    let presence = LocalPresence::new();
    {
        let mut blocked = Box::pin(presence.blpop(["q"], Duration::ZERO));
        assert!(futures::poll!(&mut blocked).is_pending());
        presence.rpush("q", ["a"]).await.unwrap();
    }
    assert_eq!(presence.llen("q").await.unwrap(), 1, "the element is lost");
}

/// A waiter whose offer was taken by another caller regains its queue position, also for elements
/// that were pushed to its other lists meanwhile.
#[test]
fn a_blocked_pop_whose_offer_was_taken_is_offered_the_other_list() {
    let mut world = World::new(2);
    let names = ["first", "second"];
    let mut wait = world.blpop(1, &[names[0], names[1]]).1;
    world.flush();
    // The leader offers the first list's element ...
    world.push(0, names[0], &["a"]);
    // ... another caller pops it, and the other list gets one, before the claim arrives.
    let mut other = world.call(0, pop(names[0]));
    world.push(0, names[1], &["b"]);
    world.settle_and_prune();
    assert_eq!(other.outcome(), Some(Ok(value("a"))));
    let got = wait.try_recv().unwrap();
    let remaining = world.elements(1, names[1]);
    assert_eq!(
        got,
        Some(Ok(Some((key(names[1]), key("b"))))),
        "blocked despite {remaining:?}"
    );
}

/// A leader must not reserve an element for a waiter that is claiming another, or all waiters behind
/// it would hang.
#[test]
fn a_waiter_behind_one_whose_offer_was_taken_does_not_hang() {
    let mut world = World::new(2);
    let names = ["first", "second"];
    let _wait = world.blpop(1, &[names[0], names[1]]).1;
    world.advance(1);
    let mut behind = world.blpop(1, &[names[1]]).1;
    world.flush();
    world.push(0, names[0], &["a"]);
    let mut other = world.call(0, pop(names[0]));
    world.push(0, names[1], &["b"]);
    world.settle_and_prune();
    assert_eq!(other.outcome(), Some(Ok(value("a"))));
    let remaining = world.elements(1, names[1]);
    assert!(
        behind.try_recv().unwrap().is_some() || remaining.is_empty(),
        "both are blocked although the list has {remaining:?}"
    );
}

/// A caller that treated a former leader's reply as a registration would not be registered anywhere.
#[test]
fn a_late_reply_from_a_former_leader_is_not_a_registration() {
    let mut world = World::new(3);
    let mut wait = world.blpop(1, &[KEY]).1;
    world.commit_without_caller();
    world.set_status(1, 0, false); // for a moment
    world.deliver_all(0, 1);
    world.set_status(1, 0, true);
    world.settle();
    world.push(2, KEY, &["a"]);
    world.settle_and_prune();
    let remaining = world.elements(1, KEY);
    assert_eq!(
        wait.try_recv().unwrap(),
        Some(Ok(Some((key(KEY), key("a"))))),
        "blocked despite {remaining:?}"
    );
}

/// An overloaded leader rejects its own claim. It must not offer and reject the element in an endless
/// loop.
#[test]
fn settle_terminates_when_the_leader_has_no_room_for_its_own_claim() {
    let mut world = World::new(2);
    world.settle();
    let caller = world.origin(1);
    // No round is confirmed: node 1 sends only requests.
    world.call(0, incr("in flight"));
    for number in 1..=MAX_PARKED_COMMANDS as u64 {
        world.nodes[0].enqueue_for_test(caller, number, pop(KEY));
    }
    let now = world.now;
    let (_, mut outcome) = world.nodes[0]
        .begin_blocking_pop(End::Left, &[KEY.as_bytes()], now)
        .unwrap();
    world.nodes[0]
        .replica
        .push(
            crate::Owner::SHARED,
            End::Right,
            KEY.as_bytes(),
            &[b"a"],
            now,
        )
        .unwrap();
    world.settle_calls(0); // must terminate
    assert_eq!(outcome.try_recv().unwrap(), None, "it waits for room");
    assert_eq!(world.elements(0, KEY), ["a"]);
}

/// Waiters that a node registered with itself under its former origin must be removed from the
/// queues.
#[test]
fn a_reincarnated_node_leaves_no_waiter_behind() {
    let mut world = World::new(2);
    let (number, outcome) = world.blpop(0, &[KEY]);
    world.flush();
    let (old, now) = (world.members[0].clone(), world.now);
    world.reincarnate(0);
    world.nodes[1].handle_member_gone(&old, GoneReason::GraceOver, now);
    world.introduce(0, 1);
    world.settle();
    drop(outcome);
    world.nodes[0].cancel_blocking_pop(number);
    world.settle_and_prune();
    world.assert_no_open_calls();
}

/// A claim may be sent twice, fail the first time and be executed the second. That must not remove
/// the waiter, which has rejoined the queue meanwhile.
#[test]
fn a_stale_claim_does_not_end_a_wait_that_has_no_offer() {
    let mut world = World::new(3);
    let (_, mut first) = world.blpop(2, &[KEY]);
    world.run_rounds(1);
    let (wait, mut second) = world.blpop(1, &[KEY]);
    world.run_rounds(1);
    world.push(0, KEY, &["a"]); // it is offered to 2
    let command = AtomicCommand::Pop {
        end: End::Left,
        key: key(KEY),
        wait: Some(wait),
    };
    world.inject_frame(
        1,
        0,
        &Frame::AtomicRequest {
            number: 77,
            command,
            after: 0,
            dependencies: Vec::new(),
            observed: Vec::new(),
        },
    );
    // It is popped for 1, which does not wait for that call, and is requeued.
    world.exchange(&[0, 1]);
    assert!(world.nodes[1].last_seq() > 0);
    assert_eq!(second.try_recv(), Ok(None));
    world.settle();
    assert!(
        matches!(first.try_recv(), Ok(Some(Ok(Some(_))))),
        "the element was requeued"
    );
    world.push(0, KEY, &["b"]);
    world.settle();
    assert!(
        matches!(second.try_recv(), Ok(Some(Ok(Some(_))))),
        "blocked despite {:?}",
        world.elements(0, KEY)
    );
}

#[test]
fn a_blocked_pop_tries_once_however_short_its_timeout() {
    for (pusher, expected) in [(Some(0), Some("a")), (Some(1), Some("a")), (None, None)] {
        let mut world = World::new(2);
        pusher.inspect(|node| world.push(*node, KEY, &["a"]));
        let (number, mut wait) = world.blpop(1, &[KEY]);
        world.nodes[1].time_out_blocking_pop(number);
        assert_eq!(wait.try_recv(), Ok(None));
        world.flush();
        let expected = expected.map(|value| (key(KEY), key(value)));
        assert_eq!(wait.try_recv(), Ok(Some(Ok(expected))));
        world.settle();
        world.assert_no_open_calls();
    }
}

#[test]
fn a_blocked_pop_that_times_out_reports_no_empty_list_while_nothing_can_be_committed() {
    let mut world = World::new(3);
    world.mark_down(2);
    world.push(0, "jobs", &["job"]);
    world.flush();
    // Node 1 pauses while the pop waits for its acknowledgement.
    let (number, mut wait) = world.blpop(0, &["jobs"]);
    for _ in 0..10 {
        world.advance(200);
        world.gossip(0);
    }
    world.nodes[0].time_out_blocking_pop(number);
    assert_eq!(wait.try_recv(), Ok(None));
    world.run_rounds(10);
    assert_eq!(
        wait.try_recv(),
        Ok(Some(Ok(Some((key("jobs"), key("job"))))))
    );
}
