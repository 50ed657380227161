//! Blocking pops neither miss nor lose an element when an offer is taken or a home changes.
//!
//! A home offers an element to the longest waiter, which then claims it with a separate call. In
//! between, the element may be taken, the home may change, or the caller may cancel. The waiter
//! must either keep its position in the queue or be removed completely.

use std::time::Duration;

use headcount_cluster::GoneReason;

use super::faults::{key_where, keys_where};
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
    let names = keys_where(2, |key| world.home(0, key) == 0);
    world.run_until_serving(0, &[0, 1]);
    let mut wait = world.blpop(1, &[&names[0], &names[1]]).1;
    world.flush();
    // The home offers the first list's element ...
    world.push(0, &names[0], &["a"]);
    // ... another caller pops it, and the other list gets one, before the claim arrives.
    let mut other = world.call(0, pop(&names[0]));
    assert_eq!(other.outcome(), Some(Ok(value("a"))));
    world.push(0, &names[1], &["b"]);
    world.settle();
    world.settle_and_prune();
    let got = wait.try_recv().unwrap();
    let remaining = world.elements(1, &names[1]);
    assert_eq!(
        got,
        Some(Ok(Some((key(&names[1]), key("b"))))),
        "blocked despite {remaining:?}"
    );
}

/// A home must not reserve an element for a waiter that is claiming another, or all waiters behind
/// it would hang.
#[test]
fn a_waiter_behind_one_whose_offer_was_taken_does_not_hang() {
    let mut world = World::new(2);
    let names = keys_where(2, |key| world.home(0, key) == 0);
    world.run_until_serving(0, &[0, 1]);
    let _wait = world.blpop(1, &[&names[0], &names[1]]).1;
    world.advance(1);
    let mut behind = world.blpop(1, &[&names[1]]).1;
    world.flush();
    world.push(0, &names[0], &["a"]);
    let mut other = world.call(0, pop(&names[0]));
    assert!(other.outcome().is_some());
    world.push(0, &names[1], &["b"]);
    world.settle_and_prune();
    let remaining = world.elements(1, &names[1]);
    assert!(
        behind.try_recv().unwrap().is_some() || remaining.is_empty(),
        "both are blocked although the list has {remaining:?}"
    );
}

/// The caller already waits at the new home for another key, and must still name the key that moved
/// there.
#[test]
fn a_key_that_moves_to_the_home_of_another_key_is_waited_for_there() {
    let mut world = World::new(3);
    let moves = key_where(|key| world.home(0, key) == 0 && world.home_among(&[1, 2], key) == 1);
    let stays = world.key_with_home(1);
    let mut wait = world.blpop(2, &[&moves, &stays]).1;
    world.flush();
    world.mark_down(0);
    world.run_rounds_on(&[1, 2], 10);
    world.push(2, &moves, &["a"]);
    world.run_rounds_on(&[1, 2], 30);
    let remaining = world.elements(1, &moves);
    assert_eq!(
        wait.try_recv().unwrap(),
        Some(Ok(Some((key(&moves), key("a"))))),
        "blocked despite {remaining:?}"
    );
}

/// A caller that treated a former home's reply as a registration would not be registered anywhere.
#[test]
fn a_late_reply_from_a_former_home_is_not_a_registration() {
    let mut world = World::new(3);
    let name = world.key_with_home(1);
    let mut wait = world.blpop(0, &[&name]).1;
    world.send_to(0, 1);
    world.set_status(0, 1, false); // for a moment
    world.transmit(1, usize::MAX);
    while world.deliver(1, 0, false) {}
    world.set_status(0, 1, true);
    world.settle();
    world.push(2, &name, &["a"]);
    world.settle_and_prune();
    let remaining = world.elements(1, &name);
    assert_eq!(
        wait.try_recv().unwrap(),
        Some(Ok(Some((key(&name), key("a"))))),
        "blocked despite {remaining:?}"
    );
}

/// An overloaded home rejects its own claim. It must not offer and reject the element in an endless
/// loop.
#[test]
fn settle_terminates_when_the_home_has_no_room_for_its_own_claim() {
    let mut world = World::new(2);
    let name = world.key_with_home(0);
    world.settle();
    let caller = world.origin(1);
    // The home has no lease: node 1 sends only requests.
    for number in 1..=MAX_PARKED_COMMANDS as u64 {
        world.nodes[0].enqueue_for_test(caller, number, pop(&name));
    }
    let now = world.now;
    let (_, mut outcome) = world.nodes[0]
        .begin_blocking_pop(End::Left, &[name.as_bytes()], now)
        .unwrap();
    world.nodes[0]
        .replica
        .push(
            crate::Owner::SHARED,
            End::Right,
            name.as_bytes(),
            &[b"a"],
            now,
        )
        .unwrap();
    world.settle_calls(0); // must terminate
    assert_eq!(outcome.try_recv().unwrap(), None, "it waits for room");
    assert_eq!(world.elements(0, &name), ["a"]);
}

/// Waiters that a node registered with itself under its former origin must be removed from the
/// queues.
#[test]
fn a_reincarnated_node_leaves_no_waiter_behind() {
    let mut world = World::new(2);
    let name = world.key_with_home(0);
    let (number, outcome) = world.blpop(0, &[&name]);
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
    let name = world.key_with_home(0);
    world.run_until_serving(0, &[0, 1, 2]);
    let (_, mut first) = world.blpop(2, &[&name]);
    world.run_rounds(1);
    let (wait, mut second) = world.blpop(1, &[&name]);
    world.run_rounds(1);
    world.push(0, &name, &["a"]); // it is offered to 2
    let command = AtomicCommand::Pop {
        end: End::Left,
        key: key(&name),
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
        },
    );
    assert!(
        world.elements(0, &name).is_empty(),
        "taken for 1, which does not wait for it any more"
    );
    world.settle();
    assert!(
        matches!(first.try_recv(), Ok(Some(Ok(Some(_))))),
        "the element was requeued"
    );
    world.push(0, &name, &["b"]);
    world.settle();
    assert!(
        matches!(second.try_recv(), Ok(Some(Ok(Some(_))))),
        "blocked despite {:?}",
        world.elements(0, &name)
    );
}

#[test]
fn a_blocked_pop_tries_once_however_short_its_timeout() {
    for (pusher, expected) in [(Some(0), Some("a")), (Some(1), Some("a")), (None, None)] {
        let mut world = World::new(2);
        let name = world.key_with_home(0);
        pusher.inspect(|node| world.push(*node, &name, &["a"]));
        let (number, mut wait) = world.blpop(1, &[&name]);
        world.nodes[1].time_out_blocking_pop(number);
        assert_eq!(wait.try_recv(), Ok(None));
        world.flush();
        let expected = expected.map(|value| (key(&name), key(value)));
        assert_eq!(wait.try_recv(), Ok(Some(Ok(expected))));
        world.settle();
        world.assert_no_open_calls();
    }
}

#[test]
fn a_blocked_pop_that_times_out_reports_no_empty_list_while_nothing_can_be_committed() {
    let mut world = with_majority(3);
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
